// Builds the columns of a table.

import type { ComponentChildren } from "preact";
import { count } from "./format.ts";
import { State } from "./layout.tsx";
import { href } from "./location.ts";
import type { SortKey } from "./sort_rows.ts";

export interface Column<T> {
  readonly title: string;
  readonly cell: (row: T) => ComponentChildren;
  /** In pixels. Columns without a width share the remaining space. */
  readonly width?: number;
  /** For a column without a width: the space that it gets before optional columns are shown. */
  readonly minWidth?: number;
  /** Replaces `width` if the table is too wide even without its optional columns. */
  readonly narrowWidth?: number;
  /** `number` and `actions` are aligned right. */
  readonly kind?: "number" | "actions" | "mono" | "wrap";
  readonly sortBy?: (row: T) => SortKey;
  /** Replaces `sortBy` if each cell loads its own value. A sort then loads the values of all rows. */
  readonly loadSortKey?: (row: T, signal: AbortSignal) => Promise<SortKey>;
  /** Whether the first click sorts in descending order. By default, it does for numbers. */
  readonly isLargestFirst?: boolean;
  /** A table that is too wide hides the columns that have a priority, starting with the lowest. */
  readonly priority?: number;
}

export class Columns<T> {
  text(title: string, valueOf: (row: T) => string, width = 0): Column<T> {
    const cell = (row: T) => <span title={valueOf(row)}>{valueOf(row)}</span>;
    return { title, cell, sortBy: valueOf, ...(width > 0 && { width }) };
  }

  number(
    title: string,
    valueOf: (row: T) => number | null | undefined,
    width = 120,
    format = count,
  ): Column<T> {
    return {
      title,
      width,
      kind: "number",
      cell: (row) => format(valueOf(row)),
      sortBy: valueOf,
    };
  }

  /** Links each name to `/console/SECTION/NAME`, or to a tab of that page. */
  link(title: string, section: string, nameOf: (row: T) => string, ...tab: string[]): Column<T> {
    return {
      title,
      sortBy: nameOf,
      cell: (row) => (
        <a href={href(section, nameOf(row), ...tab)} title={nameOf(row)}>
          {nameOf(row)}
        </a>
      ),
    };
  }

  state(stateOf: (row: T) => string, width = 180): Column<T> {
    return {
      title: "State",
      width,
      sortBy: stateOf,
      cell: (row) => <State value={stateOf(row)} />,
    };
  }

  actions(width: number, cell: (row: T) => ComponentChildren): Column<T> {
    return { title: "Actions", kind: "actions", width, cell };
  }

  optional(column: Column<T>, priority = 0): Column<T> {
    return { ...column, priority };
  }
}
