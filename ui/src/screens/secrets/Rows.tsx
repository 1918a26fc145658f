import { Dices, Eye, EyeOff, Plus, X } from "lucide";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { Button, PRIVATE_INPUT, Select, TextField } from "../../components";
import { newRow, type Row } from "./draft";
import { applyEdit, describeInvisible, lineEndingsOf, withLf } from "./text";

/** Return 32 characters with 192 bits of entropy. */
function generateValue(): string {
  return btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(24))))
    .replaceAll("+", "-")
    .replaceAll("/", "_");
}

interface RowsProps {
  rows: Row[];
  onChange: (rows: Row[]) => void;
  /** For custom metadata: the values are text and are not masked. */
  plain?: boolean;
}

/** Edits keys and values. */
export function Rows({ rows, onChange, plain }: RowsProps) {
  const list = useRef<HTMLDivElement>(null);
  const [addedId, setAddedId] = useState<number>();
  useLayoutEffect(() => {
    if (addedId) list.current?.querySelector<HTMLElement>(".edit-row:last-of-type input")?.focus();
  }, [addedId]);
  const add = () => {
    const row = newRow();
    onChange([...rows, row]);
    setAddedId(row.id);
  };
  return (
    <div class={plain ? "edit-rows plain" : "edit-rows"} ref={list}>
      {rows.map((row, index) => (
        <RowEditor
          key={row.id}
          row={row}
          position={index + 1}
          plain={plain}
          onChange={(changes) => onChange(rows.with(index, { ...row, ...changes }))}
          onRemove={() => {
            onChange(rows.toSpliced(index, 1));
            list.current?.querySelector<HTMLElement>(":scope > button")?.focus();
          }}
        />
      ))}
      <Button small icon={Plus} onClick={add}>
        Add key
      </Button>
    </div>
  );
}

/** Shows what the text area cannot: invisible characters, and the line endings that will be stored. */
function ValueNotes({ name, text, onChange }: { name: string; text: string; onChange: (text: string) => void }) {
  const [invisible, endings] = [describeInvisible(text), lineEndingsOf(text)];
  if (!invisible && !endings) return null;
  const [other, separator] = endings === "LF" ? ["CRLF", "\r\n"] : ["LF", "\n"];
  return (
    <div class="row">
      <span class="field-hint">
        {invisible && `The value ${invisible}. `}
        {endings && `Line endings: ${endings}.`}
      </span>
      {endings && (
        <Button
          small
          label={`Use ${other} in ${name}`}
          onClick={() => onChange(withLf(text).replaceAll("\n", separator))}
        >
          Use {other}
        </Button>
      )}
    </div>
  );
}

interface RowProps {
  row: Row;
  position: number;
  plain?: boolean;
  onChange: (changes: Partial<Row>) => void;
  onRemove: () => void;
}

function RowEditor({ row, position, plain, onChange, onRemove }: RowProps) {
  const [shown, setShown] = useState(plain);
  const name = row.key || `key ${position}`;
  const text = withLf(row.text);
  const keyNote = /[\r\n]/.test(row.key)
    ? "has a line break, which editing it here removes"
    : describeInvisible(row.key);
  return (
    <div class="edit-row">
      <TextField
        label={`Key ${position}`}
        hideLabel
        mono
        placeholder="Key"
        hint={keyNote && `The key ${keyNote}.`}
        value={row.key}
        onChange={(key) => onChange({ key })}
      />
      <div class="edit-value">
        <textarea
          {...PRIVATE_INPUT}
          class={shown || !row.text ? "mono" : "mono concealed"}
          aria-label={`Value of ${name}`}
          placeholder="Value"
          rows={Math.min(text.split("\n").length, shown ? 12 : 3)}
          value={text}
          onInput={(event) => onChange({ text: applyEdit(row.text, event.currentTarget.value) })}
        />
        {row.type === "Text" && (
          <ValueNotes name={name} text={row.text} onChange={(converted) => onChange({ text: converted })} />
        )}
      </div>
      <div class="edit-row-actions">
        {!plain && (
          <>
            <Select
              label={`Type of ${name}`}
              hideLabel
              value={row.type}
              options={["Text", "JSON"]}
              onChange={(type) => onChange({ type })}
            />
            <Button
              variant="ghost"
              icon={shown ? EyeOff : Eye}
              label={`${shown ? "Hide" : "Show"} ${name}`}
              onClick={() => setShown(!shown)}
            />
            <Button
              variant="ghost"
              icon={Dices}
              label={`Generate a random value for ${name}`}
              onClick={() => onChange({ text: generateValue(), type: "Text" })}
            />
          </>
        )}
        <Button variant="ghost" icon={X} label={`Remove ${name}`} onClick={onRemove} />
      </div>
    </div>
  );
}
