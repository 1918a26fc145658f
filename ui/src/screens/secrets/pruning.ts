/** Predicts which old versions of a secret the next write removes. */
import { api, isDenied } from "../../api/client";
import type { Metadata, Mount } from "./kv";

const MAX_VERSIONS_DEFAULT = 10;

export interface MountConfig {
  max_versions: number;
  azure_vault?: boolean;
}

/** Return a versioned mount's settings, or undefined if the token may not read them. */
export function readMountConfig(mount: Mount, signal: AbortSignal): Promise<MountConfig | undefined> {
  return api
    .read<MountConfig>(`${mount.path}config`, { signal })
    .catch((error) => (isDenied(error) ? undefined : Promise.reject(error)));
}

/** Return the versions whose data the next write removes. In Vault mode, the mount's limit can keep some of them. */
function droppedVersions({ versions, current_version }: Metadata, kept: number): number[] {
  const newest = versions.at(-1)?.version ?? 0;
  const isLabeled = (stages: string[]) => stages.some((stage) => stage !== "AWSCURRENT" && stage !== "AWSPREVIOUS");
  return versions
    .filter(({ version, destroyed, stages }) => version <= newest + 1 - kept && !destroyed && !isLabeled(stages))
    .map(({ version }) => version)
    .filter((version) => version !== current_version || version === newest);
}

/** Return a warning if the next write removes a version. Without the mount's settings, it assumes the default limit. */
export function describeDropped(metadata: Metadata, config: MountConfig | undefined): string | undefined {
  if (config?.azure_vault) return undefined;
  const dropped = droppedVersions(metadata, metadata.max_versions || config?.max_versions || MAX_VERSIONS_DEFAULT);
  if (!dropped.length) return undefined;
  const versions = `version${dropped.length > 1 ? "s" : ""} ${dropped.join(", ")}`;
  return metadata.max_versions || config ? `Drops ${versions}.` : `Drops ${versions}, unless the mount keeps more.`;
}
