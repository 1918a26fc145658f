import { CircleAlert, CircleCheck, X } from "lucide";
import { useLayoutEffect, useRef } from "preact/hooks";
import { Store, useStore } from "../lib/store";
import { Icon } from "./Icon";

interface Message {
  id: number;
  text: string;
  tone: "success" | "danger";
}

const SHOWN_MAX = 3;
const messages = new Store<Message[]>([]);
let lastId = 0;

const dismiss = (id: number) => messages.set(messages.value.filter((message) => message.id !== id));

export const clearToasts = (): void => messages.set([]);

/** Show a short message. Never pass a secret value. */
export function toast(text: string, tone: Message["tone"] = "success"): void {
  const id = ++lastId;
  messages.set([...messages.value, { id, text, tone }].slice(-SHOWN_MAX));
  setTimeout(() => dismiss(id), tone === "danger" ? 15_000 : 4_000);
}

export function Toasts() {
  const shown = useStore(messages);
  const region = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    // Reopening the popover raises it above a modal dialog.
    region.current?.togglePopover(false);
    if (shown.length) region.current?.togglePopover(true);
  }, [shown]);
  return (
    <>
      <div class="visually-hidden" aria-live="polite">
        {shown.length > 0 && <span key={lastId}>Notification: {shown.at(-1)?.text}</span>}
      </div>
      <div class="toasts" popover="manual" ref={region}>
        {shown.map(({ id, text, tone }) => (
          <div key={id} class={`toast ${tone}`}>
            <Icon icon={tone === "danger" ? CircleAlert : CircleCheck} />
            <span>{text}</span>
            <button type="button" class="button ghost small icon-only" aria-label="Dismiss" onClick={() => dismiss(id)}>
              <Icon icon={X} />
            </button>
          </div>
        ))}
      </div>
    </>
  );
}
