import { X } from "lucide";
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Button } from "./Button";
import { Form, TextField } from "./Form";

interface DialogProps {
  title: string;
  onClose: () => void;
  wide?: boolean;
  children?: ComponentChildren;
}

/** A modal dialog that is open while it is rendered. The browser traps the focus, and Escape calls `onClose`. */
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
  return (
    <dialog ref={element} class={wide ? "wide" : undefined} aria-labelledby={id} onCancel={onClose}>
      <h2 id={id}>{title}</h2>
      <div class="stack">{children}</div>
      <div class="dialog-close">
        <Button small variant="ghost" icon={X} label="Close" onClick={onClose} />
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
