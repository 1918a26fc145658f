/** Sharing by response wrapping: a token that reveals a secret once. The token is never part of a link. */
import { useState } from "preact/hooks";
import { api, type Envelope, request, type WrapInfo } from "../../api/client";
import { isCheckable, requireUnchanged } from "../../api/shown";
import { href } from "../../app/router";
import { ShownOnce } from "../../app/ShownOnce";
import { useSession } from "../../app/session";
import {
  Alert,
  Button,
  Card,
  CopyButton,
  Details,
  Dialog,
  Form,
  MaskedValue,
  Page,
  Select,
  Tabs,
  TextField,
  Time,
} from "../../components";
import { isJsonObject, type JsonObject } from "../../lib/json";
import { titleOf } from "./crumbs";
import { dataOf, newRow } from "./draft";
import { apiPath, changeShown, type Item, nameOf } from "./kv";
import { Rows } from "./Rows";
import { Values } from "./Values";

const LIFETIMES = [
  { value: "5m", label: "5 minutes" },
  { value: "1h", label: "1 hour" },
  { value: "24h", label: "1 day" },
  { value: "168h", label: "7 days" },
];

const TABS = [
  { label: "Share values", to: "/share" },
  { label: "Open a shared secret", to: "/share/unwrap" },
];

const expiryOf = (created: string, ttlSeconds: number) => new Date(Date.parse(created) + ttlSeconds * 1000);

async function wrap(method: string, path: string, ttl: string, options: object): Promise<WrapInfo> {
  const { wrap_info } = await request(method, path, { ...options, headers: { "X-Vault-Wrap-TTL": ttl } });
  if (!wrap_info) throw new Error("The node returned no wrapping token. Check that no proxy removes X-Vault-Wrap-TTL.");
  return wrap_info;
}

function WrappingToken({ info }: { info: WrapInfo }) {
  const address = location.origin + href("/share/unwrap");
  return (
    <ShownOnce>
      <Alert tone="success">Send this token to the recipient. It works once, and needs no account.</Alert>
      <div class="key-list">
        <Details
          items={[
            ["Token", <MaskedValue key="token" value={info.token} label="wrapping token" />],
            [
              "Open at",
              <div class="masked" key="address">
                <code class="masked-text">{address}</code>
                <CopyButton value={address} label="address" />
              </div>,
            ],
            ["Expires", <Time key="expiry" value={expiryOf(info.creation_time, info.ttl)} absolute />],
          ]}
        />
      </div>
    </ShownOnce>
  );
}

interface ShareProps {
  secret: Item;
  version?: number;
  /** What the page showed of the secret, from `observe`. */
  shown?: object;
  onClose: () => void;
}

/** Shares a stored secret. The node wraps the response, so the values never reach this browser. */
export function ShareDialog({ secret, version, shown, onClose }: ShareProps) {
  const [ttl, setTtl] = useState("1h");
  const [info, setInfo] = useState<WrapInfo>();
  const share = async () => {
    const wrapped = await wrap("GET", apiPath(secret, "data"), ttl, { query: { version } });
    // A read takes no precondition. Nobody else has the token, so it is enough to check before showing it.
    await changeShown(secret, undefined, async () => shown && isCheckable(shown) && requireUnchanged(shown));
    setInfo(wrapped);
  };
  return (
    <Dialog title={`Share ${titleOf(secret)}`} onClose={onClose}>
      {info ? (
        <WrappingToken info={info} />
      ) : (
        <Form respondsOnce onSubmit={share} submitLabel="Create token" onCancel={onClose}>
          <p>Create a token that reveals all keys of {version ? `version ${version}` : "this secret"} once.</p>
          <Select label="Valid for" value={ttl} options={LIFETIMES} onChange={setTtl} />
        </Form>
      )}
    </Dialog>
  );
}

export function Share() {
  const [rows, setRows] = useState(() => [newRow()]);
  const [ttl, setTtl] = useState("1h");
  const [info, setInfo] = useState<WrapInfo>();
  const share = async () => {
    const body = dataOf(rows);
    if (!Object.keys(body).length) throw new Error("Enter at least one key and value.");
    setInfo(await wrap("POST", "sys/wrapping/wrap", ttl, { body }));
    setRows([newRow()]);
  };
  return (
    <Page title="Share" description="Hand over values with a token that works once and then expires.">
      <Tabs tabs={TABS} current="Share values" />
      <Card>
        {info ? (
          <>
            <WrappingToken info={info} />
            <div>
              <Button onClick={() => setInfo(undefined)}>Share other values</Button>
            </div>
          </>
        ) : (
          <Form respondsOnce onSubmit={share} submitLabel="Create token">
            <Rows rows={rows} onChange={setRows} />
            <div class="narrow-field">
              <Select label="Valid for" value={ttl} options={LIFETIMES} onChange={setTtl} />
            </div>
          </Form>
        )}
      </Card>
    </Page>
  );
}

interface Lookup {
  creation_path: string;
  creation_time: string;
  creation_ttl: number;
}

/** Return the values in a wrapped response: a KV version 2 secret, a login, or any other data. */
function valuesOf({ data, auth }: Envelope<JsonObject | null>, { creation_path }: Lookup): JsonObject {
  const isVersion = creation_path.includes("/data/") && data && Object.keys(data).sort().join() === "data,metadata";
  return isVersion && isJsonObject(data.data) ? data.data : (data ?? auth ?? {});
}

/** A secret is named after the file that was uploaded to it. */
const fileNameOf = (lookup?: Lookup): string | undefined =>
  lookup && !lookup.creation_path.startsWith("sys/") ? nameOf(lookup.creation_path) : undefined;

export function Unwrap() {
  const [token, setToken] = useState("");
  const [lookup, setLookup] = useState<Lookup>();
  const [values, setValues] = useState<JsonObject>();
  const check = async () =>
    setLookup(await api.write<Lookup>("sys/wrapping/lookup", { token: token.trim() }, { token: "" }));
  const unwrap = async (found: Lookup) => {
    const response = await request<Envelope<JsonObject | null>>("POST", "sys/wrapping/unwrap", {
      token: token.trim(),
      body: {},
    });
    setValues(valuesOf(response, found));
    setToken("");
  };
  const loggedIn = useSession();
  return (
    <Page title={loggedIn ? "Share" : "Open a shared secret"} description="A wrapping token reveals its contents once.">
      {loggedIn && <Tabs tabs={TABS} current="Open a shared secret" />}
      {values ? (
        <ShownOnce>
          <Alert tone="warning">The token is now used up. Copy what you need before you leave this page.</Alert>
          <Values
            title="Shared values"
            keys={Object.keys(values)}
            load={async () => values}
            fileName={fileNameOf(lookup)}
          />
        </ShownOnce>
      ) : (
        <Card>
          {lookup ? (
            <Form
              respondsOnce
              onSubmit={() => unwrap(lookup)}
              submitLabel="Unwrap"
              onCancel={() => setLookup(undefined)}
            >
              <p>Check that the token comes from the path that you expect. Unwrapping uses it up.</p>
              <Details
                items={[
                  ["Created from", <code key="path">{lookup.creation_path}</code>],
                  ["Created", <Time key="created" value={lookup.creation_time} />],
                  ["Expires", <Time key="expiry" value={expiryOf(lookup.creation_time, lookup.creation_ttl)} />],
                ]}
              />
            </Form>
          ) : (
            <Form onSubmit={check} submitLabel="Check token">
              <TextField label="Wrapping token" type="password" value={token} onChange={setToken} required autoFocus />
            </Form>
          )}
        </Card>
      )}
    </Page>
  );
}
