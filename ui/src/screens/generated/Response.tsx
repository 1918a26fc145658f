/** Shows the data of any API response, with sensitive values masked. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Envelope } from "../../api/client";
import { Link } from "../../app/router";
import { Alert, Checkbox, CodeBlock, CopyButton, Details, MaskedValue, PolicyLinks, Time } from "../../components";
import { formatDuration } from "../../lib/format";
import { displayJson, isJsonObject, type Json, type JsonObject } from "../../lib/json";
import { humanize } from "../../lib/text";
import type { Field, Format } from "./model";
import { formatExactDuration, isEmptyValue, kindOf } from "./values";

/** The names in the result of an operation that are known to be safe to show. All other text is masked. */
const PUBLIC_NAMES =
  /^(username|name|type|certificate|issuing_ca|ca_chain|csr|crl|public_key|signed_key|serial_number|ciphertext|signature|role_id|policies|last_vault_rotation|rotation_period|service_account_(name|namespace|email))$|_(accessor|type|policies|time|ttl|name)$|^accessor$|^(issuer|key|entity)_id$/;

const SENSITIVE_NAMES = /(secret|password|passphrase|token|credentials|(private|secret|api)_key)$/;

function renderValue(name: string, value: Json, field?: Field): ComponentChildren {
  if (isEmptyValue(value)) return null;
  if (typeof value === "boolean") return value ? "Yes" : "No";
  if (typeof value === "number" && field && kindOf(field) === "duration") return formatExactDuration(value);
  if (field && ["time", "unix-time"].includes(kindOf(field, value)))
    return <Time absolute value={value as string | number} />;
  const strings = Array.isArray(value) && value.every((item) => typeof item === "string") ? value : undefined;
  if (strings && /^(token_|identity_)?policies$/.test(name)) return <PolicyLinks names={strings} />;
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
  return text.includes("\n") ? <CodeBlock text={text} label={field?.label ?? humanize(name)} /> : text;
}

/** Stored configuration. The server omits most sensitive values; others, such as an OIDC client secret, are masked. */
export function StoredValues({ data, fields = [] }: { data: JsonObject; fields?: Field[] }) {
  const [showEmpty, setShowEmpty] = useState(false);
  const entries = Object.entries(data);
  const emptyCount = entries.filter(([, value]) => isEmptyValue(value)).length;
  return (
    <>
      <Details
        items={entries
          .filter(([, value]) => showEmpty || !isEmptyValue(value))
          .map(([name, value]) => {
            const field = fields.find((one) => one.name === name);
            const sensitive = field?.schema.writeOnly || (typeof value === "string" && SENSITIVE_NAMES.test(name));
            const masked = sensitive && !isEmptyValue(value);
            const label = field?.label ?? humanize(name);
            return [
              label,
              masked ? <MaskedValue value={displayJson(value)} label={label} /> : renderValue(name, value, field),
            ];
          })}
      />
      {emptyCount > 0 && (
        <Checkbox label={`Show empty values (${emptyCount})`} value={showEmpty} onChange={setShowEmpty} />
      )}
    </>
  );
}

function resultItems(data: JsonObject, formats: Record<string, Format> = {}): [string, ComponentChildren][] {
  return Object.entries(data)
    .filter(([, value]) => !isEmptyValue(value))
    .map(([name, value]) => {
      const scalar = typeof value === "boolean" || (typeof value === "number" && /version|uses|expir/.test(name));
      const isListing = name === "keys" && !("keys_base64" in data); // otherwise these are key shares
      const plain =
        scalar ||
        ((PUBLIC_NAMES.test(name) || isListing) && !isJsonObject(value) && !/PRIVATE KEY/.test(String(value)));
      const label = humanize(name);
      if (typeof value === "number" && formats[name] === "unix-time")
        return [label, <Time key={name} absolute value={value} />];
      if (typeof value === "number" && /ttl|duration/.test(name)) return [label, formatDuration(value)];
      if (!plain) return [label, <MaskedValue key={name} value={displayJson(value)} label={label} />];
      if (typeof value !== "string" || value.includes("\n")) return [label, renderValue(name, value)];
      return [
        label,
        <span key={name} class="with-button">
          <code>{value}</code>
          <CopyButton value={value} label={label} />
        </span>,
      ];
    });
}

const scrollIntoView = (element: HTMLElement | null) => element?.scrollIntoView({ block: "nearest" });

/** The result of an operation, which may contain credentials. */
export function Result({
  response,
  formats,
}: {
  response: Envelope<JsonObject | null>;
  formats?: Record<string, Format>;
}) {
  const { data, auth, warnings, lease_id, lease_duration = 0 } = response;
  const items = [...resultItems(auth ?? {}), ...resultItems(data ?? {}, formats)];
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
  return (
    <section ref={scrollIntoView} class="stack" aria-label="Result">
      <Alert tone="success">The request succeeded.</Alert>
      {warnings?.map((warning) => (
        <Alert key={warning} tone="warning">
          {warning}
        </Alert>
      ))}
      {items.length > 0 && <Details items={items} />}
    </section>
  );
}
