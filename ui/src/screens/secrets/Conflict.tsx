import { useState } from "preact/hooks";
import { ConfirmDialog, Details, Segmented } from "../../components";
import type { JsonObject } from "../../lib/json";
import { ChangeBadge, Side } from "./Diff";
import { compare, findConflicts, merge, valueAt } from "./draft";
import type { Base } from "./save";

interface ConflictProps {
  base: JsonObject;
  mine: JsonObject;
  theirs: Base;
  onMerge: (merged: JsonObject) => void;
  onClose: () => void;
}

/** Merges a draft with a version that somebody saved in the meantime. The user reviews the result and saves again. */
export function ConflictDialog({ base, mine, theirs, onMerge, onClose }: ConflictProps) {
  const [keepTheirs, setKeepTheirs] = useState<string[]>([]);
  const theirChanges = compare(base, theirs.data);
  return (
    <ConfirmDialog
      title="The secret changed while you were editing"
      confirmLabel="Merge into my draft"
      onConfirm={() => onMerge(merge(base, mine, theirs.data, keepTheirs))}
      onClose={onClose}
    >
      <p>
        Your draft was not saved. {theirs.version ? `Version ${theirs.version}` : "The stored secret"} has{" "}
        {theirChanges.length ? "these changes:" : "the same data as the version that you started from."}
      </p>
      <div class="row tags">
        {theirChanges.map(({ key, kind }) => (
          <ChangeBadge key={key} kind={kind} name={key} />
        ))}
      </div>
      {findConflicts(base, mine, theirs.data).map((key) => {
        const [myValue, theirValue] = [valueAt(mine, key), valueAt(theirs.data, key)];
        return (
          <div class="conflict key-list" key={key}>
            <div class="row spread">
              <span>
                You both changed <code>{key}</code>
              </span>
              <Segmented
                label={`Value to keep for ${key}`}
                value={keepTheirs.includes(key) ? "Keep theirs" : "Keep mine"}
                options={["Keep mine", "Keep theirs"]}
                onChange={(side) =>
                  setKeepTheirs(
                    side === "Keep theirs" ? [...keepTheirs, key] : keepTheirs.filter((kept) => kept !== key),
                  )
                }
              />
            </div>
            <Details
              items={[
                ["Mine", <Side key="mine" value={myValue} other={theirValue} label={`my ${key}`} />],
                ["Theirs", <Side key="theirs" value={theirValue} other={myValue} label={`their ${key}`} />],
              ]}
            />
          </div>
        );
      })}
    </ConfirmDialog>
  );
}
