/** The form that sends one request. Nothing is sent before the user submits it. */
import { useState } from "preact/hooks";
import { api, FileBody, type Options, request } from "../../api/client";
import { ifUnchanged } from "../../api/shown";
import { useUnsavedWarning } from "../../app/router";
import { Button, CodeBlock, ConfirmDialog, Form } from "../../components";
import { download } from "../../lib/download";
import { displayJson, isJsonObject, type Json, type JsonObject } from "../../lib/json";
import { newKeys } from "../entry/Initialize";
import { Control, Fields } from "./Fields";
import { checkNames, type Endpoint, type Field, fillPath, type Operation } from "./model";
import type { Saved } from "./ObjectForm";
import { hasSecret, Result } from "./Response";
import { changedValues, type Edits } from "./values";

export const METHODS = { read: "GET", list: "LIST", write: "POST", patch: "PATCH", delete: "DELETE" } as const;

const OTHER_PARAMETERS: Field = {
  name: "other_parameters",
  label: "Other parameters",
  required: false,
  schema: { type: "object", description: "Any further parameters, as a JSON object." },
};

/** A JSON response, or a file such as a certificate. */
type Outcome = { response: Saved } | { file: Blob; text?: string };

/** Some paths, such as sys/rekey/update in Vault mode, return their data without an envelope. */
const withEnvelope = (body: Saved | JsonObject) => ("data" in body ? body : { data: body }) as Saved;

/** New unseal keys may already be in effect, so they must outlive the form and the session. */
function keepUnsealKeys(body: JsonObject): void {
  const { data } = withEnvelope(body);
  if (!data?.complete || !Array.isArray(data.keys_base64) || !data.keys_base64.length) return;
  newKeys.set({ keys: data.keys_base64.map(String), verification_nonce: String(data.verification_nonce ?? "") });
}

function toQueryValue(value: Json): string {
  if (!Array.isArray(value)) return displayJson(value);
  return value.length ? value.join(",") || "," : ""; // a blank entry must not read as an empty list
}

async function run(
  path: string,
  { verb, needsToken }: Operation,
  values: JsonObject,
  options?: Options,
): Promise<Outcome> {
  if (verb === "write" || verb === "patch") {
    const onResponse = path.startsWith("sys/") ? keepUnsealKeys : undefined;
    return { response: await request<Saved>(METHODS[verb], path, { ...options, body: values, onResponse }) };
  }
  const query = Object.fromEntries(Object.entries(values).map(([name, value]) => [name, toQueryValue(value)]));
  if (verb === "list") return { response: { data: await api.list(path, { query }) } };
  const response = await request<Saved | FileBody>(METHODS[verb], path, { ...options, query, acceptsFile: true });
  if (!(response instanceof FileBody)) return { response };
  const { file } = response;
  if (needsToken) return { file }; // it may be secret
  const text = await file.text();
  return { file, text: text.includes("\ufffd") ? undefined : text };
}

interface OperationFormProps {
  mount: string;
  endpoint: Endpoint;
  operation: Operation;
  /** The values of the first captures, which the user then cannot change. */
  fixed?: string[];
  /** The object that the operation acts on, from `observe`. A write requires that it is unchanged. */
  shown?: object;
  submitLabel?: string;
  onDone?: () => void;
}

export function OperationForm({
  mount,
  endpoint,
  operation,
  fixed = [],
  shown,
  submitLabel,
  onDone,
}: OperationFormProps) {
  const [captures, setCaptures] = useState(endpoint.captures.map((_, index) => fixed[index] ?? ""));
  const [edits, setEdits] = useState<Edits>({});
  const [outcome, setOutcome] = useState<Outcome>();
  const [fileName, setFileName] = useState("");
  const [confirming, setConfirming] = useState(false);
  const [pending, setPending] = useState(false);
  const repeatable = operation.verb === "read" || operation.verb === "list";
  useUnsavedWarning(pending && !repeatable);
  const path = fillPath(mount, endpoint, captures);
  const fields = operation.freeForm ? [...operation.fields, OTHER_PARAMETERS] : operation.fields;
  const showsSecretOnce =
    !repeatable && outcome && "response" in outcome && hasSecret(withEnvelope(outcome.response), operation.response);

  const execute = async () => {
    setOutcome(undefined);
    const { other_parameters, ...values } = changedValues(fields, edits);
    setFileName(String(values.common_name ?? captures.at(-1) ?? ""));
    const parameters = { ...(isJsonObject(other_parameters) ? other_parameters : {}), ...values };
    const send = (options?: Options) => run(path, operation, parameters, options);
    setPending(true);
    try {
      setOutcome(await (shown && !repeatable ? ifUnchanged(shown, send) : send()));
    } finally {
      setPending(false);
    }
    onDone?.();
  };
  const submit = () => {
    checkNames(endpoint, captures);
    if (showsSecretOnce && !window.confirm("Send another request and discard this result? It cannot be shown again.")) {
      return;
    }
    return operation.confirm ? setConfirming(true) : execute();
  };

  return (
    <>
      <Form onSubmit={submit} submitLabel={submitLabel ?? "Send request"} danger={operation.verb === "delete"}>
        <p class="request-line">
          <span class="badge">{METHODS[operation.verb]}</span> <code>{path}</code>
        </p>
        {endpoint.captures.map(
          (field, index) =>
            index >= fixed.length && (
              <Control
                key={field.name}
                field={field}
                text={captures[index]}
                onChange={(value) => setCaptures(captures.with(index, value))}
              />
            ),
        )}
        <Fields fields={fields} edits={edits} onChange={setEdits} />
      </Form>
      {confirming && (
        <ConfirmDialog
          danger
          title="Send this request?"
          confirmLabel="Send"
          onConfirm={execute}
          onClose={() => setConfirming(false)}
        >
          <p>{operation.summary}</p>
          <p>
            The request to <code>{path}</code> may change or remove stored data, and may not be reversible.
          </p>
        </ConfirmDialog>
      )}
      {outcome &&
        ("response" in outcome ? (
          <Result
            response={withEnvelope(outcome.response)}
            fields={operation.response}
            fileName={fileName}
            repeatable={repeatable}
          />
        ) : (
          <section class="stack" aria-label="Result">
            {outcome.text && <CodeBlock text={outcome.text} label="response" />}
            <div>
              <Button onClick={() => download(path.replaceAll("/", "-"), outcome.file)}>Download</Button>
            </div>
          </section>
        ))}
    </>
  );
}
