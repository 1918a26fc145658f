/** One secrets engine or auth method. The query parameter `view` selects a tab. */
import { Power } from "lucide";
import { useState } from "preact/hooks";
import { ApiError, api } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
import { href, Link, navigate, useLocation } from "../../app/router";
import { Async, Badge, Card, ConfirmButton, ErrorState, LinkButton, Page, Tabs, toast } from "../../components";
import { humanize } from "../../lib/text";
import { SOURCES } from "../credentials/Credentials";
import { CollectionView, Setting } from "../generated/CollectionView";
import {
  type Collection,
  collectionsOf,
  collectionTitle,
  type Endpoint,
  type Field,
  type Operation,
  settingsOf,
  useEndpoints,
} from "../generated/model";
import { ObjectForm } from "../generated/ObjectForm";
import { Operations } from "../generated/Operations";
import { StoredValues } from "../generated/Response";
import { isBuiltIn, KINDS, type Mount, type MountKind, useMounts } from "./mounts";

/** The collections that a mount's page lists first, in this order. */
const MAIN_COLLECTIONS = ["roles", "role", "roleset", "users", "certs", "issuers", "keys"];

function rankOf({ list }: Collection): number {
  const index = MAIN_COLLECTIONS.indexOf(list.template);
  return index < 0 ? MAIN_COLLECTIONS.length : index;
}

/** Vault's older names for other collections, and the collections that the Identity screen shows. */
const HIDDEN_COLLECTIONS = /whitelist|blacklist|^(entity|group)(-alias)?\/(id|name)$/;

export function MountPage({ kind, name }: { kind: MountKind; name: string }) {
  const { title, screen, prefix, noun } = KINDS[kind];
  const mounts = useMounts(kind);
  const mount = mounts.data?.find((one) => one.name === name);
  return (
    <Page
      title={`${prefix}${name}/`}
      crumbs={[{ label: title, to: screen }]}
      badges={mount && <Badge>{mount.type}</Badge>}
      description={mount?.description}
      actions={mount && kind === "secret" && <MainScreenLink mount={mount} />}
    >
      <Async query={mounts}>
        {() =>
          mount ? (
            <MountViews kind={kind} mount={mount} onTuned={mounts.reload} />
          ) : (
            <ErrorState error={new ApiError(404, `No ${noun} has this path, or your policies do not reach it.`)} />
          )
        }
      </Async>
    </Page>
  );
}

function MainScreenLink({ mount: { type, name } }: { mount: Mount }) {
  const query = { mount: name };
  if (type === "kv") return <LinkButton to={`/secrets/${name}/`}>Browse secrets</LinkButton>;
  if (type === "pki")
    return (
      <LinkButton to="/certificates" query={query}>
        Certificates
      </LinkButton>
    );
  if (type === "transit")
    return (
      <LinkButton to="/transit" query={query}>
        Use keys
      </LinkButton>
    );
  return type in SOURCES ? (
    <LinkButton to="/credentials" query={query}>
      Get credentials
    </LinkButton>
  ) : null;
}

function MountViews({ kind, mount, onTuned }: { kind: MountKind; mount: Mount; onTuned: () => void }) {
  const path = KINDS[kind].prefix + mount.name;
  const to = `${KINDS[kind].screen}/${mount.name}`;
  const wanted = useLocation().query.get("view");
  const loaded = useEndpoints(path);
  return (
    <Async query={loaded}>
      {(endpoints) => {
        const storesSecrets = /^(kv|(ns_)?cubbyhole)$/.test(mount.type); // reading one must be a deliberate act
        const collections = (storesSecrets ? [] : collectionsOf(endpoints))
          .filter(({ list }) => !HIDDEN_COLLECTIONS.test(list.template))
          .sort((a, b) => rankOf(a) - rankOf(b));
        const settings = settingsOf(endpoints);
        const views = [
          ...collections.map(({ list: { template } }) => ({
            id: template,
            label: collectionTitle(template),
          })),
          ...(settings.length ? [{ id: "settings", label: "Configuration" }] : []),
          { id: "tuning", label: "Tuning" },
          { id: "operations", label: "All operations" },
        ];
        const view = views.find(({ id }) => id === wanted) ?? views[0];
        const query = { view: view?.id };
        const collection = collections.find(({ list }) => list.template === view?.id);
        return (
          <>
            <Tabs
              current={view?.label ?? ""}
              tabs={views.map(({ id, label }) => ({ label, to, query: { view: id } }))}
            />
            {collection && <CollectionView key={view?.id} {...{ endpoints, collection, to, query }} mount={path} />}
            {view?.id === "settings" && <Settings mount={path} settings={settings} to={to} />}
            {view?.id === "tuning" && <Tuning kind={kind} mount={mount} onTuned={onTuned} />}
            {view?.id === "operations" && <Operations {...{ endpoints, to, query }} mount={path} />}
          </>
        );
      }}
    </Async>
  );
}

function Settings({ mount, settings, to }: { mount: string; settings: Endpoint[]; to: string }) {
  const wanted = useLocation().query.get("setting");
  const selected = settings.find(({ template }) => template === wanted) ?? settings[0];
  return (
    <>
      {settings.length > 1 && (
        <nav class="chips" aria-label="Configuration">
          {settings.map(({ template }) => (
            <Link
              key={template}
              class="chip"
              to={to}
              query={{ view: "settings", setting: template }}
              aria-current={template === selected?.template ? "page" : undefined}
            >
              {humanize(template.replace(/^config\//, ""))}
            </Link>
          ))}
        </nav>
      )}
      {selected && <Setting key={selected.template} mount={mount} endpoint={selected} />}
    </>
  );
}

const DURATION = { type: ["string", "integer"], examples: [] };
const LIST = { type: "array", items: { type: "string" } };

/** These are declared here, because a token may tune one mount without access to the document of `sys/`. */
const TUNING_SCHEMAS: Record<string, Field["schema"]> = {
  description: { type: "string" },
  default_lease_ttl: { ...DURATION, description: 'The default TTL of leases and tokens, or "system".' },
  max_lease_ttl: { ...DURATION, description: 'The maximum TTL of leases and tokens, including renewals, or "system".' },
  listing_visibility: {
    type: "string",
    enum: ["hidden", "unauth"],
    description: "With unauth, the mount is listed also for tokens without access to it.",
  },
  audit_non_hmac_request_keys: { ...LIST, description: "Request parameters that the audit log records in plaintext." },
  audit_non_hmac_response_keys: { ...LIST, description: "Response fields that the audit log records in plaintext." },
  token_type: {
    type: "string",
    enum: ["default-service", "default-batch", "service", "batch"],
    description: "The type of the tokens that logins issue. A role can override a default-* value.",
  },
  user_lockout_config: {
    type: "object",
    description: "lockout_threshold, lockout_duration, lockout_counter_reset_duration and lockout_disable.",
  },
};

function tuningOperation(kind: MountKind, { type }: Mount): Operation {
  const names = Object.keys(TUNING_SCHEMAS).slice(0, type.endsWith("token") ? 3 : kind === "secret" ? 6 : undefined);
  const fields = names.map((name) => ({ name, schema: TUNING_SCHEMAS[name] ?? {}, required: false }));
  return { verb: "write", summary: "", fields, freeForm: false, partial: true, writes: true, needsToken: true };
}

function Tuning({ kind, mount, onTuned }: { kind: MountKind; mount: Mount; onTuned: () => void }) {
  const { sys, screen, noun } = KINDS[kind];
  const path = `${sys}/${mount.name}`;
  const [saves, setSaves] = useState(0);
  const tuning = useQuery((signal) => api.read(`${path}/tune`, { signal }), [path, saves]);
  const can = useCapabilities([path, `${path}/tune`]);
  const operation = tuningOperation(kind, mount);
  const tunable = can(`${path}/tune`, "update") && (kind === "auth" || !isBuiltIn(mount));
  const saved = () => {
    setSaves(saves + 1);
    onTuned();
  };
  const disable = async () => {
    await api.delete(path);
    toast(`Disabled ${mount.name}/`);
    navigate(href(screen));
  };
  const consequence =
    kind === "secret"
      ? "All of its secrets, keys and configuration are permanently deleted, and its leases are revoked."
      : "All of its users, roles and configuration are permanently deleted, and the tokens that it issued are revoked.";
  return (
    <>
      <Card
        title="Tuning"
        description={
          <>
            Accessor <code>{mount.accessor}</code>
          </>
        }
      >
        <Async query={tuning}>
          {(stored) =>
            tunable ? (
              <ObjectForm key={saves} path={`${path}/tune`} operation={operation} stored={stored} onSaved={saved} />
            ) : (
              <StoredValues data={stored} fields={operation.fields} />
            )
          }
        </Async>
      </Card>
      {!isBuiltIn(mount) && can(path, "delete") && (
        <Card>
          <div class="row spread">
            <div>
              <h2>Disable this {noun}</h2>
              <p class="muted">{consequence}</p>
            </div>
            <ConfirmButton
              action="Disable"
              icon={Power}
              question={`Disable ${mount.name}/?`}
              typed={mount.name}
              onConfirm={disable}
            >
              <p>{consequence}</p>
            </ConfirmButton>
          </div>
        </Card>
      )}
    </>
  );
}
