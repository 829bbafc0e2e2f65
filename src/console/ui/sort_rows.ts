// Sorts the rows of a table.

/** Null or undefined if the value is unknown. */
export type SortKey = string | number | null | undefined;

const collator = new Intl.Collator("en-US", { numeric: true });

/** Rows without a key come last in both directions, and equal rows keep their order. */
export function sortRows<T>(rows: readonly T[], keyOf: (row: T) => SortKey, sign: number): T[] {
  const keyed = rows.map((row) => ({ row, key: keyOf(row) ?? null }));
  keyed.sort(({ key: a }, { key: b }) => {
    if (a === null || b === null) return Number(a === null) - Number(b === null);
    if (typeof a === "number" && typeof b === "number") return sign * (a - b);
    return sign * collator.compare(String(a), String(b));
  });
  return keyed.map(({ row }) => row);
}
