/** Lists, creates, renews and revokes tokens. Accessors stay out of URLs, because an accessor can revoke its token. */
import { Ban, Plus, RefreshCw, Ticket } from "lucide";
import { useState } from "preact/hooks";
import { api, hasStatus } from "../../api/client";
import { usePages } from "../../api/paging";
import { useQuery } from "../../api/query";
import { href, navigate } from "../../app/router";
import { useSession } from "../../app/session";
import {
  Allowed,
  AllowedUnder,
  Async,
  Button,
  Card,
  ConfirmButton,
  Details,
  Dialog,
  Empty,
  LinkButton,
  LoadMore,
  OpenByName,
  Page,
  PersonName,
  PolicyLinks,
  Table,
  Time,
} from "../../components";
import { accessorToInvestigate } from "../audit/TokenInvestigation";
import { useEndpoints } from "../generated/model";
import { announceSaved, save } from "../generated/ObjectForm";
import { OperationForm } from "../generated/OperationForm";
import { EntityLink } from "../identity/EntityLink";
import { useDirectory } from "../identity/records";
import { revokeAndAnnounce } from "./revocation";

interface Token {
  accessor: string;
  display_name: string;
  policies: string[];
  identity_policies: string[] | null;
  entity_id: string;
  path: string;
  type: string;
  issue_time: string;
  expire_time: string | null;
  num_uses: number;
  orphan: boolean;
  renewable: boolean;
  bound_cidrs: string[] | null;
  meta: Record<string, string> | null;
}

interface TokenPage {
  accessors: string[];
  tokens: (Partial<Token> & { accessor: string })[];
}

/** Each row is one audited lookup, so pages are small. */
const PAGE_SIZE = 25;

const lookUp = (accessor: string, signal?: AbortSignal) =>
  api.write<Token>("auth/token/lookup-accessor", { accessor }, { signal });

async function loadPage(
  after: string | undefined,
  detailed: boolean,
  signal = new AbortController().signal,
): Promise<TokenPage> {
  const { keys: accessors } = await api.list("auth/token/accessors", { query: { limit: PAGE_SIZE, after }, signal });
  const describe = (accessor: string) =>
    lookUp(accessor, signal).catch((error) => {
      if (hasStatus(error, 400) || hasStatus(error, 403)) return { accessor }; // it has expired, or lookups are denied
      throw error;
    });
  return {
    accessors,
    tokens: detailed ? await Promise.all(accessors.map(describe)) : accessors.map((accessor) => ({ accessor })),
  };
}

function Expiry({ time }: { time: string | null | undefined }) {
  return time === null ? <span class="muted">Never</span> : <Time value={time} />;
}

export function Tokens() {
  const detailed = !useSession()?.limitedUses;
  const pages = usePages<TokenPage>(
    (previous, signal) => loadPage(previous?.accessors.at(-1), detailed, signal),
    ({ accessors }) => accessors.length >= PAGE_SIZE,
    [],
  );
  const hasEntities = pages.data?.some(({ tokens }) => tokens.some(({ entity_id }) => entity_id)) ?? false;
  const entities = useDirectory("entity", hasEntities);
  const [selected, setSelected] = useState<string>();
  const [creating, setCreating] = useState(false);
  const actions = (
    <>
      <LinkButton to="/auth-methods/token" query={{ view: "roles" }}>
        Token roles
      </LinkButton>
      <AllowedUnder path="auth/token/create/">
        <Button variant="primary" icon={Plus} onClick={() => setCreating(true)}>
          Create token
        </Button>
      </AllowedUnder>
    </>
  );
  return (
    <Page
      title="Tokens"
      description="The service tokens of this namespace. Batch tokens are not stored, so they are not listed."
      actions={actions}
    >
      <Card flush>
        <OpenByName label="Find a token by its accessor" onOpen={setSelected} />
      </Card>
      <Card flush>
        <Async query={pages}>
          {(loaded) => (
            <Table
              label="Tokens"
              rows={loaded.flatMap(({ tokens }) => tokens)}
              rowKey={({ accessor }) => accessor}
              pageSize={500}
              empty={<Empty icon={Ticket} title="No tokens" />}
              columns={[
                {
                  header: "Name",
                  cell: ({ accessor, display_name, entity_id }) => (
                    <button type="button" class="link-button" onClick={() => setSelected(accessor)}>
                      <PersonName
                        person={entities.find(({ id }) => id === entity_id)}
                        identifier={display_name || accessor}
                      />
                    </button>
                  ),
                },
                {
                  header: "Policies",
                  secondary: true,
                  cell: ({ policies }) => policies && <PolicyLinks names={policies} />,
                },
                { header: "Created by", secondary: true, cell: ({ path }) => <code class="muted">{path}</code> },
                { header: "Expires", cell: ({ expire_time }) => <Expiry time={expire_time} /> },
              ]}
            />
          )}
        </Async>
        <LoadMore onLoad={pages.loadMore} />
      </Card>
      {selected && <TokenDialog accessor={selected} onChanged={pages.reload} onClose={() => setSelected(undefined)} />}
      {creating && (
        <Dialog wide title="Create token" onClose={() => setCreating(false)}>
          <CreateToken onDone={pages.reload} />
        </Dialog>
      )}
    </Page>
  );
}

const CREATE_FIELDS = ["display_name", "policies", "ttl", "explicit_max_ttl", "num_uses", "renewable"];

function CreateToken({ onDone }: { onDone: () => void }) {
  const rank = (name: string) => (CREATE_FIELDS.includes(name) ? CREATE_FIELDS.indexOf(name) : CREATE_FIELDS.length);
  return (
    <Async query={useEndpoints("auth/token")}>
      {(endpoints) => {
        const endpoint = endpoints.find(({ template }) => template === "create");
        if (!endpoint?.write) return null;
        const fields = endpoint.write.fields.toSorted((a, b) => rank(a.name) - rank(b.name));
        return (
          <OperationForm
            mount="auth/token"
            endpoint={endpoint}
            operation={{ ...endpoint.write, fields }}
            submitLabel="Create"
            onDone={onDone}
          />
        );
      }}
    </Async>
  );
}

function TokenDialog({
  accessor,
  onChanged,
  onClose,
}: {
  accessor: string;
  onChanged: () => void;
  onClose: () => void;
}) {
  const token = useQuery((signal) => lookUp(accessor, signal), [accessor]);
  const renew = async () => {
    announceSaved("Renewed the token", await save("auth/token/renew-accessor", { accessor }));
    token.reload();
    onChanged();
  };
  const revoke = async () => {
    await revokeAndAnnounce("auth/token/revoke-accessor", { accessor }, "Revoked the token");
    onChanged();
    onClose();
  };
  const investigate = () => {
    accessorToInvestigate.set(accessor);
    navigate(href("/audit/token"));
  };
  return (
    <Dialog wide title={token.data?.display_name || "Token"} onClose={onClose}>
      <Async query={token}>
        {(data) => (
          <>
            <Details
              items={[
                ["Accessor", <code key="accessor">{accessor}</code>],
                ["Policies", <PolicyLinks key="policies" names={data.policies} />],
                [
                  "Policies of its entity",
                  data.identity_policies ? <PolicyLinks key="identity" names={data.identity_policies} /> : undefined,
                ],
                ["Entity", data.entity_id && <EntityLink key="entity" id={data.entity_id} />],
                ["Created by", <code key="path">{data.path}</code>],
                ["Created", <Time key="issued" value={data.issue_time} />],
                ["Expires", <Expiry key="expires" time={data.expire_time} />],
                ["Uses left", data.num_uses || "Unlimited"],
                ["Parent token", data.orphan ? "None (orphan)" : "Yes"],
                ["Bound to", data.bound_cidrs?.join(", ")],
                [
                  "Metadata",
                  data.meta
                    ? Object.entries(data.meta).map(([key, value]) => <p key={key}>{`${key}: ${value}`}</p>)
                    : undefined,
                ],
              ]}
            />
            <div class="row">
              <Button onClick={investigate}>Investigate</Button>
              {data.renewable && (
                <Allowed path="auth/token/renew-accessor">
                  <Button icon={RefreshCw} onClick={renew}>
                    Renew
                  </Button>
                </Allowed>
              )}
              <Allowed path="auth/token/revoke-accessor">
                <ConfirmButton icon={Ban} action="Revoke" question="Revoke this token?" onConfirm={revoke}>
                  <p>Its child tokens and its leases are revoked too. This cannot be undone.</p>
                </ConfirmButton>
              </Allowed>
            </div>
          </>
        )}
      </Async>
    </Dialog>
  );
}
