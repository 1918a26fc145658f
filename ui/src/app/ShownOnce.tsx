/** Protects a result that the server cannot return again, in the same way as an editor's draft. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { Dialog } from "../components";
import { useDraftBackup, useRestoredDraft } from "./keptDraft";
import { useUnsavedWarning } from "./router";

/** An editor's draft is named after its secret's path, which contains a slash. */
const NAME = "result";

/** The children are mounted again after the next login, so their props must hold the values. */
export function ShownOnce({ children }: { children: ComponentChildren }) {
  useUnsavedWarning(true);
  useDraftBackup(NAME, children, "result");
  return <>{children}</>;
}

/** Shows the result that was on the screen when this user's last session ended. */
export function RestoredResult() {
  const result = useRestoredDraft<ComponentChildren>(NAME);
  const [open, setOpen] = useState(true);
  if (!result || !open) return null;
  return (
    <Dialog wide title="Result from your last session" onClose={() => setOpen(false)}>
      <p>Save what you need before you close this dialog. It cannot be shown again.</p>
      <ShownOnce>{result}</ShownOnce>
    </Dialog>
  );
}
