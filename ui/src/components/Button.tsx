import type { IconNode } from "lucide";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { messageOf } from "../api/client";
import type { Query } from "../app/router";
import { Link } from "../app/router";
import { Icon } from "./Icon";
import { toast } from "./Toast";

interface Appearance {
  variant?: "default" | "primary" | "danger" | "ghost";
  small?: boolean;
  icon?: IconNode;
  /** The accessible name and tooltip. A button without text needs one. */
  label?: string;
  children?: ComponentChildren;
}

interface ButtonProps extends Appearance {
  /** If this returns a promise, the button is busy until the promise settles, and a rejection is shown as a toast. */
  onClick?: () => unknown;
  type?: "button" | "submit";
  disabled?: boolean;
  busy?: boolean;
  pressed?: boolean;
  /** Whether it gets the focus when its dialog opens. */
  autoFocus?: boolean;
}

function classOf({ variant = "default", small, children }: Appearance): string {
  return `button ${variant}${small ? " small" : ""}${children ? "" : " icon-only"}`;
}

export function Button(props: ButtonProps) {
  const [running, setRunning] = useState(false);
  const busy = props.busy || running;
  const click = async (event: MouseEvent) => {
    if (busy) return event.preventDefault(); // disabling the button would drop the keyboard focus
    // The first click of a double click can open a confirmation under the pointer.
    if (props.type === "submit" && event.detail > 1) return event.preventDefault();
    try {
      const result = props.onClick?.();
      if (result instanceof Promise) {
        setRunning(true);
        await result;
      }
    } catch (error) {
      toast(messageOf(error), "danger");
    } finally {
      setRunning(false);
    }
  };
  return (
    <button
      type={props.type ?? "button"}
      class={classOf(props)}
      disabled={props.disabled}
      autofocus={props.autoFocus}
      aria-busy={busy}
      aria-pressed={props.pressed}
      aria-label={props.label}
      title={props.label}
      onClick={click}
    >
      {props.icon && <Icon icon={props.icon} />}
      {props.children}
    </button>
  );
}

/** A link to a screen that looks like a button. */
export function LinkButton(props: Appearance & { to: string; query?: Query }) {
  return (
    <Link class={classOf(props)} to={props.to} query={props.query} aria-label={props.label} title={props.label}>
      {props.icon && <Icon icon={props.icon} />}
      {props.children}
    </Link>
  );
}
