import { ChevronDown, ChevronRight, FolderKey, KeyRound } from "lucide";
import { useLayoutEffect, useState } from "preact/hooks";
import { useQuery } from "../../api/query";
import { Link } from "../../app/router";
import { useSession } from "../../app/session";
import { Icon } from "../../components";
import { changes, fullPath, type Item, isFolder, listFolder, nameOf, urlOf } from "./kv";

const SHOWN_MAX = 40;

export const foldersFirst = (names: string[]): string[] => [
  ...names.filter(isFolder),
  ...names.filter((name) => !isFolder(name)),
];

/** The folders and secrets of a mount. A folder is listed when it is expanded. */
export function Tree({ current }: { current: Item }) {
  const root = { mount: current.mount, path: "" };
  return (
    <nav class="tree" aria-label="Folders">
      <div class="tree-row">
        <Link to={urlOf(root)} aria-current={current.path ? undefined : "page"}>
          <Icon icon={FolderKey} />
          <strong>{root.mount.path}</strong>
        </Link>
      </div>
      <Children folder={root} currentPath={current.path} />
    </nav>
  );
}

function Children({ folder, currentPath }: { folder: Item; currentPath: string }) {
  const limited = useSession()?.limitedUses;
  const query = useQuery(async () => (limited ? undefined : listFolder(folder)), [fullPath(folder)]);
  useLayoutEffect(() => changes.subscribe(query.reload), []);
  const all = query.data?.keys ?? [];
  const names = foldersFirst(all).slice(0, SHOWN_MAX);
  // The path to the open item is shown even if the folder is large or cannot be listed.
  const toCurrent = currentPath.startsWith(folder.path) && /^[^/]+\/?/.exec(currentPath.slice(folder.path.length))?.[0];
  if (toCurrent && !names.includes(toCurrent)) names.push(toCurrent);
  return (
    <ul>
      {names.map((name) => (
        <Entry key={name} item={{ ...folder, path: folder.path + name }} currentPath={currentPath} />
      ))}
      {all.length > names.length && (
        <li class="tree-row">
          <Link to={urlOf(folder)} class="muted">
            {(all.length - names.length).toLocaleString("en")}
            {query.data?.more && "+"} more
          </Link>
        </li>
      )}
    </ul>
  );
}

function Entry({ item, currentPath }: { item: Item; currentPath: string }) {
  const folder = isFolder(item.path);
  const onPath = folder && currentPath.startsWith(item.path);
  const [open, setOpen] = useState(onPath);
  useLayoutEffect(() => {
    if (onPath) setOpen(true);
  }, [onPath]);
  const name = nameOf(item.path);
  return (
    <li>
      <div class="tree-row">
        {folder && (
          <button type="button" aria-label={`Contents of ${name}`} aria-expanded={open} onClick={() => setOpen(!open)}>
            <Icon icon={open ? ChevronDown : ChevronRight} />
          </button>
        )}
        <Link to={urlOf(item)} title={name} aria-current={item.path === currentPath ? "page" : undefined}>
          {!folder && <Icon icon={KeyRound} />}
          <span>{name.replace(/\/$/, "")}</span>
        </Link>
      </div>
      {open && <Children folder={item} currentPath={currentPath} />}
    </li>
  );
}
