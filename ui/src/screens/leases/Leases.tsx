/** Browses leases by prefix. The query parameter `prefix` selects a folder, and `id` a lease. */
import { Ban, Folder, RefreshCw, Timer } from "lucide";
import { useState } from "preact/hooks";
import { api, isDenied } from "../../api/client";
import { usePages } from "../../api/paging";
import { useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import { useSession } from "../../app/session";
import {
  Allowed,
  AllowedUnder,
  Async,
  Badge,
  Button,
  Card,
  ConfirmButton,
  Details,
  Dialog,
  Empty,
  Icon,
  LoadMore,
  OpenByName,
  Page,
  SearchField,
  Table,
  Time,
} from "../../components";
import { matchesFilter } from "../../lib/text";
import { announceSaved, save } from "../generated/ObjectForm";
import { revokeAndAnnounce } from "../tokens/revocation";

interface Lease {
  issue_time: string;
  expire_time: string;
  last_renewal: string | null;
  renewable: boolean;
  state: string;
  tries: number;
  problem: string;
}

const PAGE_SIZE = 1000;

export function Leases() {
  const { query } = useLocation();
  const [prefix, id] = [query.get("prefix") ?? "", query.get("id")];
  const [filter, setFilter] = useState("");
  const pages = usePages<string[]>(
    async (previous, signal) =>
      (await api.list(`sys/leases/lookup/${prefix}`, { query: { limit: PAGE_SIZE, after: previous?.at(-1) }, signal }))
        .keys,
    (page) => page.length >= PAGE_SIZE,
    [prefix],
  );
  const folders = prefix.split("/").filter(Boolean);
  const crumbs = folders.map((_, depth) => ({
    label: folders[depth - 1] ?? "Leases",
    to: "/leases",
    query: {
      prefix: folders
        .slice(0, depth)
        .map((name) => `${name}/`)
        .join(""),
    },
  }));
  const revocationPath = `sys/leases/revoke-prefix/${prefix.replace(/\/$/, "")}`;
  const revokeAll = async () => {
    await revokeAndAnnounce(revocationPath, {}, `Revoked the leases under ${prefix}`);
    pages.reload();
  };
  const actions = prefix && !!pages.data?.[0]?.length && (
    <AllowedUnder path={`sys/leases/revoke-prefix/${prefix}`} needs={[["update"], ["sudo"]]}>
      <ConfirmButton
        icon={Ban}
        action="Revoke all"
        question={`Revoke every lease under ${prefix}?`}
        typed={prefix}
        onConfirm={revokeAll}
      >
        <p>
          Their credentials stop working, and applications that use them lose access. This includes leases that the
          filter hides.
        </p>
      </ConfirmButton>
    </AllowedUnder>
  );
  return (
    <Page
      title={folders.at(-1) ?? "Leases"}
      crumbs={crumbs}
      description="Each dynamic secret has a lease, and is revoked when the lease ends."
      actions={actions}
    >
      {!prefix && <Irrevocable />}
      <SearchField label="Filter leases" value={filter} onChange={setFilter} />
      <Card flush>
        <Async query={pages}>
          {(loaded) => (
            <Table
              key={prefix + filter}
              label="Leases"
              rows={loaded.flat().filter((name) => matchesFilter(filter, name))}
              rowKey={(name) => name}
              empty={<Empty icon={Timer} title={filter ? "No lease matches" : "No active leases"} />}
              columns={[
                {
                  header: "Name",
                  cell: (name) => (
                    <Link
                      class="wrap"
                      to="/leases"
                      query={name.endsWith("/") ? { prefix: prefix + name } : { prefix, id: prefix + name }}
                    >
                      <Icon icon={name.endsWith("/") ? Folder : Timer} /> {name}
                    </Link>
                  ),
                },
              ]}
            />
          )}
        </Async>
        <LoadMore onLoad={pages.loadMore} />
        {isDenied(pages.error) && (
          <OpenByName label="Open a lease by its ID" onOpen={(name) => setQuery({ id: name })} />
        )}
      </Card>
      {id && <LeaseDialog id={id} onRevoked={pages.reload} />}
    </Page>
  );
}

/** The leases that their engines failed to revoke. It shows nothing to a token that may not read them. */
function Irrevocable() {
  const limited = useSession()?.limitedUses;
  const { data } = useQuery(
    async (signal) =>
      limited
        ? undefined
        : api.read<{ leases: { lease_id: string; error: string }[] }>("sys/leases", {
            query: { type: "irrevocable", limit: PAGE_SIZE },
            signal,
          }),
    [],
  );
  if (!data?.leases.length) return null;
  return (
    <Card flush title="Leases that could not be revoked" description="Their credentials may still work.">
      <Table
        label="Irrevocable leases"
        rows={data.leases}
        pageSize={10}
        rowKey={({ lease_id }) => lease_id}
        columns={[
          {
            header: "Lease",
            cell: ({ lease_id }) => (
              <Link class="wrap" to="/leases" query={{ id: lease_id }}>
                {lease_id}
              </Link>
            ),
          },
          { header: "Error", cell: ({ error }) => error },
        ]}
      />
    </Card>
  );
}

function LeaseDialog({ id, onRevoked }: { id: string; onRevoked: () => void }) {
  const body = { lease_id: id };
  const lease = useQuery((signal) => api.write<Lease>("sys/leases/lookup", body, { signal }), [id]);
  const close = () => setQuery({ id: "" });
  const renew = async () => {
    announceSaved("Renewed the lease", await save("sys/leases/renew", body));
    lease.reload();
  };
  const revoke = async () => {
    await revokeAndAnnounce("sys/leases/revoke", body, "Revoked the lease");
    close();
    onRevoked();
  };
  return (
    <Dialog wide title="Lease" onClose={close}>
      <Async query={lease}>
        {(data) => (
          <>
            <Details
              items={[
                ["ID", <code key="id">{id}</code>],
                [
                  "State",
                  data.state === "held" ? (
                    <Badge key="state" tone="success">
                      active
                    </Badge>
                  ) : (
                    <Badge key="state" tone="warning">
                      {data.state}
                    </Badge>
                  ),
                ],
                ["Issued", <Time key="issued" value={data.issue_time} />],
                ["Last renewed", data.last_renewal && <Time value={data.last_renewal} />],
                ["Expires", <Time key="expires" value={data.expire_time} />],
                ["Last error", data.problem ? `${data.problem} (attempt ${data.tries})` : undefined],
              ]}
            />
            <div class="row">
              {data.renewable && (
                <Allowed path="sys/leases/renew">
                  <Button icon={RefreshCw} onClick={renew}>
                    Renew
                  </Button>
                </Allowed>
              )}
              <Allowed path="sys/leases/revoke">
                <ConfirmButton icon={Ban} action="Revoke" question="Revoke this lease?" onConfirm={revoke}>
                  <p>Its credentials stop working at once.</p>
                </ConfirmButton>
              </Allowed>
            </div>
          </>
        )}
      </Async>
    </Dialog>
  );
}
