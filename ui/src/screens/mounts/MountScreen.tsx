import type { IconNode } from "lucide";
import type { ComponentChildren } from "preact";
import { useQuery } from "../../api/query";
import { href, navigate, useLocation } from "../../app/router";
import { Async, Card, Empty, LinkButton, Loading, Page, Select } from "../../components";
import { type Mount, useMounts } from "./mounts";

type Preference = (mount: Mount, signal: AbortSignal) => Promise<boolean>;

interface MountScreenProps {
  title: string;
  description: string;
  icon: IconNode;
  /** The screen's path. */
  to: string;
  /** The engine types that the screen works with. The first is suggested when none is enabled. */
  types: string[];
  /** The guided task to offer when no engine is enabled. */
  task?: { label: string; to: string };
  /** Selects the engine to open first. Without a match, it is the first one. */
  prefer?: Preference;
  children: (mount: Mount) => ComponentChildren;
}

async function findPreferred(mounts: Mount[], prefer: Preference, signal: AbortSignal): Promise<Mount | undefined> {
  for (const mount of mounts) if (await prefer(mount, signal).catch(() => false)) return mount;
  return undefined;
}

/** A screen that works with one secrets engine at a time. The query parameter `mount` selects the engine. */
export function MountScreen({ title, description, icon, to, types, task, prefer, children }: MountScreenProps) {
  const query = useMounts("secret");
  const wanted = useLocation().query.get("mount");
  const mounts = query.data?.filter(({ type }) => types.includes(type)) ?? [];
  const chooses = !wanted && !!prefer && mounts.length > 1;
  const preferred = useQuery(
    async (signal) => (chooses ? ((await findPreferred(mounts, prefer, signal)) ?? mounts[0]) : undefined),
    [chooses, query.data],
  );
  const mount = wanted ? mounts.find(({ name }) => name === wanted) : chooses ? preferred.data : mounts[0];
  const actions = mounts.length > 0 && (
    <>
      <Select
        hideLabel
        leaves
        label="Secrets engine"
        value={mount?.name ?? ""}
        options={mounts.map(({ name }) => ({ value: name, label: `${name}/` }))}
        onChange={(name) => navigate(href(to, { mount: name }))}
      />
      {mount && <LinkButton to={`/engines/${mount.name}`}>Manage engine</LinkButton>}
    </>
  );
  const enable = (
    <>
      {task && (
        <LinkButton variant="primary" to={task.to}>
          {task.label}
        </LinkButton>
      )}
      <LinkButton variant={task ? "default" : "primary"} to="/engines" query={{ enable: true, type: types[0] }}>
        Enable a secrets engine
      </LinkButton>
    </>
  );
  return (
    <Page title={title} description={description} actions={actions}>
      <Async query={query}>
        {() =>
          mount ? (
            <div key={mount.name} class="stack">
              {children(mount)}
            </div>
          ) : chooses ? (
            <Loading />
          ) : (
            <Card>
              <Empty icon={icon} title={wanted ? `No engine at ${wanted}/` : "No engine is available"} action={enable}>
                This page needs a secrets engine of the type {types.join(", ")} that your policies reach.
              </Empty>
            </Card>
          )
        }
      </Async>
    </Page>
  );
}
