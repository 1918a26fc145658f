/** Small components that present information. */
import { CircleAlert, CircleCheck, Info, TriangleAlert } from "lucide";
import type { ComponentChildren } from "preact";
import { formatRelative, formatTime } from "../lib/format";
import { Icon } from "./Icon";

export type Tone = "neutral" | "info" | "success" | "warning" | "danger";

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

const ALERT_ICONS = { neutral: Info, info: Info, success: CircleCheck, warning: TriangleAlert, danger: CircleAlert };

export function Alert(props: { tone?: Tone; title?: string; children?: ComponentChildren }) {
  const { tone = "info", title, children } = props;
  return (
    <div class={`alert ${tone}`} role={tone === "danger" ? "alert" : "status"}>
      <Icon icon={ALERT_ICONS[tone]} />
      <div>
        {title && <strong class="alert-title">{title}</strong>}
        {children}
      </div>
    </div>
  );
}

/** Labels with their values. Items whose value is undefined are omitted. */
export function Details({ items }: { items: [label: string, value: ComponentChildren][] }) {
  return (
    <dl class="details">
      {items
        .filter(([, value]) => value !== undefined)
        .map(([label, value]) => (
          <div key={label}>
            <dt>{label}</dt>
            <dd>{value === "" || value === null ? <span class="muted">None</span> : value}</dd>
          </div>
        ))}
    </dl>
  );
}

/** A time, relative unless `absolute`, with the other form as its tooltip. A number is seconds since the epoch. */
export function Time({ value, absolute }: { value: string | number | Date | null | undefined; absolute?: boolean }) {
  const time = new Date(typeof value === "number" ? value * 1000 : (value ?? ""));
  if (!(time.getTime() > 0)) return <span class="muted">–</span>;
  const [relative, exact] = [formatRelative(time), formatTime(time)];
  return (
    <time dateTime={time.toISOString()} title={absolute ? relative : exact}>
      {absolute ? exact : relative}
    </time>
  );
}
