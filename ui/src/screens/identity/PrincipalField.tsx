/** A field for an entity or a group, which offers those whose names contain the typed text. */
import { RemovedBadge, TextField } from "../../components";
import { matchesFilter } from "../../lib/text";
import { type IdentityKind, isCalled, labelOf, namesOf, type Summary, useDirectory } from "./records";

const OFFERED_MAX = 8;

interface PrincipalFieldProps {
  kind?: IdentityKind;
  label: string;
  hint?: string;
  required?: boolean;
  autoFocus?: boolean;
  value: string;
  onChange: (text: string) => void;
}

/** Selecting enters a text that only one of them has. The text stays editable, because a token may be unable to list. */
export function PrincipalField({ kind = "entity", ...field }: PrincipalFieldProps) {
  const typed = field.value.trim();
  const all = useDirectory(kind, typed !== "");
  const called = all.filter((one) => isCalled(one, typed));
  const similar = all.filter((one) => !called.includes(one) && matchesFilter(typed, ...namesOf(one)));
  const offered = typed ? [...called, ...similar] : [];
  const textOf = (one: Summary) =>
    all.filter((other) => isCalled(other, labelOf(one))).length > 1 ? one.id : labelOf(one);
  return (
    <div class="field principal-field">
      <TextField {...field} />
      <div class="chips">
        {offered.slice(0, OFFERED_MAX).map((one) => (
          <button
            key={one.id}
            type="button"
            class="chip"
            aria-pressed={called.length === 1 && called[0] === one}
            onClick={() => field.onChange(textOf(one))}
          >
            {[labelOf(one), ...(one.aliases ?? []).map(({ mount_path }) => mount_path)].join(" · ")}
            <RemovedBadge person={one} />
          </button>
        ))}
        {offered.length > OFFERED_MAX && (
          <span class="field-hint">Type to find {offered.length - OFFERED_MAX} more.</span>
        )}
      </div>
      <p class="field-hint field-warning" aria-live="polite">
        {called.length > 1 && `${called.length} people have this name. Which one do you mean?`}
      </p>
    </div>
  );
}
