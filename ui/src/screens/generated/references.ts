/** Loads the objects that a parameter can name, and finds the names that match none of them. */
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { session } from "../../app/session";
import { withName } from "../../lib/names";

/** `Reference` in core/plugin/presentation.py describes the fields. Here, `path` is a whole API path. */
export interface Reference {
  noun: string;
  path: string;
  name_field?: string;
  accepts_name?: boolean;
  value_field?: string;
  built_in?: string[];
  globs?: boolean;
  caseless?: boolean;
}

export interface Target {
  value: string;
  name: string;
  /** Whether it is the entity of a removed person. */
  removed?: boolean;
}

const TARGETS_MAX = 1000;

type Info = Record<string, string | undefined>;

async function load({ path, name_field = "", value_field }: Reference, signal: AbortSignal): Promise<Target[]> {
  if (value_field) {
    const objects = await api.read<Record<string, Info>>(path, { signal });
    return Object.entries(objects).map(([name, info]) => ({ name, value: info[value_field] ?? "" }));
  }
  const { keys, key_info } = await api.list<Info>(path, { signal, query: { limit: TARGETS_MAX } });
  return keys.map((value) => {
    const info = key_info?.[value];
    return { value, name: withName(info?.[name_field] || value, info?.readable_name), removed: Boolean(info?.removed) };
  });
}

/** Return the objects to offer, and a test that is true only for a name that is known not to exist. */
export function useTargets(reference: Reference): { targets: Target[]; isMissing: (name: string) => boolean } {
  const { data: listed } = useQuery(
    async (signal) => (session.value?.limitedUses ? undefined : load(reference, signal)),
    [reference.path],
  );
  const unlisted = (reference.built_in ?? []).filter((name) => !listed?.some(({ value }) => value === name));
  const all: Target[] = [...unlisted.map((value) => ({ value, name: value })), ...(listed ?? [])];
  const isFolder = ({ value }: Target) => value.endsWith("/");
  const isMissing = (typed: string) => {
    if (!listed || listed.length >= TARGETS_MAX || (reference.globs && typed.includes("*"))) return false;
    const name = reference.caseless ? typed.toLowerCase() : typed;
    return !all.some((target) =>
      isFolder(target)
        ? name.startsWith(target.value)
        : [typed, name].includes(target.value) || (reference.accepts_name && name === target.name),
    );
  };
  return { targets: all.filter((target) => !isFolder(target)), isMissing };
}
