// Builds the columns of a table.

import type { ComponentChildren } from "preact";
import { count } from "./format.ts";
import { State } from "./layout.tsx";
import { href } from "./location.ts";

export interface Column<T> {
  readonly title: string;
  readonly cell: (row: T) => ComponentChildren;
  /** In pixels. Columns without a width share the remaining space. */
  readonly width?: number;
  /** Replaces `width` on narrow screens. */
  readonly narrowWidth?: number;
  /** `number` and `actions` are aligned right. */
  readonly kind?: "number" | "actions" | "mono" | "wrap";
  readonly sortBy?: (row: T) => string | number;
  /** Hidden on narrow screens. */
  readonly isOptional?: boolean;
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
      sortBy: (row) => valueOf(row) ?? -1,
    };
  }

  /** Links each name to `/console/SECTION/NAME`. */
  link(title: string, section: string, nameOf: (row: T) => string): Column<T> {
    return {
      title,
      sortBy: nameOf,
      cell: (row) => (
        <a href={href(section, nameOf(row))} title={nameOf(row)}>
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

  optional(column: Column<T>): Column<T> {
    return { ...column, isOptional: true };
  }
}
