import { Badge, Empty, MaskedValue, Table } from "../../components";
import { displayJson, type Json, stringifyJson } from "../../lib/json";
import type { Difference } from "./draft";
import { describeInvisible, lineEndingsOf } from "./text";

const TONES = { added: "success", changed: "warning", removed: "danger" } as const;

export function ChangeBadge({ kind, name }: { kind: Difference["kind"]; name?: string }) {
  return <Badge tone={TONES[kind]}>{name === undefined ? kind : `${name} ${kind}`}</Badge>;
}

/** One side of a difference. If the sides have different types, a string is quoted, so that "1" and 1 look different. */
export function Side({ value, other, label }: { value: Json | undefined; other: Json | undefined; label: string }) {
  if (value === undefined) return <span class="muted">No such key</span>;
  const quoted = typeof value === "string" && other !== undefined && typeof other !== "string";
  const text = quoted ? stringifyJson(value) : displayJson(value);
  const note = describe(value);
  return (
    <div>
      <MaskedValue key={text} label={label} value={text} />
      {note && <p class="field-hint">{note}</p>}
    </div>
  );
}

/** Return what even the revealed value would not show clearly. */
function describe(value: Json): string {
  if (typeof value !== "string") return "JSON, not text";
  const endings = value.includes("\r") && `${lineEndingsOf(value)} line endings`;
  return value ? [describeInvisible(value), endings].filter(Boolean).join("; ") : "empty";
}

export function Diff({ differences, older, newer }: { differences: Difference[]; older: string; newer: string }) {
  return (
    <div class="diff">
      <Table
        label="Differences"
        rows={differences}
        rowKey={({ key }) => key}
        empty={<Empty title="No differences" />}
        columns={[
          {
            header: "Key",
            cell: ({ key, kind }) => (
              <span class="row">
                <code>{key}</code>
                <ChangeBadge kind={kind} />
              </span>
            ),
          },
          {
            header: older,
            cell: ({ key, before, after }) => <Side value={before} other={after} label={`old ${key}`} />,
          },
          {
            header: newer,
            cell: ({ key, before, after }) => <Side value={after} other={before} label={`new ${key}`} />,
          },
        ]}
      />
    </div>
  );
}
