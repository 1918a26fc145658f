/** Shows the data of any API response, and masks every field that is not declared as public. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Envelope } from "../../api/client";
import { Link } from "../../app/router";
import { ShownOnce } from "../../app/ShownOnce";
import { Alert, Checkbox, CodeBlock, CopyButton, Details, MaskedValue, PolicyLinks, Time } from "../../components";
import { formatDuration } from "../../lib/format";
import { displayJson, type Json, type JsonObject } from "../../lib/json";
import { IssuedFiles } from "./IssuedFiles";
import type { ResponseFields, Schema } from "./model";
import { formatExactDuration, isEmptyValue } from "./values";

type Item = [label: string, value: ComponentChildren];

const POLICY = { noun: "policy", path: "/sys/policies/acl" };

const unmasked = (title: string, schema?: Schema): Schema => ({ title, "x-holdfast-public": true, ...schema });

/** The `auth` part of a response is the same for all engines. */
const AUTH_FIELDS: ResponseFields = new Map([
  ["client_token", { title: "Client token" }],
  ["accessor", unmasked("Accessor")],
  ["policies", unmasked("Policies", { "x-holdfast-reference": POLICY })],
  ["token_policies", unmasked("Token policies", { "x-holdfast-reference": POLICY })],
  ["identity_policies", unmasked("Identity policies", { "x-holdfast-reference": POLICY })],
  ["lease_duration", unmasked("TTL", { "x-holdfast-format": "duration" })],
  ["renewable", unmasked("Renewable")],
  ["num_uses", unmasked("Number of uses")],
  ["token_type", unmasked("Token type")],
  ["orphan", unmasked("Orphan")],
  ["entity_id", unmasked("Entity ID")],
  ["metadata", unmasked("Metadata")],
  ["mfa_requirement", { title: "MFA requirement" }],
]);

function isMasked(value: Json, schema: Schema = {}): boolean {
  if (isEmptyValue(value) || typeof value === "boolean") return false;
  // A certificate or CSR in the format pem_bundle includes its key.
  return !schema["x-holdfast-public"] || displayJson(value).includes("PRIVATE KEY-----");
}

/** Only one line of plain text is returned as a string. */
function renderValue(label: string, value: Json, schema: Schema = {}): ComponentChildren {
  const { "x-holdfast-format": format, "x-holdfast-reference": reference } = schema;
  if (isEmptyValue(value)) return null;
  if (typeof value === "boolean") return <span>{value ? "Yes" : "No"}</span>;
  if (isMasked(value, schema)) {
    return <MaskedValue value={displayJson(value)} label={label} />;
  }
  if (format === "time" || format === "unix-time") return <Time absolute value={value as string | number} />;
  if (typeof value === "number") return <span>{format === "duration" ? formatExactDuration(value) : value}</span>;
  const strings = Array.isArray(value) && value.every((item) => typeof item === "string") ? value : undefined;
  if (strings && reference?.path === POLICY.path && !reference.globs) return <PolicyLinks names={strings} />;
  const text = strings ? strings.join("\n") : displayJson(value);
  if (strings?.every((item) => item.length < 60)) {
    return (
      <span class="chips">
        {strings.map((item) => (
          <span key={item} class="chip">
            {item}
          </span>
        ))}
      </span>
    );
  }
  return text.includes("\n") ? <CodeBlock text={text} label={label} /> : text;
}

/** Undeclared fields come last, under their API names. */
function itemsOf(data: JsonObject, fields: ResponseFields = new Map()): Item[] {
  const values = new Map(Object.entries(data));
  return [...new Set([...fields.keys(), ...values.keys()])]
    .filter((name) => values.has(name))
    .map((name) => {
      const label = fields.get(name)?.title ?? name;
      return [label, renderValue(label, values.get(name) ?? null, fields.get(name))];
    });
}

const hasValue = ([, value]: Item) => value !== null;

export function StoredValues({ data, fields }: { data: JsonObject; fields?: ResponseFields }) {
  const [showEmpty, setShowEmpty] = useState(false);
  const items = itemsOf(data, fields);
  const emptyCount = items.length - items.filter(hasValue).length;
  return (
    <>
      <Details items={showEmpty ? items : items.filter(hasValue)} />
      {emptyCount > 0 && (
        <Checkbox label={`Show empty values (${emptyCount})`} value={showEmpty} onChange={setShowEmpty} />
      )}
    </>
  );
}

function withCopyButton([label, value]: Item): Item {
  if (typeof value !== "string") return [label, value];
  return [
    label,
    <span key={label} class="with-button">
      <code>{value}</code>
      <CopyButton value={value} label={label} />
    </span>,
  ];
}

const scrollIntoView = (element: HTMLElement | null) => element?.scrollIntoView({ block: "nearest" });

export const hasSecret = ({ auth, data }: Envelope<JsonObject | null>, fields?: ResponseFields): boolean =>
  !!auth || Object.entries(data ?? {}).some(([name, value]) => isMasked(value, fields?.get(name)));

interface ResultProps {
  response: Envelope<JsonObject | null>;
  fields?: ResponseFields;
  /** The name of downloaded files, without a suffix. */
  fileName?: string;
  /** Whether reading again returns the same values or equivalent credentials. */
  repeatable?: boolean;
}

/** The result of an operation, which may contain credentials. */
export function Result({ response, fields, fileName, repeatable }: ResultProps) {
  const { data, auth, warnings, lease_id, lease_duration = 0 } = response;
  const items = [...itemsOf(auth ?? {}, AUTH_FIELDS), ...itemsOf(data ?? {}, fields)]
    .filter(hasValue)
    .map(withCopyButton);
  if (Object.keys(data ?? {}).filter((name) => !fields?.has(name)).length > 1) {
    items.unshift(["All fields", <MaskedValue key="all" value={displayJson(data)} label="all fields" />]);
  }
  if (lease_id) {
    items.push(
      [
        "Lease",
        <Link key="lease" to="/leases" query={{ id: lease_id }}>
          {lease_id}
        </Link>,
      ],
      ["Expires in", formatDuration(lease_duration)],
    );
  }
  const result = (
    <section ref={scrollIntoView} class="stack" aria-label="Result">
      <Alert tone="success">The request succeeded.</Alert>
      {warnings?.map((warning) => (
        <Alert key={warning} tone="warning">
          {warning}
        </Alert>
      ))}
      <IssuedFiles name={fileName || "certificate"} data={data} fields={fields} />
      {items.length > 0 && <Details items={items} />}
    </section>
  );
  return hasSecret(response, fields) && !repeatable ? <ShownOnce>{result}</ShownOnce> : result;
}
