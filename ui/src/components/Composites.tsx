/** Small compositions that several screens share. */
import type { IconNode } from "lucide";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { Link } from "../app/router";
import { Button } from "./Button";
import { ConfirmDialog } from "./Dialog";
import type { Tone } from "./Display";
import { Form, TextField } from "./Form";

interface ConfirmButtonProps {
  /** The text of the button and of the dialog's confirmation. */
  action: string;
  /** The accessible name, where a page has several buttons with the same text. */
  label?: string;
  question: string;
  onConfirm: () => unknown;
  icon?: IconNode;
  small?: boolean;
  /** False for an action that destroys nothing. */
  danger?: boolean;
  typed?: string;
  /** The consequences. */
  children: ComponentChildren;
}

/** A button that asks before it acts. */
export function ConfirmButton({ action, label, question, icon, small, danger = true, ...dialog }: ConfirmButtonProps) {
  const [open, setOpen] = useState(false);
  return (
    <>
      <Button icon={icon} small={small} label={label} onClick={() => setOpen(true)}>
        {action}
      </Button>
      {open && (
        <ConfirmDialog
          {...dialog}
          title={question}
          confirmLabel={action}
          danger={danger}
          onClose={() => setOpen(false)}
        />
      )}
    </>
  );
}

/** A figure with its label. Put several in a `<div class="stats">`. */
export function Stat(props: { label: string; tone?: Tone; note?: ComponentChildren; children: ComponentChildren }) {
  return (
    <dl class={`stat ${props.tone ?? "neutral"}`}>
      <dt>{props.label}</dt>
      <dd class="stat-value">
        {typeof props.children === "number" ? props.children.toLocaleString("en") : props.children}
      </dd>
      {props.note && <dd class="muted">{props.note}</dd>}
    </dl>
  );
}

/** Policy names that link to the policies. */
export function PolicyLinks({ names }: { names: string[] | null | undefined }) {
  if (!names?.length) return <span class="muted">None</span>;
  return (
    <span class="chips">
      {names.map((name) => (
        <Link key={name} class="chip" to={`/policies/view/${name}`}>
          {name}
        </Link>
      ))}
    </span>
  );
}

/** The footer of a paged list. It is empty after the last page. */
export function LoadMore({ onLoad, children }: { onLoad?: () => Promise<void>; children?: ComponentChildren }) {
  if (!onLoad) return null;
  return (
    <div class="pager row spread">
      <span class="muted">{children}</span>
      <Button small onClick={onLoad}>
        Load more
      </Button>
    </div>
  );
}

/** For a token that may use an object but not list its collection. */
export function OpenByName({ label = "Open by name", onOpen }: { label?: string; onOpen: (name: string) => unknown }) {
  const [name, setName] = useState("");
  return (
    <div class="card-body inline-form">
      <Form submitLabel="Open" onSubmit={() => onOpen(name.trim())}>
        <TextField required label={label} value={name} onChange={setName} />
      </Form>
    </div>
  );
}
