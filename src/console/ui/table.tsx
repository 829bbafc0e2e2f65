// A sortable table. A long one renders only the visible rows, which then have a fixed height. A
// narrow one hides optional columns instead of scrolling sideways.

import {
  elementScroll,
  observeElementOffset,
  observeElementRect,
  Virtualizer,
} from "@tanstack/virtual-core";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Column, Columns } from "./columns.tsx";
import { sum } from "./format.ts";
import { useOrder } from "./order.ts";

interface Props<T> {
  readonly label: string;
  readonly rows: readonly T[];
  readonly keyOf: (row: T) => string | number;
  readonly columns: (column: Columns<T>) => readonly Column<T>[];
  readonly empty?: ComponentChildren;
}

/** Equals the cell height in table.css. */
const rowHeight = 42;
/** For a column without a width: what it gets before an optional one is shown, and what it needs. */
const flexibleWidth = { preferred: 170, min: 96 };

function useVisibleRange(count: number) {
  const scroller = useRef<HTMLDivElement>(null);
  const [, rerender] = useState({});
  const options = {
    count,
    overscan: 6,
    initialRect: { width: 0, height: innerHeight },
    getScrollElement: () => scroller.current,
    estimateSize: () => rowHeight,
    scrollToFn: elementScroll,
    observeElementRect,
    observeElementOffset,
    onChange: () => rerender({}),
  };
  const [virtualizer] = useState(() => new Virtualizer<HTMLDivElement, Element>(options));
  virtualizer.setOptions(options);
  useLayoutEffect(() => virtualizer._didMount(), []);
  useLayoutEffect(() => virtualizer._willUpdate());
  const indexes = virtualizer.getVirtualIndexes();
  return { scroller, start: indexes[0] ?? 0, end: (indexes.at(-1) ?? 0) + 1 };
}

function useWidth(element: { readonly current: HTMLElement | null }, isMounted: boolean): number {
  const [width, setWidth] = useState(Number.POSITIVE_INFINITY);
  useLayoutEffect(() => {
    const { current } = element;
    if (current === null) return undefined;
    // A closed dialog has no width yet.
    const measure = () => setWidth(current.clientWidth || Number.POSITIVE_INFINITY);
    const observer = new ResizeObserver(measure);
    observer.observe(current);
    measure();
    return () => observer.disconnect();
  }, [isMounted]);
  return width;
}

/** The column that the table is sorted by is the last to be hidden. */
function fitColumns<T>(all: readonly Column<T>[], width: number, sortedTitle?: string) {
  const rank = ({ title, priority = 0 }: Column<T>) => (title === sortedTitle ? 99 : priority);
  const optional = all.filter(({ priority }) => priority !== undefined).reverse();
  let columns = all;
  const fits = () =>
    sum(columns, (each) => each.width ?? each.minWidth ?? flexibleWidth.preferred) <= width;
  for (const hidden of optional.sort((a, b) => rank(a) - rank(b)))
    if (!fits()) columns = columns.filter((column) => column !== hidden);
  if (fits()) return columns;
  return columns.map((each) => (each.narrowWidth ? { ...each, width: each.narrowWidth } : each));
}

export function Table<T>(props: Props<T>) {
  const { label, rows, keyOf } = props;
  const all = props.columns(new Columns());
  const order = useOrder(label, rows, all, keyOf);
  const visible = useVisibleRange(rows.length);
  const columns = fitColumns(all, useWidth(visible.scroller, rows.length > 0), order.title);
  if (rows.length === 0) return <>{props.empty}</>;
  const isVirtual = rows.length > 30 && columns.every(({ kind }) => kind !== "wrap");
  const { start, end } = isVirtual ? visible : { start: 0, end: rows.length };
  const minWidth = sum(columns, ({ width }) => width ?? flexibleWidth.min);
  const sort = (column: Column<T>) => {
    order.toggle(column);
    visible.scroller.current?.scrollTo({ top: 0 });
  };
  const spacer = (count: number) =>
    count > 0 && <tr aria-hidden="true" style={{ height: `${count * rowHeight}px` }} />;
  return (
    <div
      class={isVirtual ? "table virtual" : "table"}
      ref={visible.scroller}
      role="group"
      aria-label={label}
      tabIndex={0}
    >
      <table
        aria-label={label}
        aria-busy={order.isLoading}
        aria-rowcount={rows.length + 1}
        style={{ minWidth: `${minWidth}px` }}
      >
        <thead>
          <tr>
            {columns.map((column) => (
              <th
                key={column.title}
                class={column.kind}
                style={{ width: column.width ? `${column.width}px` : "auto" }}
                aria-sort={column.title === order.title ? order.direction : undefined}
              >
                {column.sortBy || column.loadSortKey ? (
                  <button type="button" onClick={() => sort(column)}>
                    {column.title}
                  </button>
                ) : (
                  <span class={column.kind === "actions" ? "offscreen" : ""}>{column.title}</span>
                )}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {spacer(start)}
          {order.rows.slice(start, end).map((row, i) => (
            <tr key={keyOf(row)} aria-rowindex={start + i + 2}>
              {columns.map(({ title, kind, cell }) => (
                <td key={title} class={kind}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
          {spacer(rows.length - end)}
        </tbody>
      </table>
    </div>
  );
}
