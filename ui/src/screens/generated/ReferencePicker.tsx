import { RemovedBadge } from "../../components";
import { matchesFilter, splitList } from "../../lib/text";
import { type Reference, useTargets } from "./references";

const OFFERED_MAX = 8;

interface ReferencePickerProps {
  reference: Reference;
  multiple: boolean;
  text: string;
  onChange: (text: string) => void;
}

/**
 * The existing objects below a text control, filtered by what is being typed. The text stays editable, because a token
 * may be unable to list the objects, and an object may be created later.
 */
export function ReferencePicker({ reference, multiple, text, onChange }: ReferencePickerProps) {
  const { targets, isMissing } = useTargets(reference);
  const values = multiple ? splitList(text) : [text].filter(Boolean);
  const last = (multiple ? text.split(/[,\n]/).at(-1)?.trim() : text) ?? "";
  const filter = targets.some(({ value }) => value === last) ? "" : last;
  const selected = targets.filter(({ value }) => values.includes(value));
  const matching = targets.filter((one) => !selected.includes(one) && matchesFilter(filter, one.name));
  const shown = new Set([...selected, ...matching.slice(0, OFFERED_MAX)]);
  const missing = values.filter(isMissing);
  const isId = reference.value_field || (reference.name_field && !reference.accepts_name);
  const toggle = (value: string) => {
    if (values.includes(value)) return onChange(values.filter((one) => one !== value).join(", "));
    onChange(multiple ? [...(filter ? values.slice(0, -1) : values), value].join(", ") : value);
  };
  return (
    <>
      <div class="chips">
        {targets
          .filter((target) => shown.has(target))
          .map(({ value, name, removed }) => (
            <button
              key={value}
              type="button"
              class="chip"
              aria-pressed={values.includes(value)}
              onClick={() => toggle(value)}
            >
              <span class="visually-hidden">{reference.noun} </span>
              {name}
              <RemovedBadge person={{ removed }} />
            </button>
          ))}
        {matching.length > OFFERED_MAX && (
          <span class="field-hint">Type to find {matching.length - OFFERED_MAX} more.</span>
        )}
      </div>
      <p class="field-hint field-warning" aria-live="polite">
        {missing.map((name) => `No ${reference.noun} ${isId ? "has the ID" : "is named"} "${name}".`).join(" ")}
      </p>
    </>
  );
}
