/** The API of the engines that store key-value secrets: KV versions 1 and 2, and the cubbyhole. */
import { ApiError, api, isDenied, isNotFound, type Options } from "../../api/client";
import { ifUnchanged, Outdated, observe } from "../../api/shown";
import { currentNamespace, describeNamespace } from "../../app/router";
import { session } from "../../app/session";
import type { JsonObject } from "../../lib/json";
import { Store } from "../../lib/store";

export interface Mount {
  /** With a trailing slash. */
  path: string;
  type: string;
  description: string;
  versioned: boolean;
}

/** A secret or a folder. `path` is relative to the mount; a folder's path is empty or ends in a slash. */
export interface Item {
  mount: Mount;
  path: string;
}

export interface Version {
  version: number;
  created_time: string;
  deletion_time: string;
  destroyed: boolean;
  stages: string[];
}

export interface Metadata {
  /** A secret that is created again gets another ID. */
  id: string;
  current_version: number;
  created_time: string;
  deleted_time: string;
  purge_time: string;
  description: string;
  tags: Record<string, string>;
  max_versions: number;
  cas_required: boolean;
  delete_version_after: string;
  versions: Version[];
}

/** The data of one version. `version` is 0 if the engine has no versions. */
export interface Contents {
  data: JsonObject;
  version: number;
  /** When the version was saved. It tells the versions of a secret from those of a former one at its path. */
  saved?: string;
  /** The response, for `ifUnchanged`. A secret that is missing or deleted has none. */
  shown?: object;
}

export interface Listing {
  keys: string[];
  more: boolean;
}

/** Other fields also change with what a page does not show, such as a rotation's schedule. */
const SHOWN_METADATA: (keyof Metadata)[] = [
  "id",
  "current_version",
  "versions",
  "deleted_time",
  "description",
  "tags",
  "max_versions",
  "cas_required",
  "delete_version_after",
];

const LIST_LIMIT = 10_000;
const QUERY_BYTES_MAX = 3000;
/** The server accepts 100, and `readSummaries` adds one. */
const NAMES_PER_REQUEST = 99;

/** Counts the changes that this tab has made. Screens reload when it increases. */
export const changes = new Store(0);
export const announceChange = (): void => changes.set(changes.value + 1);

export const fullPath = ({ mount, path }: Item): string => mount.path + path;
/** Return the path and the namespace, for a question before a change. */
export const describeItem = (item: Item): string => `${fullPath(item)} in ${describeNamespace()}`;
export const isFolder = (path: string): boolean => path === "" || path.endsWith("/");
export const parentOf = (path: string): string => path.slice(0, path.slice(0, -1).lastIndexOf("/") + 1);
export const nameOf = (path: string): string => path.slice(parentOf(path).length);
export const urlOf = (item: Item): string => `/secrets/${fullPath(item)}`;
export const storesSecrets = ({ type }: Mount): boolean => type === "kv" || type === "cubbyhole";

/** Return the API path of an operation, such as "data" or "metadata". Unversioned engines have only one path. */
export function apiPath({ mount, path }: Item, operation: string): string {
  return mount.versioned ? `${mount.path}${operation}/${path}` : mount.path + path;
}

/** Return what the path of an item names if the user typed an API path, as `KvPath.short_path` does in Python. */
export function withoutRoute({ mount, path }: Item): Item | undefined {
  const route = mount.versioned && /^(data|metadata|subkeys|delete|undelete|destroy)\//.exec(path);
  return route ? { mount, path: path.slice(route[0].length) } : undefined;
}

/** Return the screen that opens a mount of any type. */
export function screenOf(mount: Mount): string {
  return storesSecrets(mount) ? `/secrets/${mount.path}` : `/engines/${mount.path.slice(0, -1)}`;
}

interface MountResponse {
  path: string;
  type: string;
  /** The plug-in, if `type` is another name for it. */
  engine?: string;
  description?: string;
  options?: { version?: string } | null;
}

function mountOf(path: string, response: MountResponse): Mount {
  const { engine: type = response.type, description = "", options } = response;
  return { path, type, description, versioned: type === "kv" && options?.version === "2" };
}

export async function listMounts(signal: AbortSignal): Promise<Mount[]> {
  const { secret } = await api.read<{ secret: Record<string, MountResponse> }>("sys/internal/ui/mounts", { signal });
  return Object.entries(secret)
    .filter(([path]) => path !== "sys/" && path !== "identity/")
    .map(([path, response]) => mountOf(path, response));
}

export async function findMount(path: string, signal: AbortSignal): Promise<Mount> {
  const response = await api.read<MountResponse>(`sys/internal/ui/mounts/${path}`, { signal });
  return mountOf(response.path, response);
}

const listsInFlight = new Map<string, Promise<Listing>>();

/** List a folder's names after `after`. The tree and the page share a request, because the server sorts the folder. */
export function listFolder(folder: Item, after = ""): Promise<Listing> {
  const path = apiPath(folder, "metadata");
  const key = JSON.stringify([session.value?.token, currentNamespace(), path, after, changes.value]);
  const listing =
    listsInFlight.get(key) ??
    api
      .list(path, { query: { limit: LIST_LIMIT, after } })
      .then(({ keys }) => ({ keys, more: keys.length === LIST_LIMIT }))
      .finally(() => listsInFlight.delete(key));
  listsInFlight.set(key, listing);
  return listing;
}

/** Return whether a secret is known not to exist. It reads the values only if the token may not list the folder. */
export async function isMissing(secret: Item): Promise<boolean> {
  try {
    return !(await api.list(apiPath({ ...secret, path: parentOf(secret.path) }, "metadata"))).keys.includes(
      nameOf(secret.path),
    );
  } catch (error) {
    if (!isDenied(error)) throw error;
    return readContents(secret).then(() => false, isNotFound);
  }
}

export interface Summary extends Pick<Metadata, "id" | "deleted_time" | "description"> {
  name: string;
  current: (Version & { has_value: boolean }) | null;
  rotation: { enabled: boolean; problem: string } | null;
}

/** Read the metadata of some secrets in a folder. The response omits those that the token may not know about. */
export async function readSummaries(folder: Item, names: string[], signal: AbortSignal): Promise<Summary[]> {
  const summaries: Summary[] = [];
  for (const batch of batchesOf(names)) {
    // The server would split and trim a single name, and reject only blank ones. It ignores the added folder.
    const query = { list: true, details: true, names: [...batch, "/"] };
    summaries.push(...(await api.read<{ secrets: Summary[] }>(apiPath(folder, "metadata"), { query, signal })).secrets);
  }
  return summaries;
}

function* batchesOf(names: string[]): Generator<string[]> {
  let batch: string[] = [];
  for (const name of names) {
    batch.push(name);
    if (batch.length < NAMES_PER_REQUEST && encodeURIComponent(batch.join()).length < QUERY_BYTES_MAX) continue;
    yield batch;
    batch = [];
  }
  if (batch.length) yield batch;
}

export function readMetadata(secret: Item, signal?: AbortSignal): Promise<Metadata> {
  return observe<Metadata>(apiPath(secret, "metadata"), { fields: SHOWN_METADATA, query: { details: true }, signal });
}

export interface Author {
  /** The token's display name. */
  actor?: string;
  entity_id?: string;
  operation?: string;
}

interface Authors {
  versions: Record<number, { created_by?: Author | null; deleted_by?: Author | null }>;
  /** By entity ID. */
  readable_names?: Record<string, string>;
}

/** Read who wrote and deleted each version, where that was recorded. */
export function readAuthors(secret: Item, signal: AbortSignal): Promise<Authors> {
  return api.read<Authors>(apiPath(secret, "metadata"), { signal });
}

/** Read a version's key names without its values. A deleted version has no names. */
export async function readKeys(secret: Item, version: number | undefined, signal: AbortSignal) {
  const shown = await observe<{ subkeys: JsonObject | null; metadata: Version }>(apiPath(secret, "subkeys"), {
    query: { version, depth: 1 },
    signal,
  });
  const { subkeys, metadata } = shown;
  return {
    keys: subkeys ? Object.keys(subkeys) : undefined,
    version: metadata.version,
    saved: metadata.created_time,
    shown,
  };
}

/** Read the current version's keys at every depth, with null for each value. A deleted version has none. */
export async function readKeyTree(secret: Item, signal: AbortSignal): Promise<JsonObject | null> {
  return (await api.read<{ subkeys: JsonObject | null }>(apiPath(secret, "subkeys"), { signal })).subkeys;
}

/** Read a version's values. Call this only when the user asks for them: the audit log records it as their read. */
export async function readContents(secret: Item, version?: number, signal?: AbortSignal): Promise<Contents> {
  const path = apiPath(secret, "data");
  if (!secret.mount.versioned) {
    const data = await observe(path, { signal });
    return { data, version: 0, shown: data };
  }
  const shown = await observe<{ data: JsonObject; metadata: Version }>(path, {
    fields: ["data"], // `cas` covers the version
    query: { version },
    signal,
  });
  return { data: shown.data, version: shown.metadata.version, saved: shown.metadata.created_time, shown };
}

/** Read what an edit starts from. A secret that is missing or deleted has no keys. */
export async function readLatest(secret: Item): Promise<Contents> {
  try {
    return await readContents(secret);
  } catch (error) {
    if (!isNotFound(error)) throw error;
    const deleted = (error as ApiError).body?.data as { metadata?: Partial<Version> } | undefined;
    return { data: {}, version: deleted?.metadata?.version ?? 0 };
  }
}

/** Write a secret if its current version is `cas`. */
export async function writeContents(
  secret: Item,
  data: JsonObject,
  cas: number | undefined,
  options?: Options,
): Promise<void> {
  const body = secret.mount.versioned ? { data, options: { cas } } : data;
  await api.write(apiPath(secret, "data"), body, { ...options, withRequestId: true });
}

/** Write a file, whose data is from `dataOfBytes`, as bytes. The AWS gateway writes a SecretBinary in the same way. */
export async function writeBinary(
  secret: Item,
  data: JsonObject,
  cas: number | undefined,
  options: Options,
): Promise<void> {
  await api.write(
    apiPath(secret, "data"),
    { binary: data.value_base64, options: { cas } },
    { ...options, withRequestId: true },
  );
}

export async function patchContents(
  secret: Item,
  patch: JsonObject,
  cas: number | undefined,
  options: Options,
): Promise<void> {
  await api.patch(apiPath(secret, "data"), { data: patch, options: { cas } }, { ...options, withRequestId: true });
}

export const isCasConflict = (error: unknown): boolean =>
  error instanceof ApiError && error.details.reason === "CONFLICT";

export function stateOf({ destroyed, deletion_time }: Version): "active" | "deleted" | "destroyed" {
  if (destroyed) return "destroyed";
  // The margin covers a browser clock that is behind the node's clock.
  return deletion_time && Date.parse(deletion_time) <= Date.now() + 60_000 ? "deleted" : "active";
}

/** Change a secret unless it differs from what the page showed, if anything. The page then reloads in either case. */
export async function changeShown(
  secret: Item,
  shown: object | undefined,
  write: (options: Options) => Promise<unknown>,
) {
  try {
    await (shown ? ifUnchanged(shown, write) : write({}));
  } catch (error) {
    if (!(error instanceof Outdated || isCasConflict(error))) throw error;
    announceChange();
    throw new Error(describeOutdated(secret));
  }
}

export const describeOutdated = (secret: Item): string =>
  `${fullPath(secret)} has changed after this page showed it, so nothing was done. Check the page, and start again.`;

export async function changeVersions(
  secret: Item,
  shown: Metadata | undefined,
  action: "delete" | "undelete" | "destroy",
  version: number,
) {
  await changeShown(secret, shown, (options) => api.write(apiPath(secret, action), { versions: [version] }, options));
  announceChange();
}
