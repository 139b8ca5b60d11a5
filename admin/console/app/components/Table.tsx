import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { t } from "../text/sentences";

export interface Column<T> {
  /** The column of buttons has none. */
  title?: ComponentChildren;
  /** A `number` is aligned right; an `optional` column is left out on narrow screens. */
  kind?: "number" | "optional" | "number optional" | "tick";
  cell: (row: T) => ComponentChildren;
}

interface TableProps<T> {
  rows: T[];
  columns: Column<T>[];
  rowKey: (row: T) => string | number;
  /** Shown instead of a table without rows. */
  empty?: string;
}

const ROWS_STEP = 200;

export function Table<T>({ rows, columns, rowKey, empty = t("no_match") }: TableProps<T>) {
  const [shown, setShown] = useState(ROWS_STEP);
  if (!rows.length) return <p class="empty">{empty}</p>;
  return (
    <>
      <table>
        <thead>
          <tr>
            {columns.map(({ title, kind }) => (
              <th class={kind}>{title ?? <span class="unseen">{t("actions")}</span>}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.slice(0, shown).map((row) => (
            <tr key={rowKey(row)}>
              {columns.map(({ title, kind, cell }) => (
                <td class={title ? kind : "actions"}>{cell(row)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {rows.length > shown && (
        <div class="row end">
          <small>{t("shown_of", { shown, total: rows.length })}</small>
          <button onClick={() => setShown(shown + ROWS_STEP)}>{t("show_more")}</button>
        </div>
      )}
    </>
  );
}
