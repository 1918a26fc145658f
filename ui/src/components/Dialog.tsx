import { X } from "lucide";
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { UnsavedInDialog } from "../app/router";
import { Button } from "./Button";
import { Form, TextField } from "./Form";

interface DialogProps {
  title: string;
  onClose: () => void;
  wide?: boolean;
  children?: ComponentChildren;
}

/**
 * A modal dialog that is open exactly while it is rendered. The browser traps the focus. Escape and the close button
 * call `onClose`, after a question if the dialog holds typed changes or a result that is shown only once.
 */
export function Dialog({ title, onClose, wide, children }: DialogProps) {
  const element = useRef<HTMLDialogElement>(null);
  const id = useId();
  const [opener] = useState(() => document.activeElement);
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    return () => {
      dialog?.close();
      if (opener instanceof HTMLElement) opener.focus();
    };
  }, [opener]);
  const [unsaved] = useState({ count: 0 });
  const requestClose = () => {
    if (!unsaved.count || window.confirm("Close this dialog and discard your unsaved changes or results?")) onClose();
  };
  const cancel = (event: Event) => {
    if (event.target !== element.current) return; // a file input's event bubbles
    event.preventDefault();
    requestClose();
  };
  // A browser ignores `preventDefault` at a second Escape in a row.
  const reopen = () => element.current?.isConnected && element.current.showModal();
  return (
    <dialog ref={element} class={wide ? "wide" : undefined} aria-labelledby={id} onCancel={cancel} onClose={reopen}>
      <h2 id={id}>{title}</h2>
      <div class="stack">
        <UnsavedInDialog.Provider value={unsaved}>{children}</UnsavedInDialog.Provider>
      </div>
      <div class="dialog-close">
        <Button small variant="ghost" icon={X} label="Close" onClick={requestClose} />
      </div>
    </dialog>
  );
}

interface ConfirmProps extends DialogProps {
  confirmLabel: string;
  /** The dialog closes when the promise resolves, and shows a rejection. */
  onConfirm: () => unknown;
  danger?: boolean;
  /** Text that the user must type first, for an action that cannot be undone. */
  typed?: string;
}

/** The focus starts on Cancel or on the text to type, so that a repeated Enter does not confirm. */
export function ConfirmDialog({ confirmLabel, onConfirm, danger, typed, children, ...dialog }: ConfirmProps) {
  const [text, setText] = useState("");
  const submit = async () => {
    await onConfirm();
    dialog.onClose();
  };
  return (
    <Dialog {...dialog}>
      <Form
        onSubmit={submit}
        submitLabel={confirmLabel}
        actions={
          <Button autoFocus={!typed} onClick={dialog.onClose}>
            Cancel
          </Button>
        }
        danger={danger}
        disabled={!!typed && text !== typed}
      >
        {children}
        {typed && <TextField label={`Type ${typed} to confirm`} value={text} onChange={setText} mono autoFocus />}
      </Form>
    </Dialog>
  );
}
