import { Folder, FolderInput, FolderOpen, History, KeyRound, Plus, SearchX, Settings } from "lucide";
import { useState } from "preact/hooks";
import { isDenied } from "../../api/client";
import { useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import {
  Async,
  Badge,
  Button,
  Card,
  Empty,
  ErrorState,
  Icon,
  LinkButton,
  Loading,
  Page,
  SearchField,
  Table,
} from "../../components";
import { formatCount } from "../../lib/format";
import { useStore } from "../../lib/store";
import { crumbsOf, titleOf } from "./crumbs";
import { changes, fullPath, type Item, isFolder, type Listing, listFolder, urlOf } from "./kv";
import { MoveDialog } from "./Move";
import { OpenPath } from "./OpenPath";
import { useSearch } from "./search";
import { foldersFirst } from "./Tree";

const SEARCH_STEP = 200;

export function FolderPage({ folder }: { folder: Item }) {
  const text = useLocation().query.get("q") ?? "";
  const [moving, setMoving] = useState(false);
  const { mount, path } = folder;
  const isKv = mount.type === "kv";
  return (
    <Page
      title={titleOf(folder)}
      crumbs={crumbsOf(folder)}
      description={path ? undefined : mount.description}
      badges={!path && isKv && <Badge>KV v{mount.versioned ? 2 : 1}</Badge>}
      actions={
        <>
          {!path && mount.versioned && (
            <LinkButton to={urlOf(folder)} query={{ view: "settings" }} icon={Settings} label="Mount settings" />
          )}
          {isKv && (
            <>
              <LinkButton
                to="/restore"
                query={{ path: fullPath(folder) }}
                icon={History}
                label="Restore to a point in time"
              />
              <Button icon={FolderInput} label="Move or copy" onClick={() => setMoving(true)} />
            </>
          )}
          <LinkButton to={urlOf(folder)} query={{ view: "create" }} variant="primary" icon={Plus}>
            New secret
          </LinkButton>
        </>
      }
    >
      {isKv && (
        <SearchField
          label={mount.versioned ? "Search names and metadata" : "Search names"}
          value={text}
          onChange={(q) => setQuery({ q })}
        />
      )}
      <Card flush>
        {isKv && text.trim() ? (
          <SearchResults key={text} folder={folder} text={text.trim()} />
        ) : (
          <Names folder={folder} />
        )}
      </Card>
      {moving && <MoveDialog item={folder} onClose={() => setMoving(false)} />}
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

function Names({ folder }: { folder: Item }) {
  const changeCount = useStore(changes);
  const query = useQuery(() => listFolder(folder), [changeCount]);
  if (isDenied(query.error)) return <OpenPath title="You cannot list this folder" folder={folder} />;
  return <Async query={query}>{(first) => <NameTable key={changeCount} folder={folder} first={first} />}</Async>;
}

function NameTable({ folder, first }: { folder: Item; first: Listing }) {
  const [{ keys, more }, setListing] = useState(first);
  const loadMore = async () => {
    const next = await listFolder(folder, keys.at(-1));
    setListing({ keys: keys.concat(next.keys), more: next.more });
  };
  return (
    <>
      <Table
        label="Secrets and folders"
        rows={foldersFirst(keys)}
        rowKey={(name) => name}
        columns={[{ header: "Name", cell: (name) => <ItemLink folder={folder} name={name} /> }]}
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
    </>
  );
}

function SearchResults({ folder, text }: { folder: Item; text: string }) {
  const [limit, setLimit] = useState(SEARCH_STEP);
  const { matches, failures, running, more } = useSearch([folder], text, limit);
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
        columns={[
          { header: "Name", cell: (match) => <ItemLink folder={folder} name={match.path.slice(prefixLength)} /> },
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
