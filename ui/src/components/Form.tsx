import { Search } from "lucide";
import type { ComponentChildren } from "preact";
import { useId, useState } from "preact/hooks";
import { messageOf } from "../api/client";
import { confirmLeaving, useUnsavedWarning } from "../app/router";
import { Button } from "./Button";
import { Alert } from "./Display";
import { Icon } from "./Icon";

interface FormProps {
  /** The form is busy until the promise settles, and shows a rejection above its buttons. */
  onSubmit: () => unknown;
  submitLabel: string;
  onCancel?: () => void;
  danger?: boolean;
  disabled?: boolean;
  /** Whether the response cannot be requested again. Leaving the page then asks while the form is busy. */
  respondsOnce?: boolean;
  /** Further buttons. */
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

export function Form({
  onSubmit,
  submitLabel,
  onCancel,
  danger,
  disabled,
  respondsOnce,
  actions,
  children,
}: FormProps) {
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState("");
  useUnsavedWarning(busy && Boolean(respondsOnce));
  const submit = async (event: Event) => {
    event.preventDefault();
    event.stopPropagation();
    if (busy || disabled) return;
    setBusy(true);
    setError("");
    try {
      await onSubmit();
    } catch (failure) {
      setError(messageOf(failure));
    } finally {
      setBusy(false);
    }
  };
  return (
    <form class="stack" onSubmit={submit}>
      {children}
      {error && <Alert tone="danger">{error}</Alert>}
      <div class="row form-actions">
        <Button type="submit" variant={danger ? "danger" : "primary"} busy={busy} disabled={disabled}>
          {submitLabel}
        </Button>
        {actions}
        {onCancel && <Button onClick={onCancel}>Cancel</Button>}
      </div>
    </form>
  );
}

interface FieldProps<T> {
  label: string;
  /** Identifies the control to password managers and scripts. */
  name?: string;
  value: T;
  onChange: (value: T) => void;
  hint?: ComponentChildren;
  error?: string;
  required?: boolean;
  disabled?: boolean;
  autoFocus?: boolean;
  /** Only screen readers announce the label. */
  hideLabel?: boolean;
}

/** Browsers may send spell-checked text to an online service, and store what they autocomplete. */
export const PRIVATE_INPUT = { spellcheck: false, autocomplete: "off", autocapitalize: "off" } as const;

const focusOnMount = (element: HTMLElement | null) => element?.focus();

function useField<T>(props: FieldProps<T>) {
  const id = useId();
  const note = props.error || props.hint;
  const control = {
    id,
    name: props.name,
    required: props.required,
    disabled: props.disabled,
    autofocus: props.autoFocus,
    ref: props.autoFocus ? focusOnMount : undefined,
    "aria-invalid": props.error ? true : undefined,
    "aria-describedby": note ? `${id}-note` : undefined,
  };
  const wrap = (input: ComponentChildren, kind = "field") => (
    <div class={kind}>
      <label for={id} class={props.hideLabel ? "visually-hidden" : undefined}>
        {props.label}
      </label>
      {input}
      {note && (
        <p id={`${id}-note`} class={props.error ? "field-error" : "field-hint"}>
          {note}
        </p>
      )}
    </div>
  );
  return { control, wrap };
}

interface TextProps extends FieldProps<string> {
  placeholder?: string;
  mono?: boolean;
}

export function TextField(
  props: TextProps & { type?: "text" | "password" | "number" | "datetime-local"; autocomplete?: string },
) {
  const { control, wrap } = useField(props);
  return wrap(
    <input
      {...PRIVATE_INPUT}
      {...control}
      type={(props.type ?? "text") as "text"}
      step={props.type === "datetime-local" ? 1 : undefined}
      autocomplete={props.autocomplete ?? "off"}
      class={props.mono ? "mono" : undefined}
      placeholder={props.placeholder}
      value={props.value}
      onInput={(event) => props.onChange(event.currentTarget.value)}
    />,
  );
}

export function TextArea(props: TextProps & { rows?: number }) {
  const { control, wrap } = useField(props);
  return wrap(
    <textarea
      {...PRIVATE_INPUT}
      {...control}
      rows={props.rows ?? 4}
      class={props.mono ? "mono" : undefined}
      placeholder={props.placeholder}
      value={props.value}
      onInput={(event) => props.onChange(event.currentTarget.value)}
    />,
  );
}

interface SelectProps<T> extends FieldProps<T> {
  options: readonly (T | { value: T; label: string })[];
  /** Whether a choice replaces the page's content. It then asks like a link, if anything is unsaved. */
  leaves?: boolean;
}

export function Select<T extends string>(props: SelectProps<T>) {
  const { control, wrap } = useField(props);
  const choose = (select: HTMLSelectElement) => {
    if (props.leaves && !confirmLeaving()) select.value = props.value;
    else props.onChange(select.value as T);
  };
  return wrap(
    <select {...control} value={props.value} onChange={(event) => choose(event.currentTarget)}>
      {props.options.map((option) => {
        const { value, label } = typeof option === "string" ? { value: option, label: option } : option;
        return (
          <option key={value} value={value}>
            {label}
          </option>
        );
      })}
    </select>,
  );
}

export function FileField(props: Omit<FieldProps<File | undefined>, "value">) {
  const { control, wrap } = useField({ ...props, value: undefined });
  return wrap(
    <input
      {...control}
      type="file"
      onClick={(event) => {
        event.currentTarget.value = ""; // or choosing the same file after a correction would not read it again
        props.onChange(undefined);
      }}
      onCancel={(event) => event.stopPropagation() /* closing the file picker must not close a dialog */}
      onChange={(event) => props.onChange(event.currentTarget.files?.[0])}
    />,
  );
}

export function Checkbox(props: FieldProps<boolean>) {
  const { control, wrap } = useField(props);
  return wrap(
    <input
      {...control}
      type="checkbox"
      checked={props.value}
      onChange={(event) => props.onChange(event.currentTarget.checked)}
    />,
    "checkbox",
  );
}

/** A filter box. The "/" key focuses the first one on the page. */
export function SearchField(props: { label: string; value: string; onChange: (value: string) => void }) {
  return (
    <div class="search">
      <Icon icon={Search} />
      <input
        {...PRIVATE_INPUT}
        type="search"
        aria-label={props.label}
        placeholder={props.label}
        value={props.value}
        onInput={(event) => props.onChange(event.currentTarget.value)}
      />
    </div>
  );
}

/** A choice between a few views or modes. */
export function Segmented<T extends string>(props: {
  label: string;
  value: T;
  options: readonly T[];
  onChange: (value: T) => unknown;
}) {
  return (
    <fieldset class="segmented" aria-label={props.label}>
      {props.options.map((option) => (
        <Button
          key={option}
          small
          variant="ghost"
          pressed={option === props.value}
          onClick={() => props.onChange(option)}
        >
          {option}
        </Button>
      ))}
    </fieldset>
  );
}
