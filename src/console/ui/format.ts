// Formats numbers, sizes and times for display.

const integers = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const rounded = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat("en-US", {
  notation: "compact",
  compactDisplay: "long",
  maximumSignificantDigits: 3,
});
const byteUnits = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const timeUnits = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["min", 60_000],
  ["s", 1000],
] as const;

type Maybe = number | null | undefined;
export const unknown = "–";

export function count(value: Maybe): string {
  return typeof value === "number" ? integers.format(value) : unknown;
}

/** Fits a column at any size: `999,999,999`, and then `1.23 billion`. */
export function largeCount(value: number): string {
  return value < 1e9 ? count(value) : compact.format(value);
}

export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

export function bytes(value: Maybe): string {
  if (typeof value !== "number") return unknown;
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${rounded.format(value / 1024 ** power)} ${byteUnits[power]}`;
}

/** A rate per second, with decimals if it is low. */
export function rate(value: Maybe): string {
  return typeof value === "number" && value < 10 ? `${Number(value.toFixed(1))}` : count(value);
}

export function byteRate(value: Maybe): string {
  return typeof value === "number" ? `${bytes(Math.round(value))}/s` : unknown;
}

export function duration(ms: Maybe): string {
  if (typeof ms !== "number") return unknown;
  const [unit, size] = timeUnits.find((each) => ms >= each[1]) ?? ["ms", 1];
  return `${rounded.format(ms / size)} ${unit}`;
}

/** The browser's time zone at that time: `UTC`, `UTC-8` or `UTC+5:30`. */
export function zoneOf(date: Date): string {
  const offset = Math.round(date.getTimezoneOffset());
  if (!offset) return "UTC";
  const hours = Math.floor(Math.abs(offset) / 60);
  const minutes = Math.abs(offset) % 60;
  return `UTC${offset < 0 ? "+" : "-"}${hours}${minutes === 0 ? "" : `:${String(minutes).padStart(2, "0")}`}`;
}

/** `2026-01-02 03:04:05.678 UTC+1`, in the browser's time zone. */
export function localTime(iso: string | null): string {
  const date = new Date(iso ?? "");
  const shifted = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  return Number.isNaN(shifted.getTime())
    ? unknown
    : `${shifted.toISOString().replace("T", " ").slice(0, -1)} ${zoneOf(date)}`;
}

/** Of a column of `localTime`, in pixels. */
export const timeWidth = 216 + 8 * zoneOf(new Date()).length;

export function sum<T>(rows: readonly T[], valueOf: (row: T) => number): number {
  return rows.reduce((total, row) => total + valueOf(row), 0);
}

/** Case-insensitive substring search. */
export function contains(text: string, search: string): boolean {
  return text.toLowerCase().includes(search.toLowerCase());
}

/** The names that contain `search`: the exact one, those that start with it, and then the rest. */
export function rankMatches<T>(
  rows: readonly T[],
  nameOf: (row: T) => string,
  search: string,
): T[] {
  const wanted = search.toLowerCase();
  const rankOf = (name: string) =>
    name === search
      ? 0
      : name.toLowerCase() === wanted
        ? 1
        : name.toLowerCase().startsWith(wanted)
          ? 2
          : 3;
  return rows
    .filter((row) => contains(nameOf(row), search))
    .sort((a, b) => rankOf(nameOf(a)) - rankOf(nameOf(b)));
}

/** `orders: 0, 2; clicks: 1` */
export function partitionList(all: readonly { topic: string; partition: number }[]): string {
  const topics = [...Map.groupBy(all, ({ topic }) => topic)].map(([topic, rows]) => {
    const indexes = rows.map(({ partition }) => partition).sort((a, b) => a - b);
    return `${topic}: ${indexes.join(", ")}`;
  });
  return topics.sort().join("; ") || "none";
}
