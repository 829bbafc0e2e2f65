// The order of a table's rows. It lives in the URL, as in `?sort.groups=-lag`.

import { useMemo } from "preact/hooks";
import { usePolled } from "../api/queries.ts";
import type { Column } from "./columns.tsx";
import { useParams } from "./location.ts";
import { type SortKey, sortRows } from "./sort_rows.ts";

/** A browser opens six connections to a node, and the page needs some for its other requests. */
const loadConcurrency = 4;
/** Keys that take a request per row are refreshed at this pace, which keeps an open tab cheap. */
const refreshMsPerRow = 500;

function slugOf(title: string): string {
  return title.toLowerCase().replace(/\W+/g, "-");
}

export function useOrder<T>(
  label: string,
  rows: readonly T[],
  columns: readonly Column<T>[],
  keyOf: (row: T) => string | number,
) {
  const name = `sort.${slugOf(label)}`;
  const [params, update] = useParams({ [name]: "" });
  const value = params[name] ?? "";
  const isDescending = value.startsWith("-");
  const column = columns.find(({ title }) => slugOf(title) === value.replace(/^-/, ""));
  const { sortBy, loadSortKey } = column ?? {};
  const loadKeys = async (signal: AbortSignal) => {
    const keys = new Map<string | number, SortKey>();
    const waiting = rows.values();
    const work = async () => {
      for (const row of waiting) {
        signal.throwIfAborted();
        keys.set(keyOf(row), await loadSortKey?.(row, signal).catch(() => null));
      }
    };
    if (loadSortKey) await Promise.all(Array.from({ length: loadConcurrency }, work));
    return keys;
  };
  const loaded = usePolled(
    loadSortKey ? ["order", label, column?.title, params["q"] ?? ""] : ["order"],
    loadKeys,
    loadSortKey ? Math.max(5000, refreshMsPerRow * rows.length) : 0,
    loadSortKey !== undefined && rows.length > 0,
  ).data;
  const sorted = useMemo(() => {
    const by = sortBy ?? (loaded && ((row: T) => loaded.get(keyOf(row))));
    return by ? sortRows(rows, by, isDescending ? -1 : 1) : rows;
  }, [rows, value, loaded]);
  const toggle = (next: Column<T>) => {
    const isLargestFirst = next.isLargestFirst ?? next.kind === "number";
    const isNextDescending = next.title === column?.title ? !isDescending : isLargestFirst;
    update({ [name]: `${isNextDescending ? "-" : ""}${slugOf(next.title)}` });
  };
  return {
    rows: sorted,
    title: column?.title,
    direction: isDescending ? ("descending" as const) : ("ascending" as const),
    isLoading: loadSortKey !== undefined && loaded === undefined,
    toggle,
  };
}
