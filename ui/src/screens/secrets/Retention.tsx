import { Checkbox, TextField } from "../../components";

/** The settings that a mount and each of its secrets have. */
export interface Retention {
  max_versions: number | string;
  delete_version_after: string;
  cas_required: boolean;
}

/** Return the properties of `after` that differ from `before`, so that a save leaves other people's changes alone. */
export function changedFields<T extends object>(before: T, after: T): Partial<T> {
  return Object.fromEntries(
    Object.entries(after).filter(([name, value]) => String(value) !== String(before[name as keyof T])),
  ) as Partial<T>;
}

export function RetentionFields<T extends Retention>(props: {
  value: T;
  onChange: (value: T) => void;
  zeroMeans: string;
}) {
  const { value, onChange, zeroMeans } = props;
  return (
    <>
      <div class="grid">
        <TextField
          label="Versions to keep"
          type="number"
          required
          hint={`0 means ${zeroMeans}. Older versions are removed at the next write.`}
          value={String(value.max_versions)}
          onChange={(max_versions) => onChange({ ...value, max_versions })}
        />
        <TextField
          label="Delete versions after"
          required
          hint="A duration such as 720h. 0s sets no limit."
          value={value.delete_version_after}
          onChange={(delete_version_after) => onChange({ ...value, delete_version_after })}
        />
      </div>
      <Checkbox
        label="Require check-and-set"
        hint="Every write must name the version that it replaces."
        value={value.cas_required}
        onChange={(cas_required) => onChange({ ...value, cas_required })}
      />
    </>
  );
}
