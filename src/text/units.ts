// Durations and sizes with units, such as "7d" and "10GiB".

const msPerUnit: ReadonlyMap<string, number> = new Map([
  ["ns", 1e-6],
  ["us", 1e-3],
  ["µs", 1e-3],
  ["ms", 1],
  ["s", 1000],
  ["m", 60_000],
  ["min", 60_000],
  ["h", 3_600_000],
  ["d", 86_400_000],
  ["w", 604_800_000],
  ["sec", 1000],
  ["second", 1000],
  ["minute", 60_000],
  ["hour", 3_600_000],
  ["day", 86_400_000],
  ["week", 604_800_000],
]);

const bytesPerUnit: ReadonlyMap<string, number> = new Map([
  ["", 1],
  ["b", 1],
  ...["k", "m", "g", "t"].flatMap((prefix, i): [string, number][] => [
    [prefix, 1024 ** (i + 1)],
    [`${prefix}i`, 1024 ** (i + 1)],
    [`${prefix}ib`, 1024 ** (i + 1)],
    [`${prefix}b`, 1000 ** (i + 1)],
  ]),
]);

/** A number with a unit, or hours, minutes and seconds as on a clock, which come last. */
const durationTerm =
  /(\d{1,20}(?:\.\d{1,20})?) ?([a-zµ]{1,7})(?:,? (?!$))?|(\d{1,9}):([0-5]\d):([0-5]\d(?:\.\d{1,9})?)$/gy;

/**
 * Returns the ms of "500ms", "1h30m", "1w", "7 days", or of Python's "1 day, 2:30:00" and PostgreSQL's
 * "1 day 02:30:00". Returns null for anything else, such as a month or a year, whose length varies.
 */
export function msOf(text: string): number | null {
  const trimmed = text.trim();
  let ms = 0;
  let end = 0;
  let previousUnit = Infinity;
  for (const [term, digits, name, hours, minutes, seconds] of trimmed.matchAll(durationTerm)) {
    const unit = msPerUnit.get(name?.replace(/(?<=.{3})s$/, "") ?? "h");
    // In "1m2d", the first unit would mean a month.
    if (unit === undefined || unit >= previousUnit) return null;
    ms += unit * Number(digits ?? Number(hours) + Number(minutes) / 60 + Number(seconds) / 3600);
    [end, previousUnit] = [end + term.length, unit];
  }
  return end > 0 && end === trimmed.length ? Math.round(ms) : null;
}

/** Reads a count per duration, such as "10/s", "100/min" or "3000/30d". Returns null for anything else. */
export function rateOf(text: string): { readonly max: number; readonly perMs: number } | null {
  const [, digits, period = ""] = /^(\d{1,15}) ?\/ ?(.+)$/.exec(text.trim()) ?? [];
  const max = Number(digits);
  const perMs = msOf(/^[a-z]+$/.test(period) ? `1${period}` : period);
  return max > 0 && perMs !== null && perMs > 0 ? { max, perMs } : null;
}

/** What `rateOf` reads, for an error message. */
export const rateExamples = "10/s, 100/min or 3000/30d";

/** Returns the bytes of "100", "64k", "1Gi", "10GiB" or "2GB", or null. */
export function bytesOf(text: string): number | null {
  const [, digits, name = ""] =
    /^(\d{1,20}(?:\.\d{1,20})?) ?([a-z]{0,3})$/i.exec(text.trim()) ?? [];
  const unit = bytesPerUnit.get(name.toLowerCase());
  return digits === undefined || unit === undefined ? null : Math.round(Number(digits) * unit);
}

/** By the last word of a config's name. */
const msPerConfigUnit: Readonly<Record<string, number>> = {
  ms: 1,
  seconds: 1000,
  minutes: 60_000,
  hours: 3_600_000,
};

/**
 * Converts a value with a unit to the number that a config or setting takes, which the name implies.
 * Returns any other value unchanged, so that the config's own validation reports it.
 */
export function withoutUnit(name: string, text: string): string {
  if (!/[a-z:]/i.test(text)) return text;
  const [, timeUnit = ""] = /[._](ms|seconds|minutes|hours)$/.exec(name) ?? [];
  const isSize = /[._](bytes|size|(throttled|repair)[._]rate)$|[._]bytes[._]/.test(name);
  const isMemberCount = /group[._]/.test(name) && /max[._]size$/.test(name);
  const value =
    timeUnit !== ""
      ? (msOf(text) ?? Number.NaN) / (msPerConfigUnit[timeUnit] ?? 1)
      : isSize && !isMemberCount
        ? bytesOf(text)
        : null;
  return Number.isSafeInteger(value) ? String(value) : text;
}

/** Rounds to the one unit that a person would use: "45 s", "12 min", "5 h" or "3 d". */
export function roughDuration(ms: number): string {
  const unit = ["d", "h", "min"].find((name) => ms >= 2 * (msPerUnit.get(name) ?? 0)) ?? "s";
  return `${Math.round(ms / (msPerUnit.get(unit) ?? 1))} ${unit}`;
}

/** Such as "1d12h" or "1s500ms", which `msOf` reads. */
export function exactDuration(ms: number): string {
  let text = "";
  let rest = ms;
  for (const name of ["d", "h", "m", "s", "ms"]) {
    const unit = msPerUnit.get(name) ?? 1;
    if (rest >= unit) text += `${Math.floor(rest / unit)}${name}`;
    rest %= unit;
  }
  return text || "0s";
}

/** 612431 -> "612,431". */
export function count(value: number): string {
  return Math.round(value).toLocaleString("en-US");
}
