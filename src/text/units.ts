// Times, and durations and sizes with units, such as "7d" and "10GiB".

const msPerUnit: ReadonlyMap<string, number> = new Map([
  ["ms", 1],
  ["s", 1000],
  ["m", 60_000],
  ["min", 60_000],
  ["h", 3_600_000],
  ["d", 86_400_000],
  ["second", 1000],
  ["minute", 60_000],
  ["hour", 3_600_000],
  ["day", 86_400_000],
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

function parse(text: string, unitOf: (name: string) => number | undefined): number | null {
  const [, digits, name = ""] =
    /^(\d{1,20}(?:\.\d{1,20})?) ?([a-z]{0,7})$/i.exec(text.trim()) ?? [];
  const unit = unitOf(name);
  return digits === undefined || unit === undefined ? null : Math.round(Number(digits) * unit);
}

/** Returns the ms of "500ms", "10s", "5m", "2h", "7d" or "7 days", or null. "1M" could mean a month. */
export function msOf(text: string): number | null {
  return parse(text, (name) => msPerUnit.get(name.replace(/(?<=.{3})s$/, "")));
}

/** Returns the bytes of "100", "64k", "1Gi", "10GiB" or "2GB", or null. */
export function bytesOf(text: string): number | null {
  return parse(text, (name) => bytesPerUnit.get(name.toLowerCase()));
}

/** Also accepts years after 9999, which the HTTP API can return. */
const rfc3339 =
  /^(?:\+\d{2})?\d{4}-(?!02-3|(?:0[469]|11)-31)\d{2}-(?:[0-2]\d|3[01])T\d{2}:\d{2}:\d{2}(?:\.\d+)?(?:Z|[+-]\d{2}:\d{2})$/i;

/** Check this before parsing a time, because JavaScript accepts other formats and February 31. */
export function isRfc3339(text: string): boolean {
  if (!rfc3339.test(text)) return false;
  if (!text.includes("-02-29")) return true;
  const year = Number.parseInt(text, 10);
  return year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0);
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
  if (!/[a-z]\s*$/i.test(text)) return text;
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

/** 612431 -> "612,431". */
export function count(value: number): string {
  return Math.round(value).toLocaleString("en-US");
}
