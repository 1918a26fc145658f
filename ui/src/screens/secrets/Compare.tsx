import { useState } from "preact/hooks";
import { useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import {
  Alert,
  Async,
  Badge,
  Card,
  Checkbox,
  type Column,
  Empty,
  Form,
  Page,
  Table,
  TextField,
} from "../../components";
import { formatCount } from "../../lib/format";
import { compareFolders, type Mismatch } from "./comparison";
import { crumbsOf, titleOf } from "./crumbs";
import { findMount, fullPath, type Item, storesSecrets, urlOf } from "./kv";
import { ShortPathHint } from "./ShortPathHint";

const PATHS_SHOWN_MAX = 10;

interface Choice {
  path: string;
  values: boolean;
}

/** Compares a folder with another. The address holds the other folder, but only a click reads values. */
export function ComparePage({ folder }: { folder: Item }) {
  const linked = useLocation().query.get("other") ?? "";
  const [path, setPath] = useState(linked);
  const [values, setValues] = useState(false);
  const [choice, setChoice] = useState<Choice | undefined>(linked ? { path, values } : undefined);
  const submit = () => {
    setQuery({ other: path.trim() });
    setChoice({ path, values });
  };
  return (
    <Page title={`Compare ${titleOf(folder)}`} crumbs={crumbsOf(folder, true)}>
      <Card>
        <Form submitLabel="Compare" onSubmit={submit}>
          <TextField
            label="Other folder"
            hint={`Include the mount, as in ${fullPath(folder)}`}
            value={path}
            onChange={setPath}
            mono
            required
            autoFocus
          />
          <Checkbox
            label="Compare values too"
            hint="Reads every secret in both folders, which the audit log records. No value is shown."
            value={values}
            onChange={setValues}
          />
        </Form>
      </Card>
      {choice && <Results folder={folder} choice={choice} />}
    </Page>
  );
}

async function findFolder(typed: string, signal: AbortSignal): Promise<Item> {
  const path = `${typed.trim().replace(/^\/+|\/+$/g, "")}/`;
  const mount = await findMount(path, signal);
  if (storesSecrets(mount) && path.startsWith(mount.path)) return { mount, path: path.slice(mount.path.length) };
  throw new Error(`${mount.path} is not a key-value engine of this namespace.`);
}

function sideColumn(folder: Item, missing: Mismatch["kind"]): Column<Mismatch> {
  return {
    header: fullPath(folder),
    cell: ({ name, kind, mayBeHidden }) =>
      kind === missing ? (
        <Badge tone={mayBeHidden ? "warning" : "danger"}>{mayBeHidden ? "missing or hidden" : "missing"}</Badge>
      ) : (
        <Link to={urlOf(folder) + name}>{kind === "changed" ? "differs" : "present"}</Link>
      ),
  };
}

function Results({ folder, choice }: { folder: Item; choice: Choice }) {
  const query = useQuery(
    async (signal) => {
      const other = await findFolder(choice.path, signal);
      if (fullPath(other) === fullPath(folder)) throw new Error("This is the same folder. Enter another one.");
      return { other, ...(await compareFolders([folder, other], choice.values, signal)) };
    },
    [choice],
  );
  const compared = choice.values ? "keys and values" : "keys";
  return (
    <Async query={query}>
      {({ other, mismatches, matching, denied, unreadable, empty }) => (
        <div class="stack comparison">
          {empty.length > 0 && (
            <Alert tone="warning">No secrets are listed below {empty.map(fullPath).join(" or ")}.</Alert>
          )}
          {empty.includes(other) && <ShortPathHint item={other} />}
          {unreadable.length > 0 && (
            <Alert tone="warning" title={`${formatCount(unreadable.length, "secret")} could not be read`}>
              {unreadable.slice(0, PATHS_SHOWN_MAX).join("\n")}
            </Alert>
          )}
          {denied.length > 0 && (
            <Alert tone="warning" title={`${formatCount(denied.length, "path")} could not be compared`}>
              Access was denied to {denied.slice(0, PATHS_SHOWN_MAX).join(", ")}
              {denied.length > PATHS_SHOWN_MAX && " and others"}. A folder needs list, and a secret needs read
              {choice.values ? " without MFA or approval." : " on its subkeys/ path, unless you compare values too."}
            </Alert>
          )}
          <Card
            flush
            title={`${formatCount(mismatches.length, "difference")}; ${formatCount(matching, "secret")} with the same ${compared}`}
          >
            <Table
              label="Differences"
              rows={mismatches}
              rowKey={({ name, keys }) => JSON.stringify([name, keys])}
              empty={<Empty title={matching ? "The compared secrets match" : "No secrets were compared"} />}
              columns={[
                {
                  header: "Secret and key",
                  cell: ({ name, keys }) => (
                    <span class="row">
                      {name}{" "}
                      {keys === undefined ? <span class="muted">all keys</span> : <code>{keys.join(" › ")}</code>}
                    </span>
                  ),
                },
                sideColumn(folder, "added"),
                sideColumn(other, "removed"),
              ]}
            />
          </Card>
        </div>
      )}
    </Async>
  );
}
