import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { ifUnchanged, Outdated } from "../../api/shown";
import { href, navigate, useUnsavedWarning } from "../../app/router";
import { Alert, Button, Card, ConfirmDialog, Form, TextField, toast } from "../../components";
import { titleOf } from "./crumbs";
import { dataOf, findConflicts, isEqual, merge, rowsOf } from "./draft";
import {
  announceChange,
  apiPath,
  changeShown,
  describeItem,
  fullPath,
  type Item,
  type Metadata,
  parentOf,
  readMetadata,
  urlOf,
} from "./kv";
import { changedFields, RetentionFields } from "./Retention";
import { Rows } from "./Rows";
import type { Can } from "./Secret";

export function SecretSettings({ secret, metadata, can }: { secret: Item; metadata: Metadata; can: Can }) {
  const { description, max_versions, delete_version_after, cas_required, tags } = metadata;
  const stored = { description, max_versions, delete_version_after, cas_required };
  const [settings, setSettings] = useState(stored);
  const [initialRows] = useState(() => rowsOf(tags));
  const [rows, setRows] = useState(initialRows);
  const [removing, setRemoving] = useState(false);
  const path = apiPath(secret, "metadata");
  const writable = can("metadata", "update");

  const unsaved = !isEqual(settings, stored) || rows !== initialRows;
  useUnsavedWarning(unsaved);

  const save = async () => {
    const custom = dataOf(rows);
    const changed = changedFields(stored, settings);
    // A new version is no conflict, and neither is a change to a setting that this form leaves alone.
    const current = await readMetadata(secret);
    const isOverwritten = (name: string) =>
      !isEqual(current[name as keyof typeof stored], stored[name as keyof typeof stored]);
    if (
      current.id !== metadata.id ||
      Object.keys(changed).some(isOverwritten) ||
      findConflicts(tags, custom, current.tags).length
    ) {
      throw new Outdated("changed", fullPath(secret));
    }
    // The API replaces all custom metadata, so apply the edits to the current entries.
    const custom_metadata = isEqual(custom, tags) ? undefined : merge(tags, custom, current.tags, []);
    await ifUnchanged(current, (options) => api.write(path, { ...changed, custom_metadata }, options));
    toast("Saved the settings");
    announceChange();
  };
  const remove = async () => {
    await changeShown(secret, metadata, (options) => api.delete(path, options));
    toast(`Removed ${fullPath(secret)}`);
    navigate(href(parentOf(urlOf(secret))));
    announceChange();
  };
  return (
    <>
      <Card title="Metadata">
        {!writable && <Alert tone="neutral">Your policies do not grant update on {path}.</Alert>}
        <Form onSubmit={save} submitLabel="Save settings" disabled={!writable}>
          <TextField
            label="Description"
            value={settings.description}
            onChange={(text) => setSettings({ ...settings, description: text })}
          />
          <RetentionFields value={settings} onChange={setSettings} zeroMeans="the mount's setting" />
          <div>
            <h3>Custom metadata</h3>
            <p class="field-hint">Searchable, and visible without access to the values. Do not put secrets here.</p>
          </div>
          <Rows plain rows={rows} onChange={setRows} />
        </Form>
      </Card>
      {can("metadata", "delete") && (
        <Card>
          <div class="row spread">
            <div>
              <h2>Remove this secret</h2>
              <p class="muted">Removes all versions and the metadata.</p>
            </div>
            <Button variant="danger" onClick={() => setRemoving(true)}>
              Remove secret
            </Button>
          </div>
        </Card>
      )}
      {removing && (
        <ConfirmDialog
          title={`Remove ${titleOf(secret)}?`}
          confirmLabel="Remove"
          danger
          typed={titleOf(secret)}
          onConfirm={remove}
          onClose={() => setRemoving(false)}
        >
          <p>
            All versions of <strong>{describeItem(secret)}</strong> are removed. This is permanent, unless the mount has
            a recovery window.
          </p>
        </ConfirmDialog>
      )}
    </>
  );
}
