import {
  Download,
  Folder,
  FolderInput,
  FolderOpen,
  GitCompareArrows,
  History,
  KeyRound,
  Plus,
  SearchX,
  Settings,
  Trash2,
  Upload,
} from "lucide";
import { useState } from "preact/hooks";
import { useGrantedUnder } from "../../api/access";
import { isDenied } from "../../api/client";
import { type QueryState, useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import { useSession } from "../../app/session";
import {
  Async,
  Badge,
  Button,
  Card,
  type Column,
  Empty,
  ErrorState,
  Icon,
  LinkButton,
  Loading,
  Page,
  SearchField,
  Table,
  Time,
} from "../../components";
import { formatCount } from "../../lib/format";
import { useStore } from "../../lib/store";
import { crumbsOf, titleOf } from "./crumbs";
import { useCanRemoveBelow } from "./granted";
import {
  apiPath,
  changes,
  fullPath,
  type Item,
  isFolder,
  type Listing,
  listFolder,
  readSummaries,
  type Summary,
  stateOf,
  urlOf,
} from "./kv";
import { MoveDialog } from "./Move";
import { OpenPath } from "./OpenPath";
import { ShortPathHint } from "./ShortPathHint";
import { type Match, summarize, useSearch } from "./search";
import { foldersFirst } from "./Tree";

const SEARCH_STEP = 200;

export function FolderPage({ folder }: { folder: Item }) {
  const text = useLocation().query.get("q") ?? "";
  const [moving, setMoving] = useState(false);
  const { mount, path } = folder;
  const listing = useQuery(() => listFolder(folder), [useStore(changes)]);
  const isKv = mount.type === "kv";
  const listable = isKv && !isDenied(listing.error);
  const isGranted = useGrantedUnder();
  const canRead = isGranted(apiPath(folder, "data"), [["read"]]);
  const canWrite = isGranted(apiPath(folder, "data"), [["create", "update"]]);
  const canDelete =
    isGranted(apiPath(folder, "data"), [["delete"]]) ||
    (mount.versioned && ["undelete", "destroy"].some((route) => isGranted(apiPath(folder, route), [["update"]])));
  const canMove = useCanRemoveBelow(folder);
  return (
    <Page
      title={titleOf(folder)}
      crumbs={crumbsOf(folder)}
      description={path ? undefined : mount.description}
      badges={!path && isKv && <Badge>KV v{mount.versioned ? 2 : 1}</Badge>}
      actions={
        <>
          {!path && mount.versioned && listable && (
            <LinkButton to={urlOf(folder)} query={{ view: "settings" }} icon={Settings} label="Mount settings" />
          )}
          {listable && (
            <>
              {canWrite && (
                <LinkButton
                  to="/restore"
                  query={{ path: fullPath(folder) }}
                  icon={History}
                  label="Restore to a point in time"
                />
              )}
              <LinkButton
                to={urlOf(folder)}
                query={{ view: "compare" }}
                icon={GitCompareArrows}
                label="Compare with another folder"
              />
              {canRead && (
                <Button
                  icon={FolderInput}
                  label={canMove ? "Move or copy" : "Copy to another path"}
                  onClick={() => setMoving(true)}
                />
              )}
              {canRead && (
                <LinkButton to={urlOf(folder)} query={{ view: "export" }} icon={Download} label="Export the folder" />
              )}
              {canRead && canWrite && (
                <LinkButton to={urlOf(folder)} query={{ view: "import" }} icon={Upload} label="Import secrets" />
              )}
              {canDelete && (
                <LinkButton
                  to={urlOf(folder)}
                  query={{ view: "delete" }}
                  icon={Trash2}
                  label={mount.versioned ? "Delete or undelete the folder" : "Delete the folder"}
                />
              )}
            </>
          )}
          {canWrite && (
            <LinkButton to={urlOf(folder)} query={{ view: "create" }} variant="primary" icon={Plus}>
              New secret
            </LinkButton>
          )}
        </>
      }
    >
      {listable && (
        <SearchField
          label={mount.versioned ? "Search names and metadata" : "Search names"}
          value={text}
          onChange={(q) => setQuery({ q })}
        />
      )}
      {(isDenied(listing.error) || listing.data?.keys.length === 0) && <ShortPathHint item={folder} />}
      <Card flush>
        {listable && text.trim() ? (
          <SearchResults key={text} folder={folder} text={text.trim()} />
        ) : (
          <Names folder={folder} query={listing} />
        )}
      </Card>
      {moving && <MoveDialog item={folder} copyOnly={!canMove} onClose={() => setMoving(false)} />}
    </Page>
  );
}

function ItemLink({ folder, name }: { folder: Item; name: string }) {
  return (
    <Link class="item-link" to={urlOf(folder) + name}>
      <Icon icon={isFolder(name) ? Folder : KeyRound} />
      {name}
    </Link>
  );
}

function StateBadge({ summary }: { summary: Summary | undefined }) {
  if (!summary) return null;
  const { current, deleted_time, rotation } = summary;
  const state = deleted_time ? "deleted" : current ? stateOf(current) : "empty";
  if (state !== "active") return <Badge tone="warning">{state}</Badge>;
  if (rotation?.problem) return <Badge tone="danger">rotation failed</Badge>;
  return rotation?.enabled ? <Badge tone="info">rotates</Badge> : null;
}

function Names({ folder, query }: { folder: Item; query: QueryState<Listing> }) {
  if (isDenied(query.error)) return <OpenPath title="You cannot list this folder" folder={folder} />;
  return <Async query={query}>{(first) => <NameTable key={first} folder={folder} first={first} />}</Async>;
}

function NameTable({ folder, first }: { folder: Item; first: Listing }) {
  const [{ keys, more }, setListing] = useState(first);
  const [shown, setShown] = useState<string[]>([]);
  const described = folder.mount.versioned && !useSession()?.limitedUses;
  // The names are usable without these details, so a failure to load them only leaves the columns empty.
  const summaries = useQuery(
    (signal) => readSummaries(folder, described ? shown.filter((name) => !isFolder(name)) : [], signal),
    [shown],
  ).data;
  const summaryOf = (name: string) => summaries?.find((summary) => summary.name === name);
  const columns: Column<string>[] = [
    {
      header: "Name",
      cell: (name) => (
        <span class="row">
          <ItemLink folder={folder} name={name} />
          <StateBadge summary={summaryOf(name)} />
        </span>
      ),
    },
    {
      header: "Description",
      secondary: true,
      cell: (name) => <span class="muted clamp">{summaryOf(name)?.description}</span>,
    },
    {
      header: "Saved",
      secondary: true,
      cell: (name) => {
        const current = summaryOf(name)?.current;
        return (
          current && (
            <span class="muted">
              <Time value={current.created_time} />
            </span>
          )
        );
      },
    },
  ];
  const loadMore = async () => {
    const next = await listFolder(folder, keys.at(-1));
    setListing({ keys: keys.concat(next.keys), more: next.more });
  };
  return (
    <div class="names">
      <Table
        label="Secrets and folders"
        rows={foldersFirst(keys)}
        rowKey={(name) => name}
        columns={described ? columns : columns.slice(0, 1)}
        onShow={setShown}
        empty={
          <Empty icon={FolderOpen} title="No secrets here yet">
            Create a secret to get started. A slash in its name creates a folder.
          </Empty>
        }
      />
      {more && (
        <div class="pager row spread">
          <span class="muted">This folder may have more entries. Search covers all of them.</span>
          <Button small onClick={loadMore}>
            Load more
          </Button>
        </div>
      )}
    </div>
  );
}

function SearchResults({ folder, text }: { folder: Item; text: string }) {
  const [limit, setLimit] = useState(SEARCH_STEP);
  const { matches, failures, running, more } = useSearch([folder], text, limit, "folder");
  const [shown, setShown] = useState<Match[]>([]);
  const described = folder.mount.versioned && !useSession()?.limitedUses;
  const summaries = useQuery(
    (signal) => summarize(folder.mount, described ? shown : [], signal),
    [shown.map(({ path }) => path).join("\n")],
  ).data;
  if (failures[0]) return <ErrorState error={failures[0].error} />;
  if (!matches.length) {
    return running ? (
      <Loading label="Searching" />
    ) : (
      <Empty icon={SearchX} title="No secret matches">
        Search covers the folders below {fullPath(folder)} that you may list. It does not look at values.
      </Empty>
    );
  }
  const prefixLength = fullPath(folder).length;
  return (
    <>
      <Table
        label="Search results"
        rows={matches}
        rowKey={(match) => match.path}
        onShow={setShown}
        columns={[
          {
            header: "Name",
            cell: ({ path }) => (
              <span class="row">
                <ItemLink folder={folder} name={path.slice(prefixLength)} />
                <StateBadge summary={summaries?.get(path)} />
              </span>
            ),
          },
          { header: "Custom metadata", secondary: true, cell: (match) => <Tags tags={match.custom_metadata ?? {}} /> },
        ]}
      />
      <div class="pager row spread">
        <span class="muted" role="status">
          {formatCount(matches.length, "match", "matches")}
          {running ? ", still searching…" : more && " so far"}
        </span>
        {more && (
          <Button small onClick={() => setLimit(matches.length * 2)}>
            Find more
          </Button>
        )}
      </div>
    </>
  );
}

export function Tags({ tags }: { tags: Record<string, string> }) {
  return (
    <span class="row tags">
      {Object.entries(tags).map(([key, value]) => (
        <Badge key={key}>
          {key}={value}
        </Badge>
      ))}
    </span>
  );
}
