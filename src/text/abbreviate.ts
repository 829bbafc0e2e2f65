// Bounds error messages that repeat a client's text.

const marker = " [...] ";

/** Keeps the start and the end, which says what to do next. The result does not retain `text`. */
export function abbreviate(text: string, charsMax = 4096): string {
  if (text.length <= charsMax) return text;
  const half = Math.floor((charsMax - marker.length) / 2);
  const kept = text.slice(0, half) + marker + text.slice(-half);
  // A slice would keep the whole string in memory.
  return kept.toWellFormed().split("").join("");
}

/** The stack trace of a thrown value, for the log. Its message can repeat a client's text. */
export function stackOf(error: unknown): string {
  return abbreviate((error instanceof Error && error.stack) || String(error));
}
