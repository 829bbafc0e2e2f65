// A sortable table. A long one renders only the visible rows, which then have a fixed height.

import {
  elementScroll,
  observeElementOffset,
  observeElementRect,
  Virtualizer,
} from "@tanstack/virtual-core";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Column, Columns } from "./columns.tsx";

interface Props<T> {
  readonly label: string;
  readonly rows: readonly T[];
  readonly keyOf: (row: T) => string | number;
  readonly columns: (column: Columns<T>) => readonly Column<T>[];
  readonly empty?: ComponentChildren;
}

/** Equals the cell height in table.css. */
const rowHeight = 42;
const flexibleWidthMin = 170;
const narrowScreen = matchMedia("(max-width: 760px)");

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
  useLayoutEffect(() => {
    narrowScreen.addEventListener("change", rerender);
    return () => narrowScreen.removeEventListener("change", rerender);
  }, []);
  const indexes = virtualizer.getVirtualIndexes();
  return { scroller, start: indexes[0] ?? 0, end: (indexes.at(-1) ?? 0) + 1 };
}

export function Table<T>(props: Props<T>) {
  const { label, rows, keyOf } = props;
  const columns = props.columns(new Columns()).flatMap((column) => {
    if (!narrowScreen.matches) return column;
    return column.isOptional
      ? []
      : { ...column, ...(column.narrowWidth && { width: column.narrowWidth }) };
  });
  const [order, setOrder] = useState({ title: "", sign: 1 });
  const sorted = useMemo(() => {
    const by = columns.find(({ title }) => title === order.title)?.sortBy;
    if (by === undefined) return rows;
    return rows.toSorted((a, b) => order.sign * (Number(by(a) > by(b)) - Number(by(a) < by(b))));
  }, [rows, order]);
  const visible = useVisibleRange(rows.length);
  if (rows.length === 0) return <>{props.empty}</>;
  const isVirtual = rows.length > 30 && columns.every(({ kind }) => kind !== "wrap");
  const { start, end } = isVirtual ? visible : { start: 0, end: rows.length };
  const minWidth = columns.reduce((total, { width }) => total + (width ?? flexibleWidthMin), 0);
  const direction = order.sign > 0 ? "ascending" : "descending";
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
        aria-rowcount={rows.length + 1}
        style={{ minWidth: `${minWidth}px` }}
      >
        <thead>
          <tr>
            {columns.map(({ title, width, kind, sortBy }) => (
              <th
                class={kind}
                style={{ width: width ? `${width}px` : "auto" }}
                aria-sort={title === order.title ? direction : undefined}
              >
                {sortBy ? (
                  <button
                    type="button"
                    onClick={() =>
                      setOrder({ title, sign: title === order.title ? -order.sign : 1 })
                    }
                  >
                    {title}
                  </button>
                ) : (
                  <span class={kind === "actions" ? "offscreen" : ""}>{title}</span>
                )}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {spacer(start)}
          {sorted.slice(start, end).map((row, i) => (
            <tr key={keyOf(row)} aria-rowindex={start + i + 2}>
              {columns.map(({ kind, cell }) => (
                <td class={kind}>{cell(row)}</td>
              ))}
            </tr>
          ))}
          {spacer(rows.length - end)}
        </tbody>
      </table>
    </div>
  );
}
