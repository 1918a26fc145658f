/** The keys of a transit engine: their versions and settings, and encryption and signing with them. */
import { ArrowLeft, KeyRound, Plus, RotateCw, Settings, Trash2 } from "lucide";
import { useState } from "preact/hooks";
import { type Grant, grantedNames, readGrants } from "../../api/access";
import { api, isDenied } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
import { deleteShown, ifUnchanged, observe } from "../../api/shown";
import { Link, setQuery, useLocation } from "../../app/router";
import {
  Allowed,
  AllowedUnder,
  Async,
  Badge,
  Button,
  Card,
  ConfirmButton,
  CopyButton,
  Details,
  Dialog,
  Empty,
  LinkButton,
  OpenByName,
  SearchField,
  Table,
  TextField,
  Time,
  toast,
} from "../../components";
import { formatDuration } from "../../lib/format";
import type { JsonObject } from "../../lib/json";
import { matchesFilter } from "../../lib/text";
import { GeneratedForm } from "../generated/ObjectForm";
import { MountScreen } from "../mounts/MountScreen";
import { type Action, KeyActions } from "./KeyActions";

type Key = JsonObject & {
  type: string;
  latest_version: number;
  min_decryption_version: number;
  auto_rotate_period: number;
  derived: boolean;
  exportable: boolean;
  deletion_allowed: boolean;
  supports_encryption: boolean;
  supports_signing: boolean;
  keys?: Record<string, number | { creation_time: string; public_key: string }>;
};

const open = (key: string) => setQuery({ key }, { replace: false });

export function Transit() {
  const key = useLocation().query.get("key");
  return (
    <MountScreen
      title="Transit keys"
      description="Encrypt and sign with keys that stay in Holdfast."
      icon={KeyRound}
      to="/transit"
      types={["transit"]}
    >
      {({ name }) => (key ? <KeyPage key={key} mount={name} name={key} /> : <KeyList mount={name} />)}
    </MountScreen>
  );
}

function checkName(name: string): void {
  if (!name.trim()) throw new Error("A name cannot be blank.");
  if (name.includes("/")) throw new Error('A name here cannot contain "/".');
}

function grantedKeys(grants: Grant[], mount: string): string[] {
  const routes = ["keys", ...actionsOf(undefined).map((action) => action.toLowerCase())];
  return [...new Set(routes.flatMap((route) => grantedNames(grants, `${mount}/${route}/{name}`)))].sort();
}

/** List the keys. If that is denied, return those that the token's policies name, if any. */
async function listKeys(mount: string, signal: AbortSignal): Promise<{ keys: string[]; fromPolicies?: boolean }> {
  try {
    return await api.list(`${mount}/keys`, { signal });
  } catch (error) {
    const keys = isDenied(error) ? grantedKeys(await readGrants(signal), mount) : [];
    if (keys.length === 0) throw error;
    return { keys, fromPolicies: true };
  }
}

function KeyList({ mount }: { mount: string }) {
  const keys = useQuery((signal) => listKeys(mount, signal), [mount]);
  const fromPolicies = keys.data?.fromPolicies;
  const [filter, setFilter] = useState("");
  const [newName, setNewName] = useState<string>();
  const path = `${mount}/keys/${newName?.trim()}`;
  const close = () => setNewName(undefined);
  return (
    <>
      <div class="row">
        <SearchField label="Filter keys" value={filter} onChange={setFilter} />
        <AllowedUnder path={`${mount}/keys/`}>
          <Button variant="primary" icon={Plus} onClick={() => setNewName("")}>
            Create key
          </Button>
        </AllowedUnder>
      </div>
      <Card flush title={fromPolicies ? "Keys that your policies name" : undefined}>
        <Async query={keys} denied={{ title: "You cannot list the keys", advice: "To use a key, open it by name." }}>
          {(data) => (
            <Table
              key={filter}
              label="Keys"
              rows={data.keys.filter((name) => matchesFilter(filter, name))}
              rowKey={(name) => name}
              empty={<Empty icon={KeyRound} title={filter ? "No key matches" : "No keys yet"} />}
              columns={[
                {
                  header: "Name",
                  cell: (key) => (
                    <Link to="/transit" query={{ mount, key }}>
                      {key}
                    </Link>
                  ),
                },
                {
                  header: "API path",
                  secondary: true,
                  cell: (key) => <code class="muted">{`${mount}/keys/${key}`}</code>,
                },
              ]}
            />
          )}
        </Async>
        {(fromPolicies || isDenied(keys.error)) && <OpenByName onOpen={open} />}
      </Card>
      {newName !== undefined && (
        <Dialog wide title="Create key" onClose={close}>
          <GeneratedForm
            mount={mount}
            template="keys/{name}"
            path={path}
            check={() => checkName(newName)}
            onSaved={() => open(newName.trim())}
            onCancel={close}
          >
            <TextField required autoFocus label="Name" value={newName} onChange={setNewName} />
          </GeneratedForm>
        </Dialog>
      )}
    </>
  );
}

function actionsOf(key: Key | undefined): Action[] {
  return [
    ...(key?.supports_encryption !== false ? (["Encrypt", "Decrypt", "Rewrap"] as const) : []),
    ...(key?.supports_signing !== false ? (["Sign", "Verify"] as const) : []),
    "HMAC",
  ];
}

function KeyPage({ mount, name }: { mount: string; name: string }) {
  const path = `${mount}/keys/${name}`;
  const stored = useQuery((signal) => observe<Key>(path, { signal }), [path]);
  const [configuring, setConfiguring] = useState(false);
  const key = stored.data;
  const pathOf = (action: Action) => `${mount}/${action.toLowerCase()}/${name}`;
  const can = useCapabilities(actionsOf(undefined).map(pathOf));
  const uses = actionsOf(key).filter((action) => can(pathOf(action), "create", "update"));
  // A policy often allows encryption with a key that it does not allow to read.
  const isUseOnly = isDenied(stored.error) && uses.length > 0;
  const rotate = async (shown: Key) => {
    await ifUnchanged(shown, (options) => api.write(`${path}/rotate`, {}, options));
    toast(`Rotated ${name}`);
    stored.reload();
  };
  const remove = async (shown: Key) => {
    await deleteShown(path, shown);
    toast(`Deleted ${name}`);
    open("");
  };
  const close = () => {
    setConfiguring(false);
    stored.reload();
  };
  const actions = key && (
    <>
      <Allowed path={`${path}/rotate`}>
        <ConfirmButton
          danger={false}
          icon={RotateCw}
          action="Rotate"
          question={`Rotate ${name}?`}
          onConfirm={() => rotate(key)}
        >
          <p>
            New data is encrypted or signed with version {key.latest_version + 1}. Older versions still decrypt and
            verify.
          </p>
        </ConfirmButton>
      </Allowed>
      <Allowed path={`${path}/config`}>
        <Button icon={Settings} onClick={() => setConfiguring(true)}>
          Settings
        </Button>
      </Allowed>
      {key.deletion_allowed && (
        <Allowed path={path} needs={[["delete"]]}>
          <ConfirmButton
            icon={Trash2}
            action="Delete"
            question={`Delete ${name}?`}
            typed={name}
            onConfirm={() => remove(key)}
          >
            <p>Data that this key has encrypted can no longer be decrypted.</p>
          </ConfirmButton>
        </Allowed>
      )}
    </>
  );
  return (
    <>
      <div>
        <LinkButton small variant="ghost" icon={ArrowLeft} to="/transit" query={{ mount }}>
          Keys
        </LinkButton>
      </div>
      {!isUseOnly && (
        <Card title={name} actions={actions}>
          <Async query={stored}>
            {(data) => (
              <Details
                items={[
                  ["Type", data.type],
                  ["Latest version", data.latest_version],
                  ["Oldest usable version", data.min_decryption_version],
                  [
                    "Automatic rotation",
                    data.auto_rotate_period ? `Every ${formatDuration(data.auto_rotate_period)}` : "Off",
                  ],
                  ["Exportable", data.exportable ? "Yes" : "No"],
                  ["Deletion", data.deletion_allowed ? "Allowed" : "Not allowed"],
                ]}
              />
            )}
          </Async>
        </Card>
      )}
      {(key || isUseOnly) && uses.length > 0 && (
        <KeyActions mount={mount} name={name} actions={uses} derived={key?.derived} />
      )}
      {key?.keys && (
        <Card flush title="Versions">
          <Table
            label="Versions"
            rows={Object.entries(key.keys).reverse()}
            rowKey={([number]) => number}
            pageSize={10}
            columns={[
              {
                header: "Version",
                cell: ([number]) => (
                  <>
                    {number} {Number(number) === key.latest_version && <Badge tone="success">latest</Badge>}
                  </>
                ),
              },
              {
                header: "Created",
                cell: ([, version]) => <Time value={typeof version === "number" ? version : version.creation_time} />,
              },
              {
                header: "Public key",
                actions: true,
                cell: ([number, version]) =>
                  typeof version !== "number" &&
                  version.public_key && (
                    <CopyButton value={version.public_key} label={`the public key of version ${number}`} />
                  ),
              },
            ]}
          />
        </Card>
      )}
      {configuring && (
        <Dialog wide title={`Settings of ${name}`} onClose={close}>
          <GeneratedForm
            mount={mount}
            template="keys/{name}/config"
            path={`${path}/config`}
            partial
            stored={key}
            onSaved={close}
            onCancel={close}
          />
        </Dialog>
      )}
    </>
  );
}
