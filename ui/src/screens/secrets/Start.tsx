/** What the first page offers before its list of engines: a new secret, and the recent ones. */
import { FileUp, KeyRound, Plus } from "lucide";
import { useState } from "preact/hooks";
import { type Grant, readGrants } from "../../api/access";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { href, Link, navigate, type Query } from "../../app/router";
import { Button, Card, ConfirmDialog, Icon, Select } from "../../components";
import { writableFolders } from "./granted";
import { fullPath, type Mount } from "./kv";
import { recentPaths } from "./recent";

const FIRST_MOUNT = "secret/";

function foldersOf(mounts: Mount[], grants: Grant[]): string[] {
  const kv = mounts.filter(({ type }) => type === "kv");
  return kv.flatMap((mount) => writableFolders(mount, grants)).map(fullPath);
}

/** Opens the editor in the only writable folder, asks which of several, or offers to enable the first KV engine. */
export function NewSecretButtons({ mounts, canEnable }: { mounts: Mount[]; canEnable: boolean }) {
  const grants = useQuery(readGrants, []).data;
  const [asked, setAsked] = useState<{ title: string; query: Query }>();
  const [chosen, setChosen] = useState<string>();
  if (!grants) return null;
  const folders = foldersOf(mounts, grants);
  const isFirst = canEnable && !mounts.some(({ type, path }) => type === "kv" || path === FIRST_MOUNT);
  if (!folders.length && !isFirst) return null;

  const folder = chosen ?? folders.find((path) => recentPaths()[0]?.startsWith(path)) ?? folders[0] ?? FIRST_MOUNT;
  const open = (query: Query) => navigate(href(`/secrets/${folder}`, { view: "create", ...query }));
  const start = (title: string, query: Query) => (folders.length === 1 ? open(query) : setAsked({ title, query }));
  const proceed = async (query: Query) => {
    if (isFirst) await api.write(`sys/mounts/${FIRST_MOUNT.slice(0, -1)}`, { type: "kv", options: { version: "2" } });
    open(query);
  };
  return (
    <>
      <Button icon={FileUp} onClick={() => start("Import .env", { import: "env" })}>
        Import .env
      </Button>
      <Button variant="primary" icon={Plus} onClick={() => start("New secret", {})}>
        New secret
      </Button>
      {asked && (
        <ConfirmDialog
          title={asked.title}
          confirmLabel={isFirst ? "Enable and continue" : "Continue"}
          onConfirm={() => proceed(asked.query)}
          onClose={() => setAsked(undefined)}
        >
          {isFirst ? (
            <p>
              Secrets are stored in a KV engine, and there is none yet. This enables one at <code>{FIRST_MOUNT}</code>,
              which keeps the history of each secret.
            </p>
          ) : (
            <Select label="Store it in" value={folder} options={folders} onChange={setChosen} autoFocus />
          )}
        </ConfirmDialog>
      )}
    </>
  );
}

export function RecentSecrets() {
  const paths = recentPaths();
  if (!paths.length) return null;
  return (
    <Card title="Recent secrets">
      <nav class="recent" aria-label="Recent secrets">
        {paths.map((path) => (
          <Link key={path} class="item-link" to={`/secrets/${path}`}>
            <Icon icon={KeyRound} />
            {path}
          </Link>
        ))}
      </nav>
    </Card>
  );
}
