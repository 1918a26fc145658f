/** A stacked bar chart of requests over time. A click, a drag or Enter selects a period. */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { formatCount, formatDuration, formatTime } from "../../lib/format";
import type { Gap } from "./Coverage";
import { type Bucket, type Histogram, OUTCOMES } from "./search";

const [HEIGHT, TOP, BOTTOM, LEFT] = [170, 10, 22, 44];
const LABEL_WIDTH = 110;

const totalOf = (bucket: Bucket) => bucket.success + bucket.denied + bucket.error;

/** Round up to 2, 4 or 10 times a power of ten, so that the middle grid line is a round number too. */
function axisMaximum(value: number): number {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return ([2, 4, 10].find((step) => step * power >= value) ?? 10) * power;
}

function formatTick(time: number, interval: number, span: number): string {
  const day = span > 86400 * 1.5 ? ({ month: "short", day: "numeric" } as const) : {};
  const clock = interval < 86400 ? ({ hour: "2-digit", minute: "2-digit", hourCycle: "h23" } as const) : {};
  return new Date(time).toLocaleString(undefined, { ...day, ...clock, second: interval < 60 ? "2-digit" : undefined });
}

function useWidth() {
  const element = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(600);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(entry?.contentRect.width || 600));
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return { element, width };
}

interface TimelineProps {
  histogram: Histogram;
  gaps: Gap[];
  onSelect: (start: Date, end: Date) => void;
}

export function Timeline({ histogram: { buckets, interval }, gaps, onSelect }: TimelineProps) {
  const { element, width } = useWidth();
  const [cursor, setCursor] = useState<number>();
  const [anchor, setAnchor] = useState<number>();
  const last = buckets.length - 1;
  const origin = Date.parse(buckets[0]?.time ?? "");
  const step = (width - LEFT) / buckets.length;
  const maximum = axisMaximum(Math.max(...buckets.map(totalOf)));
  const baseline = HEIGHT - BOTTOM;
  const heightOf = (count: number) => count && Math.max(2, (count / maximum) * (baseline - TOP));
  const timeOf = (index: number) => origin + index * interval * 1000;
  const clamp = (index: number, high = last) => Math.min(high, Math.max(0, index));
  const xOf = (time: string) => LEFT + clamp((Date.parse(time) - origin) / interval / 1000, last + 1) * step;
  const indexAt = ({ clientX }: PointerEvent) =>
    clamp(Math.floor((clientX - (element.current?.getBoundingClientRect().left ?? 0) - LEFT) / step));
  const select = (a: number, b: number) =>
    onSelect(new Date(timeOf(Math.min(a, b))), new Date(timeOf(Math.max(a, b) + 1)));

  const current = clamp(cursor ?? last);
  const [from, to] = [Math.min(current, anchor ?? current), Math.max(current, anchor ?? current)];
  const selected = cursor === undefined ? buckets : buckets.slice(from, to + 1);
  const sum = (outcome: (typeof OUTCOMES)[number]) => selected.reduce((total, bucket) => total + bucket[outcome], 0);
  const period = `${formatTime(new Date(timeOf(from)))}, ${formatDuration((to - from + 1) * interval)}`;

  const moveByKey = (event: KeyboardEvent) => {
    const target = {
      ArrowLeft: current - 1,
      ArrowDown: current - 1,
      ArrowRight: current + 1,
      ArrowUp: current + 1,
      Home: 0,
      End: last,
    }[event.key];
    if (event.key === "Enter") select(from, to);
    if (target === undefined) return;
    event.preventDefault();
    setAnchor(event.shiftKey ? (anchor ?? current) : undefined);
    setCursor(clamp(target));
  };
  const reset = () => {
    setCursor(undefined);
    setAnchor(undefined);
  };
  const labelEvery = Math.ceil(LABEL_WIDTH / step);

  return (
    <div class="timeline">
      <div class="row spread">
        <div class="row legend">
          {OUTCOMES.map((outcome) => (
            <span key={outcome}>
              <i class={outcome} /> <strong>{sum(outcome).toLocaleString("en")}</strong> {outcome}
            </span>
          ))}
          {gaps.length > 0 && (
            <span>
              <i class="gap" /> not covered
            </span>
          )}
        </div>
        <span class="muted">
          {cursor === undefined ? `${formatDuration(interval)} per bar. Click or drag to zoom in.` : period}
        </span>
      </div>
      <div
        ref={element}
        class="timeline-chart"
        role="slider"
        tabIndex={0}
        aria-label="Requests over time. Arrow keys select a period, and Enter zooms in."
        aria-valuemin={0}
        aria-valuemax={last}
        aria-valuenow={current}
        aria-valuetext={`${period}: ${formatCount(
          buckets.slice(from, to + 1).reduce((total, bucket) => total + totalOf(bucket), 0),
          "request",
        )}`}
        onKeyDown={moveByKey}
        onFocus={() => setCursor(cursor ?? last)}
        onBlur={reset}
        onPointerMove={(event) => setCursor(indexAt(event))}
        onPointerLeave={reset}
        onPointerCancel={reset}
        onPointerDown={(event) => {
          if (event.button) return;
          event.currentTarget.setPointerCapture(event.pointerId);
          setAnchor(indexAt(event));
        }}
        onPointerUp={(event) => anchor !== undefined && select(anchor, indexAt(event))}
      >
        <svg viewBox={`0 0 ${width} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
          <pattern id="timeline-gap" width="7" height="7" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
            <line x1="1" x2="1" y2="7" />
          </pattern>
          {gaps.map(({ node, start, end, reason }) => (
            <rect
              key={node + start + reason}
              fill="url(#timeline-gap)"
              x={xOf(start)}
              y={TOP}
              width={Math.max(2, xOf(end) - xOf(start))}
              height={baseline - TOP}
            />
          ))}
          {[0, 0.5, 1].map((fraction) => {
            const y = baseline - fraction * (baseline - TOP);
            return (
              <g key={fraction}>
                <line x1={LEFT} x2={width} y1={y} y2={y} />
                <text x={LEFT - 8} y={y + 4} text-anchor="end">
                  {(maximum * fraction).toLocaleString("en", { notation: "compact" })}
                </text>
              </g>
            );
          })}
          {cursor !== undefined && (
            <rect
              class="selection"
              x={LEFT + from * step}
              y={TOP}
              width={(to - from + 1) * step}
              height={baseline - TOP}
            />
          )}
          {buckets.map((bucket, index) => {
            const x = LEFT + index * step;
            let y = baseline;
            return (
              <g key={bucket.time}>
                {OUTCOMES.map((outcome) => {
                  const height = heightOf(bucket[outcome]);
                  y -= height;
                  return (
                    height > 0 && (
                      <rect key={outcome} class={outcome} x={x + step * 0.1} y={y} width={step * 0.8} height={height} />
                    )
                  );
                })}
                {index % labelEvery === 0 && x + LABEL_WIDTH * 0.7 < width && (
                  <text x={x} y={HEIGHT - 5}>
                    {formatTick(timeOf(index), interval, interval * buckets.length)}
                  </text>
                )}
              </g>
            );
          })}
        </svg>
      </div>
    </div>
  );
}
