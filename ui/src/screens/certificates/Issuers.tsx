/** The issuers of a PKI engine with their chains, the default first. It reads only paths that need no policy. */
import { Download, FileBadge } from "lucide";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { currentNamespace, encodePath } from "../../app/router";
import { Allowed, Async, Badge, Button, Card, Details, Empty, LinkButton, Table, Time } from "../../components";
import { download } from "../../lib/download";
import { StatusBadge, type Summary, statusOf } from "./status";

interface Listed {
  issuer_name: string;
  key_id: string;
  serial_number: string;
  is_default: boolean;
}

interface Issuer {
  certificate: string;
  ca_chain: string[];
  revocation_time?: number;
  /** The issuer itself comes first. */
  ca_chain_details: (Summary & { subject: string })[];
}

const readIssuer = (path: string, signal: AbortSignal) =>
  api.read<Issuer>(`${path}/json`, { query: { details: true }, signal });

/** Return whether another CA signed an engine's default issuer. A root CA usually signs only other CAs. */
export async function isIntermediate(mount: string, signal: AbortSignal): Promise<boolean> {
  const [own] = (await readIssuer(`${mount}/issuer/default`, signal)).ca_chain_details;
  return own?.subject !== own?.issuer;
}

export function Issuers({ mount }: { mount: string }) {
  const listed = useQuery((signal) => api.list<Listed>(`${mount}/issuers`, { signal }), [mount]);
  const setUp = (
    <LinkButton variant="primary" to="/guided/ca" query={{ mount }}>
      Set up a CA
    </LinkButton>
  );
  return (
    <Async query={listed}>
      {({ keys, key_info = {} }) =>
        keys.length ? (
          Object.entries(key_info)
            .sort(
              ([, a], [, b]) =>
                Number(b.is_default) - Number(a.is_default) || a.issuer_name.localeCompare(b.issuer_name),
            )
            .map(([id, entry]) => <IssuerCard key={id} mount={mount} id={id} entry={entry} />)
        ) : (
          <Card>
            <Empty icon={FileBadge} title="This engine has no issuers" action={setUp} />
          </Card>
        )
      }
    </Async>
  );
}

function IssuerCard({ mount, id, entry }: { mount: string; id: string; entry: Listed }) {
  const path = `${mount}/issuer/${id}`;
  const stored = useQuery((signal) => readIssuer(path, signal), [path]);
  const issuer = stored.data;
  const own = issuer?.ca_chain_details[0];
  const name = entry.issuer_name || own?.common_name || id;
  const crl = `${location.origin}/v1/${encodePath([currentNamespace(), path, "crl/der"].filter(Boolean).join("/"))}`;
  const actions = issuer && (
    <>
      <Button
        small
        icon={Download}
        label={`Download the certificate of ${name}`}
        onClick={() => download(`${name}.pem`, issuer.certificate)}
      >
        Certificate
      </Button>
      <Button
        small
        icon={Download}
        label={`Download the chain of ${name}`}
        onClick={() => download(`${name}-chain.pem`, issuer.ca_chain.join(""))}
      >
        Chain
      </Button>
      <Allowed path={path} needs={[["read"]]}>
        <LinkButton small to={`/engines/${mount}`} query={{ view: "issuers", item: id }}>
          Settings
        </LinkButton>
      </Allowed>
    </>
  );
  const badges = (
    <span class="chips">
      {entry.is_default && <Badge tone="info">Default</Badge>}
      {own && <StatusBadge status={statusOf({ ...own, revocation_time: issuer?.revocation_time })} />}
      {!entry.key_id && <Badge>No private key</Badge>}
    </span>
  );
  return (
    <Card title={name} description={badges} actions={actions}>
      <Async query={stored}>
        {({ ca_chain_details: chain }) => (
          <>
            <Details
              items={[
                ["Subject", own?.subject],
                ["Valid until", own && <Time absolute value={own.not_after} />],
                ["Serial number", <code key="serial">{entry.serial_number}</code>],
                [
                  "CRL",
                  entry.key_id ? (
                    <a key="crl" class="wrap" href={crl} download={`${name}.crl`}>
                      {crl}
                    </a>
                  ) : undefined,
                ],
              ]}
            />
            <Table
              label={`Chain of ${name}`}
              rows={chain}
              rowKey={(row) => chain.indexOf(row)}
              columns={[
                { header: "Chain", cell: ({ subject }) => <span class="wrap">{subject}</span> },
                { header: "Issued by", secondary: true, cell: (row) => <span class="muted">{row.issuer}</span> },
                { header: "Expires", cell: ({ not_after }) => <Time value={not_after} /> },
              ]}
            />
          </>
        )}
      </Async>
    </Card>
  );
}
