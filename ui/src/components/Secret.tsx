/** Components that show or copy sensitive text. */
import { Check, Copy, Eye, EyeOff } from "lucide";
import { useEffect, useState } from "preact/hooks";
import { Button } from "./Button";

/** Text, or a function that fetches it only when the user asks. */
export type LazyText = string | (() => Promise<string>);

export const REVEAL_MS = 60_000;

const resolve = async (text: LazyText): Promise<string> => (typeof text === "string" ? text : text());

async function copyText(text: LazyText): Promise<void> {
  if (!navigator.clipboard) {
    throw new Error("The browser allows copying only over HTTPS or on localhost. Select the text and copy it instead.");
  }
  // Safari allows the write only during the click, so the clipboard receives a promise.
  const blob = resolve(text).then((value) => new Blob([value], { type: "text/plain" }));
  const written = navigator.clipboard.write([new ClipboardItem({ "text/plain": blob })]);
  await Promise.all([blob, written]);
}

/** `label` names what is copied. With `children`, the button shows that text. */
export function CopyButton({ value, label, children }: { value: LazyText; label: string; children?: string }) {
  const [copied, setCopied] = useState(false);
  const copy = async () => {
    await copyText(value);
    setCopied(true);
    setTimeout(() => setCopied(false), 2000);
  };
  return (
    <>
      <Button
        small={!children}
        variant={children ? "default" : "ghost"}
        icon={copied ? Check : Copy}
        label={children ? undefined : `Copy ${label}`}
        onClick={copy}
      >
        {children}
      </Button>
      <span class="visually-hidden" aria-live="polite">
        {copied ? "Copied" : ""}
      </span>
    </>
  );
}

/** A value that is not in the page until it is revealed, and is hidden again after a minute. */
export function MaskedValue({ value, label }: { value: LazyText; label: string }) {
  const [revealed, setRevealed] = useState<string>();
  const hidden = revealed === undefined;
  useEffect(() => {
    if (hidden) return;
    const timer = setTimeout(() => setRevealed(undefined), REVEAL_MS);
    return () => clearTimeout(timer);
  }, [hidden]);
  const toggle = async () => setRevealed(hidden ? await resolve(value) : undefined);
  return (
    <div class="masked">
      {hidden ? (
        <span class="masked-dots" role="img" aria-label="Hidden value">
          ••••••••••••
        </span>
      ) : (
        <code class="masked-text">{revealed === "" ? <em class="muted">empty</em> : revealed}</code>
      )}
      <Button
        small
        variant="ghost"
        icon={hidden ? Eye : EyeOff}
        label={`${hidden ? "Reveal" : "Hide"} ${label}`}
        onClick={toggle}
      />
      <CopyButton value={value} label={label} />
    </div>
  );
}

/** Preformatted text, such as JSON or PEM, with a copy button. */
export function CodeBlock({ text, label }: { text: string; label: string }) {
  return (
    <div class="code-block">
      <pre>{text}</pre>
      <CopyButton value={text} label={label} />
    </div>
  );
}
