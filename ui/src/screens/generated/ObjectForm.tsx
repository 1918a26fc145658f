/** The form that creates or edits a stored object, such as a role. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type Envelope, type Options, request } from "../../api/client";
import { ifAbsent, useShown } from "../../api/shown";
import { useUnsavedWarning } from "../../app/router";
import { Async, Checkbox, Empty, Form, toast } from "../../components";
import type { JsonObject } from "../../lib/json";
import { Fields } from "./Fields";
import { forCreation, type Operation, selectFields, useEndpoints } from "./model";
import { changedValues, type Edits, flattenStored, resentValues } from "./values";

export type Saved = Envelope<JsonObject | null>;

/** Return the fields of a read that a form shows and changes. Others, such as a remaining TTL, change by themselves. */
export const settingsOf = (write?: Operation): string[] => [
  ...(write?.fields ?? []).map(({ name }) => name),
  "connection_details",
];

/** Send a write and return the whole response, which has the warnings that `api.write` drops. */
export const save = (path: string, body: JsonObject, options?: Options) =>
  request<Saved>("POST", path, { ...options, body });

export function announceSaved(message: string, { warnings }: Saved): void {
  if (warnings?.length) toast(`${message}, with warnings: ${warnings.join("; ")}`, "danger");
  else toast(message);
}

interface ObjectFormProps {
  path: string;
  operation: Operation;
  /** The object to edit, from `observe`. Without it, the form creates an object. */
  stored?: JsonObject;
  /** Runs before the write, and may throw. */
  check?: () => void;
  submitLabel?: string;
  /** The names of the fields to show before "More options". */
  first?: string[];
  onSaved: (response: Saved) => void;
  onCancel?: () => void;
  /** Controls above the generated ones. */
  children?: ComponentChildren;
}

export function ObjectForm({ path, operation, check, submitLabel, onSaved, onCancel, ...props }: ObjectFormProps) {
  const [shown, ifStillShown] = useShown(props.stored);
  const stored = shown && flattenStored(shown);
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
    check?.();
    const resent = partial
      ? operation.resets
      : fields.filter(({ schema }) => !schema.writeOnly).map(({ name }) => name);
    const write = (options?: Options) => save(path, { ...resentValues(resent, stored ?? {}), ...changed }, options);
    const response = await (stored ? ifStillShown(write) : operation.idField ? write() : ifAbsent(path, write));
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
