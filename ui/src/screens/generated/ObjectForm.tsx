/** The form that creates or edits a stored object, such as a role. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { api, type Envelope, isDenied, isNotFound, request } from "../../api/client";
import { useUnsavedWarning } from "../../app/router";
import { Async, Checkbox, Empty, Form, toast } from "../../components";
import type { JsonObject } from "../../lib/json";
import { Fields } from "./Fields";
import { forCreation, type Operation, selectFields, useEndpoints } from "./model";
import { changedValues, type Edits, flattenStored, resentValues } from "./values";

export type Saved = Envelope<JsonObject | null>;

/** Read an object. Returns null if it does not exist. */
export async function readStored(path: string, signal?: AbortSignal): Promise<JsonObject | null> {
  try {
    const data = await api.read<JsonObject | null>(path, { signal });
    return data ? flattenStored(data) : null; // like Vault, some paths return no data instead of status 404
  } catch (error) {
    if (isNotFound(error)) return null;
    throw error;
  }
}

/** Throw if an object exists, because the API uses one request to create and to overwrite. */
export async function requireAbsent(path: string): Promise<void> {
  const existing = await readStored(path).catch((error) => {
    if (isDenied(error)) return null; // a policy may allow the write alone
    throw error;
  });
  if (existing) throw new Error(`${path} already exists. Choose another name, or open it to edit it.`);
}

/** Send a write and return the whole response, which has the warnings that `api.write` drops. */
export const save = (path: string, body: JsonObject) => request<Saved>("POST", path, { body });

export function announceSaved(message: string, { warnings }: Saved): void {
  if (warnings?.length) toast(`${message}, with warnings: ${warnings.join("; ")}`, "danger");
  else toast(message);
}

interface ObjectFormProps {
  path: string;
  operation: Operation;
  /** The object to edit. Without it, the form creates an object. */
  stored?: JsonObject;
  /** Runs before the write, and may throw. */
  check?: () => Promise<void>;
  submitLabel?: string;
  /** The names of the fields to show before "More options". */
  first?: string[];
  onSaved: (response: Saved) => void;
  onCancel?: () => void;
  /** Controls above the generated ones. */
  children?: ComponentChildren;
}

export function ObjectForm({ path, operation, check, submitLabel, onSaved, onCancel, ...props }: ObjectFormProps) {
  const [stored] = useState(props.stored);
  const [edits, setEdits] = useState<Edits>({});
  const [clearing, setClearing] = useState(false);
  useUnsavedWarning(Object.keys(edits).length > 0);
  const { partial } = operation;
  const fields = stored ? operation.fields : operation.fields.map(forCreation);
  const replaces = !!stored && !partial;
  const unsentSecrets = fields.filter(({ name, schema, required }) => schema.writeOnly && !required && !edits[name]);

  const submit = async () => {
    const changed = changedValues(fields, edits, stored);
    if (stored && Object.keys(changed).length === 0) throw new Error("There are no changes to save.");
    await check?.();
    let unchanged: JsonObject = {};
    const resent = partial
      ? operation.resets
      : fields.filter(({ schema }) => !schema.writeOnly).map(({ name }) => name);
    if (stored && (replaces || resent.length > 0)) {
      // Read the object again, so that this write also keeps what somebody else changed during the edit.
      const current = await readStored(path);
      if (!current) throw new Error(`${path} was deleted while you were editing it.`);
      unchanged = resentValues(resent, current);
    }
    const response = await save(path, { ...unchanged, ...changed });
    setEdits({});
    announceSaved(`Saved ${path}`, response);
    onSaved(response);
  };

  return (
    <Form onSubmit={submit} submitLabel={submitLabel ?? (stored ? "Save" : "Create")} onCancel={onCancel}>
      {props.children}
      <Fields
        fields={fields}
        stored={stored}
        edits={edits}
        onChange={setEdits}
        keepsOmitted={stored && partial}
        first={props.first}
      />
      {replaces && unsentSecrets.length > 0 && (
        <Checkbox
          required
          label={`Save without: ${unsentSecrets.map(({ label }) => label).join(", ")}`}
          hint="Saving replaces the whole object, and the server never returns sensitive values. A value that you do not enter again is cleared."
          value={clearing}
          onChange={setClearing}
        />
      )}
    </Form>
  );
}

type GeneratedFormProps = Omit<ObjectFormProps, "operation"> & {
  mount: string;
  template: string;
  /** The fields to show, in this order. The default is all. */
  only?: string[];
  /** Set if omitted parameters are known to keep their values, although the OpenAPI document cannot say so. */
  partial?: boolean;
};

/** An ObjectForm for a known path of a mount. */
export function GeneratedForm({ mount, template, only, partial, ...form }: GeneratedFormProps) {
  return (
    <Async query={useEndpoints(mount)}>
      {(endpoints) => {
        const write = endpoints.find((endpoint) => endpoint.template === template)?.write;
        if (!write) return <Empty title="The server does not support this operation" />;
        const fields = only ? selectFields(write, only) : write.fields;
        return <ObjectForm {...form} operation={{ ...write, fields, partial: partial || write.partial }} />;
      }}
    </Async>
  );
}
