/** The pages that export, import, delete, undelete and destroy a folder with everything below it. */
import { useState } from "preact/hooks";
import { Alert, Card, Checkbox, FileField, Form, Page, Select, Tabs, TextField, toast } from "../../../components";
import { download } from "../../../lib/download";
import { crumbsOf, titleOf } from "../crumbs";
import { decodeFile, FORMATS, formatOfName } from "../files";
import { type FolderFormat, parseFolder } from "../files/folder";
import { fullPath, type Item, urlOf } from "../kv";
import { ShortPathHint } from "../ShortPathHint";
import { planDelete, planDestroy, planUndelete } from "./deleting";
import { exportFolder } from "./exporting";
import { planImport } from "./importing";
import type { Job, Outcome } from "./job";
import { Outcomes, PlanForm, useJob } from "./Outcomes";

const FILE_MIB_MAX = 32;
const HOUR_MS = 3_600_000;

export function ExportFolder({ folder }: { folder: Item }) {
  const [format, setFormat] = useState<FolderFormat>("json");
  const [outcomes, setOutcomes] = useState<Outcome[]>();
  const { run, progress } = useJob();
  const save = async () => {
    setOutcomes(undefined);
    const result = await run((job) => exportFolder(job, folder, format));
    setOutcomes(result.outcomes);
    if (!result.file) throw new Error("No file was saved, because the folder has no secret that you can read.");
    const incomplete = result.outcomes.some(({ failed }) => failed);
    const name = `${titleOf(folder).slice(0, -1).replaceAll("/", "-")}${incomplete ? "-incomplete" : ""}.${format}`;
    download(name, result.file);
    toast(`Exported ${name}`, incomplete ? "danger" : undefined);
  };
  return (
    <Page title={`Export ${titleOf(folder)}`} crumbs={crumbsOf(folder, true)}>
      <Card>
        <Form submitLabel="Download" onSubmit={save}>
          <p>
            Saves the current values of all secrets below <code>{fullPath(folder)}</code> in one file. The audit log
            records each read.
          </p>
          <div class="narrow-field">
            <Select
              label="Format"
              value={format}
              options={FORMATS.flatMap(({ value, label }) => (value === "env" ? [] : { value, label }))}
              onChange={setFormat}
            />
          </div>
          <Alert tone="warning">
            The file is not encrypted, and a browser cannot restrict who may read it. On a shared computer, use{" "}
            <code>holdfast kv export</code>.
          </Alert>
          {progress}
        </Form>
      </Card>
      {outcomes && <Outcomes title="Export" outcomes={outcomes} />}
    </Page>
  );
}

export function ImportFolder({ folder }: { folder: Item }) {
  const [file, setFile] = useState<File>();
  const [overwrite, setOverwrite] = useState(false);
  const plan = async (job: Job) => {
    if (!file) throw new Error("Choose a file first.");
    if (file.size > FILE_MIB_MAX * 2 ** 20) {
      throw new Error(`The file is larger than ${FILE_MIB_MAX} MiB. Import it with holdfast kv import.`);
    }
    const text = decodeFile(new Uint8Array(await file.arrayBuffer()));
    return planImport(job, folder, parseFolder(text, formatOfName(file.name) === "json" ? "json" : "yaml"), overwrite);
  };
  return (
    <Page title={`Import into ${titleOf(folder)}`} crumbs={crumbsOf(folder, true)}>
      <ShortPathHint item={folder} />
      <PlanForm folder={folder} inputs={[file, overwrite]} plan={plan} verb="Import" danger={overwrite}>
        <p>
          Each secret in the file replaces the one with its path below <code>{fullPath(folder)}</code>. Other secrets
          stay. The preview reads the stored values, and writes nothing.
        </p>
        <FileField
          label="JSON or YAML file"
          hint={
            <>
              An export of a folder, such as <code>{'{"shop/db": {"password": "x"}}'}</code>.
            </>
          }
          onChange={setFile}
        />
        {!folder.mount.versioned && (
          <Checkbox
            label="Overwrite secrets that have other values"
            hint="This engine keeps no history, so their old values are lost."
            value={overwrite}
            onChange={setOverwrite}
          />
        )}
      </PlanForm>
    </Page>
  );
}

const REMOVALS = { delete: "Delete", undelete: "Undelete", destroy: "Destroy" };
export type Removal = keyof typeof REMOVALS;

/** Format a time for a datetime-local input. */
const localTime = (time: Date) => new Date(+time - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

export function DeleteFolder({ folder, view }: { folder: Item; view: Removal }) {
  const [since, setSince] = useState(() => localTime(new Date(Date.now() - HOUR_MS)));
  const { versioned } = folder.mount;
  const action = versioned ? view : "delete";
  const verb = REMOVALS[action];
  const path = fullPath(folder);
  const tabs = Object.entries(REMOVALS).map(([name, label]) => ({ label, to: urlOf(folder), query: { view: name } }));
  const form = { folder, verb, inputs: [since] };
  return (
    <Page title={`${verb} ${titleOf(folder)}`} crumbs={crumbsOf(folder, true)}>
      {versioned && <Tabs tabs={tabs} current={verb} />}
      {action === "delete" && (
        <PlanForm {...form} plan={(job) => planDelete(job, folder)} danger typed={versioned ? undefined : path}>
          {versioned ? (
            <p>
              Deletes the current version of every secret below <code>{path}</code>. Applications can no longer read
              them. You can undelete them later.
            </p>
          ) : (
            <Alert tone="warning">
              This engine keeps no history, so every secret below <code>{path}</code> is removed permanently.
            </Alert>
          )}
        </PlanForm>
      )}
      {action === "undelete" && (
        <PlanForm {...form} plan={(job) => planUndelete(job, folder, new Date(since))}>
          <p>
            Brings back the current version of each secret below <code>{path}</code> that was deleted since this time.
          </p>
          <div class="time-field">
            <TextField
              label="Deleted since"
              type="datetime-local"
              hint="In your time zone."
              value={since}
              onChange={setSince}
              required
            />
          </div>
        </PlanForm>
      )}
      {action === "destroy" && (
        <PlanForm {...form} plan={(job) => planDestroy(job, folder)} danger typed={path}>
          <Alert tone="warning">
            Permanently removes the data of all versions of every secret below <code>{path}</code>. This cannot be
            undone. The names and metadata stay.
          </Alert>
        </PlanForm>
      )}
    </Page>
  );
}
