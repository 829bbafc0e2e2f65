// The grammar of a point in time, for all interfaces: RFC 3339, and the variants that other tools print.

const timeCharsMax = 80;

/** The forms that `Temporal` does not read as they are. Go prints "… +0100 CET m=+0.01". */
const looseForm =
  /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d)?)(\.\d{1,9})?\d*)? ?(?:(Z|UTC|GMT)|([+-][\d:]+)(?: [\w+-]+)?)?(?: m=[+-][\d.]+)?$/i;

/** A query string has turned the "+" of the offset into a space. */
const lostPlusForm = /:\d\d(?:\.\d+)? \d\d(?::?\d\d)?$/;

const example = "2026-01-02T03:04:05Z or 2026-01-02 04:04:05+01:00";
const invalid = `is not a timestamp. Use a format like ${example}`;

function instantOf(text: string): number {
  try {
    return Temporal.Instant.from(text).epochMilliseconds;
  } catch (error) {
    if (error instanceof RangeError) return Number.NaN;
    throw error;
  }
}

/**
 * Returns Unix ms, or the rest of a sentence about the text that says what is wrong. A time needs a zone,
 * unless `defaultZone` is "Z". A date is then its midnight in UTC.
 */
export function parseTime(text: string, defaultZone: "Z" | null = null): number | string {
  if (text.length > timeCharsMax) return invalid;
  let ms = instantOf(text);
  if (Number.isNaN(ms)) {
    if (lostPlusForm.test(text)) return 'has no sign before its offset. In a URL, write "+" as %2B';
    const [, date, time = "00:00", fraction = "", utc, offset] = looseForm.exec(text) ?? [];
    const zone = utc === undefined ? (offset ?? defaultZone) : "Z";
    ms = date === undefined ? ms : instantOf(`${date}T${time}${fraction}${zone ?? "Z"}`);
    if (Number.isNaN(ms)) return invalid;
    if (zone === null) return `has no time zone. Add Z for UTC, or an offset, as in ${example}`;
  }
  return ms >= 0 ? ms : "is before 1970";
}

/** As seconds, these numbers are times from 1973 on. As milliseconds, they are times up to 1973. */
const secondsMin = 1e8;
const secondsEnd = 1e11;

/**
 * Returns the rest of a sentence about a number that is evidently a time in seconds instead of
 * milliseconds, or null. Lower numbers are the times of a test.
 */
export function findSecondsProblem(time: number): string | null {
  if (!(time >= secondsMin && time < secondsEnd)) return null;
  return `must be in milliseconds since 1970, not in seconds. Write ${Math.round(time * 1000)} instead of ${time}`;
}
