import { Box, Cog, Database, FileBadge, FolderKey, type IconNode, LockKeyhole } from "lucide";
import { useState } from "preact/hooks";
import { isDenied } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
import { Link } from "../../app/router";
import { Async, Badge, Card, Empty, Icon, LinkButton, Page, SearchField, Table } from "../../components";
import { listMounts, type Mount, screenOf } from "./kv";
import { OpenPath } from "./OpenPath";
import { NewSecretButtons, RecentSecrets } from "./Start";

const ICONS: Record<string, IconNode> = {
  kv: FolderKey,
  cubbyhole: Box,
  pki: FileBadge,
  transit: LockKeyhole,
  database: Database,
};
const CREDENTIAL_ENGINES = ["database", "aws", "gcp", "kubernetes", "ldap", "rabbitmq", "ssh"];

const rankOf = ({ type }: Mount) => (type === "kv" ? 0 : type === "cubbyhole" ? 2 : 1);

function MountLink({ mount }: { mount: Mount }) {
  const { type, path } = mount;
  const screen =
    type === "pki"
      ? "/certificates"
      : type === "transit"
        ? "/transit"
        : CREDENTIAL_ENGINES.includes(type) && "/credentials";
  return (
    <Link class="item-link" to={screen || screenOf(mount)} query={screen ? { mount: path.slice(0, -1) } : {}}>
      <Icon icon={ICONS[type] ?? Cog} />
      {path}
    </Link>
  );
}

export function Mounts() {
  const query = useQuery(listMounts, []);
  const canEnable = useCapabilities(["sys/mounts/new"])("sys/mounts/new", "create", "update");
  const [filter, setFilter] = useState("");
  const matches = (mount: Mount) =>
    `${mount.path} ${mount.type} ${mount.description}`.toLowerCase().includes(filter.trim().toLowerCase());
  return (
    <Page
      title="Secrets"
      description="The secrets and engines that your policies give you access to."
      actions={query.data && <NewSecretButtons mounts={query.data} canEnable={canEnable} />}
    >
      <RecentSecrets />
      <div class="row">
        <SearchField label="Filter engines" value={filter} onChange={setFilter} />
        {canEnable && (
          <LinkButton to="/engines" query={{ enable: true }}>
            Enable an engine
          </LinkButton>
        )}
      </div>
      <Card flush>
        {isDenied(query.error) ? (
          <OpenPath title="You cannot list the engines here" />
        ) : (
          <Async query={query}>
            {(mounts) => (
              <Table
                label="Secrets engines"
                rows={mounts.filter(matches).sort((a, b) => rankOf(a) - rankOf(b))}
                rowKey={(mount) => mount.path}
                empty={<Empty title={filter ? "No engine matches" : "You have access to no engine"} />}
                columns={[
                  { header: "Path", cell: (mount) => <MountLink mount={mount} /> },
                  {
                    header: "Type",
                    cell: ({ type, versioned }) => <Badge>{type === "kv" ? `KV v${versioned ? 2 : 1}` : type}</Badge>,
                  },
                  {
                    header: "Description",
                    secondary: true,
                    cell: (mount) => <span class="muted">{mount.description}</span>,
                  },
                ]}
              />
            )}
          </Async>
        )}
      </Card>
    </Page>
  );
}
