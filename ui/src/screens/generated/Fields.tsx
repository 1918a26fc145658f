/** Form controls for the fields of an OpenAPI operation. */
import "./generated.css";
import { useState } from "preact/hooks";
import { Checkbox, Select, TextArea, TextField } from "../../components";
import type { Json, JsonObject } from "../../lib/json";
import type { Field } from "./model";
import { ReferencePicker } from "./ReferencePicker";
import { TextBlocks } from "./TextBlocks";
import { blocksOf, type Edits, isEmptyValue, type Kind, kindOf, toText } from "./values";

/** How many fields a form shows before "More options", besides those that are prominent, required or set. */
const PROMINENT_COUNT = 6;

const HINTS: Partial<Record<Kind, string>> = {
  lines: "One per line. A comma is part of the value.",
  names: "Separate with commas or line breaks.",
  time: "Enter it in UTC.",
  "unix-time": "Enter it in UTC.",
};

interface ControlProps {
  field: Field;
  stored?: Json;
  text: string | undefined;
  onChange: (text: string) => void;
  /** Set when an existing object is edited: whether an omitted parameter keeps its value. */
  keepsOmitted?: boolean;
}

export function Control(props: ControlProps) {
  const { field, stored, text, onChange } = props;
  const kind = kindOf(field, stored);
  if (!field.reference || kind === "json") return <Input {...props} />;
  return (
    <div class="field">
      <Input {...props} />
      <ReferencePicker
        reference={field.reference}
        multiple={kind === "names"}
        text={text ?? toText(kind, stored)}
        onChange={onChange}
      />
    </div>
  );
}

function Input({ field, stored, text, onChange, keepsOmitted }: ControlProps) {
  const { label, schema, required } = field;
  const kind = kindOf(field, stored);
  const value = text ?? toText(kind, stored);
  const fallback = toText(kind, schema.default);
  const notes = [schema.description?.replaceAll("`", ""), HINTS[kind]];
  if (schema.writeOnly && keepsOmitted !== undefined) {
    notes.push(keepsOmitted ? "Leave empty to keep the stored value." : "Enter the value again to keep it.");
  }
  const common = { label, value, onChange, required, hint: notes.filter(Boolean).join(" ") };

  if (kind === "boolean" && (typeof stored === "boolean" || fallback)) {
    const checked = (value || fallback) === "true";
    return <Checkbox {...common} required={false} value={checked} onChange={(on) => onChange(String(on))} />;
  }
  if (kind === "boolean" || kind === "choice") {
    const choices = schema.enum?.filter(Boolean) ?? [
      { value: "true", label: "Yes" },
      { value: "false", label: "No" },
    ];
    const unlisted = kind === "choice" && value && !schema.enum?.includes(value) ? [value] : [];
    const unset = { value: "", label: required ? "Select" : fallback ? `Default (${fallback})` : "Default" };
    return <Select {...common} options={[unset, ...choices, ...unlisted]} />;
  }
  if (kind === "time" || kind === "unix-time") return <TextField {...common} type="datetime-local" />;
  if (kind === "blocks") {
    const noun = schema["x-holdfast-format"] === "sql" ? "statement" : "item";
    return (
      <TextBlocks {...common} noun={noun} items={blocksOf(value)} onChange={(items) => onChange(toText(kind, items))} />
    );
  }
  const multiline = kind === "multiline";
  if (multiline || kind === "names" || kind === "lines" || kind === "json") {
    const rows = Math.min(10, Math.max(multiline ? 3 : 2, value.split("\n").length));
    // A password input would drop the line breaks of a key, so CSS masks this text.
    return (
      <div class={schema.writeOnly ? "masked-input" : undefined}>
        <TextArea {...common} mono rows={rows} placeholder={fallback || (kind === "json" ? "JSON" : "")} />
      </div>
    );
  }
  if (schema.writeOnly) return <TextField {...common} type="password" autocomplete="new-password" />;
  return <TextField {...common} placeholder={fallback || (kind === "duration" ? "For example, 1h30m" : "")} />;
}

interface FieldsProps {
  fields: Field[];
  stored?: JsonObject;
  edits: Edits;
  onChange: (edits: Edits) => void;
  keepsOmitted?: boolean;
  /** The names of the fields to show before "More options". By default, the declarations decide. */
  first?: string[];
}

export function Fields({ fields, stored = {}, edits, onChange, keepsOmitted, first }: FieldsProps) {
  const [prominent] = useState(() => {
    if (first) return new Set(first);
    const isSet = ({ name, schema }: Field) =>
      !isEmptyValue(stored[name]) && stored[name] !== (schema.default ?? 0) && stored[name] !== false;
    const effective = fields.filter(({ schema }) => !schema["x-holdfast-no-effect"]);
    const chosen = effective.filter(
      (field, index) =>
        index < PROMINENT_COUNT || field.required || field.schema["x-holdfast-prominent"] || isSet(field),
    );
    return new Set((effective.length - chosen.length > 2 ? chosen : effective).map(({ name }) => name));
  });
  const render = (shown: Field[]) => (
    <div class="field-grid">
      {shown.map((field) => (
        <Control
          key={field.name}
          field={field}
          stored={stored[field.name]}
          text={edits[field.name]}
          keepsOmitted={keepsOmitted}
          onChange={(text) => onChange({ ...edits, [field.name]: text })}
        />
      ))}
    </div>
  );
  const others = fields.filter(({ name }) => !prominent.has(name));
  if (fields.length === 0) return null;
  return (
    <>
      {render(fields.filter(({ name }) => prominent.has(name)))}
      {others.length > 0 && (
        <details>
          <summary>More options ({others.length})</summary>
          {render(others)}
        </details>
      )}
    </>
  );
}
