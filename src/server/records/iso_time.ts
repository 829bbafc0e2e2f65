// Times as the HTTP API shows them.

/** The largest time that a Date can represent. */
export const timeMsMax = 8.64e15;

/** Formats epoch milliseconds as RFC 3339. Null if the timestamp is unset or out of range. */
export function isoTime(ms: number): string | null {
  return ms >= 0 && ms <= timeMsMax ? new Date(ms).toISOString() : null;
}
