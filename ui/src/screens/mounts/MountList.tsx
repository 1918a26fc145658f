/** The enabled secrets engines or auth methods, and the form that enables one. */
import { Plus } from "lucide";
import { useState } from "preact/hooks";
import { api, isDenied } from "../../api/client";
import { useQuery } from "../../api/query";
import { href, Link, navigate, setQuery, useLocation } from "../../app/router";
import {
  AllowedUnder,
  Async,
  Badge,
  Card,
  Checkbox,
  Empty,
  Form,
  LinkButton,
  Page,
  SearchField,
  Table,
  TextField,
} from "../../components";
import { matchesFilter } from "../../lib/text";
import { announceSaved, save } from "../generated/ObjectForm";
import { KINDS, type Mount, type MountKind, useMounts } from "./mounts";

const TYPES: Record<MountKind, Record<string, [title: string, purpose: string]>> = {
  secret: {
    kv: ["Key-value", "Versioned static secrets"],
    transit: ["Transit", "Encryption and signing as a service"],
    pki: ["PKI", "X.509 certificates"],
    database: ["Database", "Dynamic and rotated database users"],
    ssh: ["SSH", "SSH certificates and one-time passwords"],
    aws: ["AWS", "IAM and STS credentials"],
    gcp: ["Google Cloud", "Service account keys and tokens"],
    kubernetes: ["Kubernetes", "Service account tokens"],
    ldap: ["LDAP", "Directory accounts and passwords"],
    rabbitmq: ["RabbitMQ", "Dynamic RabbitMQ users"],
    totp: ["TOTP", "Time-based one-time codes"],
    transform: ["Transform", "Tokenization and masking"],
  },
  auth: {
    userpass: ["Username and password", "Users stored in Holdfast"],
    oidc: ["OIDC", "Single sign-on in the browser"],
    ldap: ["LDAP", "Users and groups of a directory"],
    approle: ["AppRole", "Role and secret IDs for applications"],
    kubernetes: ["Kubernetes", "Service account tokens"],
    jwt: ["JWT", "Tokens signed by another system"],
    cert: ["TLS certificate", "Client certificates"],
    aws: ["AWS", "IAM principals and EC2 instances"],
    azure: ["Azure", "Managed identities"],
    gcp: ["Google Cloud", "Service accounts and instances"],
    github: ["GitHub", "Personal access tokens"],
    kerberos: ["Kerberos", "SPNEGO tickets"],
    radius: ["RADIUS", "Users of a RADIUS server"],
  },
};

export function MountList({ kind }: { kind: MountKind }) {
  const { title, noun, screen, prefix } = KINDS[kind];
  const mounts = useMounts(kind);
  const [filter, setFilter] = useState("");
  if (useLocation().query.has("enable")) return <EnableMount kind={kind} />;
  const isShown = (mount: Mount) =>
    !/system|identity/.test(mount.type) && matchesFilter(filter, mount.name, mount.type, mount.description);
  return (
    <Page
      title={title}
      description={
        kind === "secret" ? "Engines store, generate or encrypt data." : "How people and applications log in."
      }
      actions={
        <AllowedUnder path={`${KINDS[kind].sys}/`}>
          <LinkButton variant="primary" icon={Plus} to={screen} query={{ enable: true }}>
            Enable {noun}
          </LinkButton>
        </AllowedUnder>
      }
    >
      <SearchField label="Filter by path or type" value={filter} onChange={setFilter} />
      <Card flush>
        <Async query={mounts}>
          {(all) => (
            <Table
              key={filter}
              label={title}
              rows={all.filter(isShown)}
              rowKey={({ name }) => name}
              empty={<Empty title={filter ? "Nothing matches" : `Your policies reach no ${noun}`} />}
              columns={[
                { header: "Path", cell: ({ name }) => <Link to={`${screen}/${name}`}>{`${prefix}${name}/`}</Link> },
                {
                  header: "Type",
                  cell: ({ type, options, local }) => (
                    <span class="chips">
                      <Badge>{type === "kv" ? `kv v${options?.version ?? 1}` : type}</Badge>
                      {local && <Badge tone="info">local</Badge>}
                    </span>
                  ),
                },
                {
                  header: "Description",
                  secondary: true,
                  cell: ({ description }) => <span class="muted">{description}</span>,
                },
                {
                  header: "Accessor",
                  secondary: true,
                  cell: ({ accessor }) => <code class="muted nowrap">{accessor}</code>,
                },
              ]}
            />
          )}
        </Async>
      </Card>
    </Page>
  );
}

function EnableMount({ kind }: { kind: MountKind }) {
  const { title, noun, screen, sys } = KINDS[kind];
  const type = useLocation().query.get("type") ?? "";
  const [path, setPath] = useState<string>();
  const [description, setDescription] = useState("");
  const [versioned, setVersioned] = useState(true);
  const [local, setLocal] = useState(false);
  const plugins = useQuery(
    (signal) =>
      api.list(`sys/plugins/catalog/${kind}`, { signal }).catch((error) => {
        if (isDenied(error)) return { keys: [] }; // the built-in types remain
        throw error;
      }),
    [kind],
  );
  const types = [...new Set([...Object.keys(TYPES[kind]), ...(plugins.data?.keys ?? [])])];
  const name = (path ?? type).trim().replace(/^\/+|\/+$/g, "");
  const enable = async () => {
    const options = kind === "secret" && type === "kv" ? { version: versioned ? "2" : "1" } : null;
    announceSaved(`Enabled ${name}/`, await save(`${sys}/${name}`, { type, description, local, options }));
    navigate(href(`${screen}/${name}`));
  };
  return (
    <Page title={`Enable ${noun}`} crumbs={[{ label: title, to: screen }]}>
      <Form submitLabel="Enable" onSubmit={enable} onCancel={() => navigate(href(screen))}>
        <fieldset class="choices">
          <legend class="visually-hidden">Type</legend>
          {types.map((choice) => {
            const [label, purpose] = TYPES[kind][choice] ?? [choice, "Plug-in"];
            return (
              <label key={choice}>
                <input
                  required
                  type="radio"
                  name="type"
                  checked={choice === type}
                  onChange={() => setQuery({ type: choice })}
                />
                <strong>{label}</strong>
                <span class="muted">{purpose}</span>
              </label>
            );
          })}
        </fieldset>
        <Card>
          <div class="field-grid">
            <TextField
              required
              mono
              label="Path"
              hint="Clients and policies use this path."
              value={path ?? type}
              onChange={setPath}
            />
            <TextField label="Description" value={description} onChange={setDescription} />
            <Checkbox
              label="Local"
              hint="Do not replicate this mount to performance secondaries."
              value={local}
              onChange={setLocal}
            />
            {kind === "secret" && type === "kv" && (
              <Checkbox
                label="Keep versions"
                hint="KV version 2, with history and restore."
                value={versioned}
                onChange={setVersioned}
              />
            )}
          </div>
        </Card>
      </Form>
    </Page>
  );
}
