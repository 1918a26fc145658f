import { ChevronLeft, ChevronRight } from "lucide";
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Button } from "./Button";
import { Empty } from "./States";

export interface Column<T> {
  header: string;
  cell: (row: T) => ComponentChildren;
  /** Right-aligned, with a header that only screen readers announce. */
  actions?: boolean;
  numeric?: boolean;
  /** Hidden at phone width. */
  secondary?: boolean;
}

interface TableProps<T> {
  /** The accessible name. */
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey: (row: T) => string | number;
  empty?: ComponentChildren;
  pageSize?: number;
  /** Called with the rows of each page that is shown, to load their details. */
  onShow?: (rows: T[]) => void;
}

function classOf<T>({ actions, numeric, secondary }: Column<T>): string {
  return [actions && "actions", numeric && "numeric", secondary && "secondary"].filter(Boolean).join(" ");
}

/** A table that renders one page of its rows. Put it in a `<Card flush>`. Change its `key` to return to page one. */
export function Table<T>({ label, columns, rows, rowKey, empty, pageSize = 50, onShow }: TableProps<T>) {
  const [wantedPage, setPage] = useState(0);
  const lastPage = Math.max(0, Math.ceil(rows.length / pageSize) - 1);
  const page = Math.min(wantedPage, lastPage);
  const start = page * pageSize;
  const shown = rows.slice(start, start + pageSize);
  useEffect(() => onShow?.(shown), [onShow && shown.map(rowKey).join("\n")]);
  if (rows.length === 0) return <>{empty ?? <Empty title="Nothing here yet" />}</>;
  const format = (count: number) => count.toLocaleString("en");
  return (
    <>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: a keyboard must be able to scroll a wide table */}
      <section class="table-scroll" aria-label={label} tabIndex={0}>
        <table aria-label={label}>
          <thead>
            <tr>
              {columns.map((column) => (
                <th key={column.header} scope="col" class={classOf(column)}>
                  <span class={column.actions ? "visually-hidden" : undefined}>{column.header}</span>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map((row) => (
              <tr key={rowKey(row)}>
                {columns.map((column) => (
                  <td key={column.header} class={classOf(column)}>
                    {column.cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </section>
      {lastPage > 0 && (
        <div class="pager row spread">
          <span class="muted" role="status">
            {format(start + 1)}–{format(start + shown.length)} of {format(rows.length)}
          </span>
          <div class="row">
            <Button small icon={ChevronLeft} label="Previous page" disabled={!page} onClick={() => setPage(page - 1)} />
            <Button
              small
              icon={ChevronRight}
              label="Next page"
              disabled={page === lastPage}
              onClick={() => setPage(page + 1)}
            />
          </div>
        </div>
      )}
    </>
  );
}
