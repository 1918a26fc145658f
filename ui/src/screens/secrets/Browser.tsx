import { useRef } from "preact/hooks";
import { ApiError } from "../../api/client";
import { useQuery } from "../../api/query";
import { type Params, useLocation } from "../../app/router";
import { Async, Card, Page } from "../../components";
import { ComparePage } from "./Compare";
import { CreateSecret, EditSecret } from "./Editor";
import { FolderPage } from "./Folder";
import { DeleteFolder, ExportFolder, ImportFolder } from "./folders/Pages";
import { findMount, type Item, isFolder, type Mount, storesSecrets } from "./kv";
import { MountSettings } from "./MountSettings";
import { SecretPage } from "./Secret";
import { Tree } from "./Tree";

/** Everything below /secrets/MOUNT/: the tree, and the folder or secret that the address names. */
export function Browser({ params: { path = "" } }: { params: Params }) {
  const known = useRef<Mount | undefined>(undefined);
  const isKnown = known.current && `${path}/`.startsWith(known.current.path);
  const query = useQuery(
    async (signal) => {
      if (isKnown) return undefined;
      const mount = await findMount(path, signal);
      if (storesSecrets(mount) && `${path}/`.startsWith(mount.path)) return mount;
      throw new ApiError(404, `${mount.path} is not a key-value engine of this namespace.`);
    },
    [path],
  );
  if (!isKnown) known.current = query.data;
  const mount = known.current;
  if (!mount) {
    return (
      <Page title={path} crumbs={[{ label: "Secrets", to: "/secrets" }]}>
        <Card flush>
          <Async query={query}>{() => null}</Async>
        </Card>
      </Page>
    );
  }
  const item = { mount, path: path.slice(mount.path.length) };
  return (
    <div class="browser" key={mount.path}>
      <Tree current={item} />
      <ItemPage key={item.path} item={item} />
    </div>
  );
}

function ItemPage({ item }: { item: Item }) {
  const view = useLocation().query.get("view");
  if (!isFolder(item.path)) return view === "edit" ? <EditSecret secret={item} /> : <SecretPage secret={item} />;
  if (view === "compare") return <ComparePage folder={item} />;
  if (view === "create") return <CreateSecret folder={item} />;
  if (view === "export") return <ExportFolder folder={item} />;
  if (view === "import") return <ImportFolder folder={item} />;
  if (view === "delete" || view === "undelete" || view === "destroy") {
    return <DeleteFolder key={view} folder={item} view={view} />;
  }
  return view === "settings" && item.mount.versioned ? (
    <MountSettings mount={item.mount} />
  ) : (
    <FolderPage folder={item} />
  );
}
