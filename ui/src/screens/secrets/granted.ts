/** Finds the parts of a mount that a narrow policy opens. */
import { type Grant, readGrants, resolveGrants } from "../../api/access";
import { useCapabilities, useQuery } from "../../api/query";
import { apiPath, type Item, isFolder, type Mount, parentOf } from "./kv";

/** Return the paths below a folder, relative to it, that the token's policies name. */
export function grantedPaths(folder: Item, grants: Grant[]): string[] {
  const paths = [apiPath(folder, "data"), apiPath(folder, "metadata")].flatMap((prefix) =>
    resolveGrants(grants, prefix)
      .filter(({ path }) => path.startsWith(prefix))
      .map(({ path, glob, mayBeExact }) => {
        const below = path.slice(prefix.length);
        return glob && !mayBeExact && !isFolder(below) ? parentOf(below) : below;
      }),
  );
  return [...new Set(paths)].filter((path) => path && !paths.includes(`${path}/`)).sort();
}

/** Return where to search a mount: its root if the token may list that, and otherwise its outermost granted folders. */
export function searchRoots(mount: Mount, grants: Grant[]): Item[] {
  const root = { mount, path: "" };
  const listPath = apiPath(root, "metadata");
  const resolved = resolveGrants(grants, listPath);
  if (resolved.some(({ path, glob }) => (glob ? listPath.startsWith(path) : [path, `${path}/`].includes(listPath))))
    return [root];
  const folders = grantedPaths(root, grants).filter(isFolder);
  return folders
    .filter((path) => !folders.some((other) => other !== path && path.startsWith(other)))
    .map((path) => ({ mount, path }));
}

/** Return whether the token may remove a folder's secrets, or has a rule for some of them. True while unknown. */
export function useCanRemoveBelow(folder: Item): boolean {
  const prefix = apiPath(folder, "metadata");
  const canRemoveAny = useCapabilities([`${prefix}*`])(`${prefix}*`, "delete");
  const grants = resolveGrants(useQuery(readGrants, []).data ?? [], prefix);
  return (
    canRemoveAny || grants.some(({ path, capabilities }) => path.startsWith(prefix) && capabilities?.includes("delete"))
  );
}

/** Return where the token may create secrets in a mount: at its root, or else in the folders that its policies name. */
export function writableFolders(mount: Mount, grants: Grant[]): Item[] {
  const root = { mount, path: "" };
  const prefix = apiPath(root, "data");
  const writes = grants.filter(
    ({ capabilities }) => capabilities?.some((one) => /^(create|update)$/.test(one)) ?? true,
  );
  const globs = resolveGrants(writes, prefix).filter(({ glob }) => glob);
  if (globs.some(({ path }) => prefix.startsWith(path))) return [root];
  const folders = globs.filter(({ path }) => path.startsWith(prefix)).map(({ path }) => path.slice(prefix.length));
  return [...new Set(folders.map((path) => (isFolder(path) ? path : parentOf(path))))]
    .sort()
    .map((path) => ({ mount, path }));
}
