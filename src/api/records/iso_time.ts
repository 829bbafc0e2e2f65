// Times as the HTTP API shows them.

/** The largest time that a Date can represent. */
export const timeMsMax = 8.64e15;

/** The records of a batch mostly have one timestamp, which is slow to format. */
let last: { readonly ms: number; readonly text: string | null } = { ms: -1, text: null };

/** Formats epoch milliseconds as RFC 3339. Null if the timestamp is unset or out of range. */
export function isoTime(ms: number): string | null {
  if (ms !== last.ms)
    last = { ms, text: ms >= 0 && ms <= timeMsMax ? new Date(ms).toISOString() : null };
  return last.text;
}
