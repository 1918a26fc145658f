/** A transparent text area over a highlighted copy of its text, so that editing and undo are the browser's own. */
import { useEffect, useId, useMemo, useRef } from "preact/hooks";
import { PRIVATE_INPUT } from "../../components";
import { highlightLines } from "./highlight";

export interface Problem {
  severity: "error" | "warning";
  /** From 1; 0 for the whole document. */
  line: number;
  /** From 1; 0 for the whole line. */
  column: number;
  message: string;
}

interface EditorProps {
  value: string;
  /** Without it, the policy is read-only. */
  onChange?: (value: string) => void;
  problems?: Problem[];
  /** A line to highlight and scroll to. */
  markedLine?: number;
}

export function PolicyEditor({ value, onChange, problems = [], markedLine }: EditorProps) {
  const id = useId();
  const input = useRef<HTMLTextAreaElement>(null);
  const marked = useRef<HTMLDivElement>(null);
  // A text area reports every line break as "\n".
  const text = value.replace(/\r\n?/g, "\n");
  const lines = useMemo(() => highlightLines(text), [text]);
  useEffect(() => marked.current?.scrollIntoView({ block: "center" }), [markedLine]);

  const moveCursor = ({ line, column }: Problem) => {
    const before = text.split("\n").slice(0, Math.max(0, line - 1));
    const offset = before.reduce((sum, { length }) => sum + length + 1, 0) + Math.max(0, column - 1);
    input.current?.setSelectionRange(offset, offset);
    input.current?.focus();
  };

  return (
    <div class="policy-editor">
      <div class="policy-text">
        <div class="policy-lines" aria-hidden="true">
          {lines.map((tokens, index) => {
            const problem = problems.find(({ line }) => line === index + 1);
            const isMarked = index + 1 === markedLine;
            return (
              <div
                key={index}
                ref={isMarked ? marked : undefined}
                class={problem?.severity ?? (isMarked ? "marked" : "")}
              >
                {tokens.map(({ kind, text }, position) => (
                  <span key={position} class={kind}>
                    {text}
                  </span>
                ))}
              </div>
            );
          })}
        </div>
        <textarea
          {...PRIVATE_INPUT}
          ref={input}
          aria-label="Policy"
          aria-describedby={id}
          aria-invalid={problems.some(({ severity }) => severity === "error")}
          readOnly={!onChange}
          value={text}
          onInput={(event) => onChange?.(event.currentTarget.value)}
        />
      </div>
      <div id={id} class="policy-problems" aria-live="polite">
        {problems.map((problem) => (
          <button
            key={`${problem.line} ${problem.message}`}
            type="button"
            class={problem.severity}
            onClick={() => moveCursor(problem)}
          >
            <strong>
              {problem.severity === "error" ? "Error" : "Warning"}
              {problem.line > 0 && ` on line ${problem.line}`}:
            </strong>{" "}
            {problem.message}
          </button>
        ))}
      </div>
    </div>
  );
}
