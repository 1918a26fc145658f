/** One secrets engine or auth method. The query parameter `view` selects a tab. */
import { Power } from "lucide";
import { useState } from "preact/hooks";
import { ApiError, api, isDenied } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
import { deleteShown, Outdated, observe, observeOrNull } from "../../api/shown";
import { href, Link, navigate, useLocation } from "../../app/router";
import {
  Async,
  Badge,
  Card,
  ConfirmButton,
  ErrorState,
  LinkButton,
  Loading,
  Page,
  Tabs,
  toast,
} from "../../components";
import { Issuers } from "../certificates/Issuers";
import { SOURCES } from "../credentials/Credentials";
import { CollectionView, Setting } from "../generated/CollectionView";
import {
  type Collection,
  collectionsOf,
  type Endpoint,
  selectFields,
  settingsOf,
  useEndpoints,
} from "../generated/model";
import { ObjectForm } from "../generated/ObjectForm";
import { Operations } from "../generated/Operations";
import { StoredValues } from "../generated/Response";
import { isBuiltIn, KINDS, type Mount, type MountKind, useMounts } from "./mounts";

const NEW_USER = { title: "Add a user", first: ["password", "token_policies"] };

const rankOf = ({ list }: Collection) => (list.listing === "main" ? 0 : 1);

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
  const parameters = useLocation().query;
  const wanted = parameters.get("view");
  const loaded = useEndpoints(path);
  return (
    <Async query={loaded}>
      {(endpoints) => {
        const storesSecrets = /^(kv|(ns_)?cubbyhole)$/.test(mount.type); // reading one must be a deliberate act
        const collections = (storesSecrets || path === "sys" ? [] : collectionsOf(endpoints))
          .filter(({ list }) => list.listing !== "hidden")
          .sort((a, b) => rankOf(a) - rankOf(b));
        const settings = path === "sys" ? [] : settingsOf(endpoints);
        const views = [
          ...collections.map(({ list: { template, label } }) => ({
            id: template,
            label,
          })),
          ...(settings.length ? [{ id: "settings", label: "Configuration" }] : []),
          { id: "tuning", label: "Tuning" },
          { id: "operations", label: "All operations" },
        ];
        const view = views.find(({ id }) => id === wanted) ?? views[0];
        const query = { view: view?.id };
        const collection = collections.find(({ list }) => list.template === view?.id);
        const newItem = mount.type === "userpass" && view?.id === "users" ? NEW_USER : undefined;
        return (
          <>
            <Tabs
              current={view?.label ?? ""}
              tabs={views.map(({ id, label }) => ({ label, to, query: { view: id } }))}
            />
            {mount.type === "pki" && view?.id === "issuers" && !parameters.get("item") ? (
              <Issuers mount={path} />
            ) : (
              collection && (
                <CollectionView key={view?.id} {...{ endpoints, collection, to, query, newItem }} mount={path} />
              )
            )}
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
          {settings.map(({ template, label }) => (
            <Link
              key={template}
              class="chip"
              to={to}
              query={{ view: "settings", setting: template }}
              aria-current={template === selected?.template ? "page" : undefined}
            >
              {label}
            </Link>
          ))}
        </nav>
      )}
      {selected && <Setting key={selected.template} mount={mount} endpoint={selected} />}
    </>
  );
}

/** Return the names of the settings that apply to a mount. */
function tuningFields(kind: MountKind, { type }: Mount): string[] {
  const names = ["description", "default_lease_ttl", "max_lease_ttl"];
  if (type.endsWith("token")) return names;
  names.push("listing_visibility", "audit_non_hmac_request_keys", "audit_non_hmac_response_keys");
  return kind === "secret" ? names : [...names, "token_type", "user_lockout_config"];
}

function Tuning({ kind, mount, onTuned }: { kind: MountKind; mount: Mount; onTuned: () => void }) {
  const { sys, screen, noun } = KINDS[kind];
  const path = `${sys}/${mount.name}`;
  const [saves, setSaves] = useState(0);
  const tuning = useQuery((signal) => observe(`${path}/tune`, { signal }), [path, saves]);
  const can = useCapabilities([path, `${path}/tune`]);
  const endpoints = useEndpoints(sys);
  const write = endpoints.data?.find(({ template }) => template === "{path}/tune")?.write;
  const fields = selectFields(write, tuningFields(kind, mount));
  const hasSudo = (target: string) => kind === "secret" || can(target, "sudo");
  const tunable = can(`${path}/tune`, "update") && hasSudo(`${path}/tune`) && (kind === "auth" || !isBuiltIn(mount));
  const saved = () => {
    setSaves(saves + 1);
    onTuned();
  };
  const disable = async () => {
    // Another mount at the same path has another accessor.
    const current = await observeOrNull(path, { fields: ["accessor"] }).catch((error) => {
      if (!isDenied(error)) throw error; // a policy may allow the deletion alone
    });
    if (current === undefined) await api.delete(path);
    else if (current?.accessor === mount.accessor) await deleteShown(path, current);
    else throw new Outdated(current ? "changed" : "deleted", path);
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
            endpoints.loading ? (
              <Loading />
            ) : write && tunable ? (
              <ObjectForm
                key={saves}
                path={`${path}/tune`}
                operation={{ ...write, fields, partial: true }}
                stored={stored}
                onSaved={saved}
              />
            ) : (
              <StoredValues data={stored} fields={write?.response} />
            )
          }
        </Async>
      </Card>
      {!isBuiltIn(mount) && can(path, "delete") && hasSudo(path) && (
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
