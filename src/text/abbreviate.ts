// Bounds error messages that repeat a client's text.

const marker = " [...] ";

/** Keeps the start and the end, which says what to do next. The result does not retain `text`. */
export function abbreviate(text: string, charsMax = 4096): string {
  if (text.length <= charsMax) return text;
  const half = Math.floor((charsMax - marker.length) / 2);
  const kept = text.slice(0, half) + marker + text.slice(-half);
  return copyOf(kept.toWellFormed());
}

/** The result of `slice` or `trim` keeps the whole string in memory, and a copy of it does not. */
export function copyOf(text: string): string {
  // Joining allocates a new string, unless there is only one part.
  return [text.slice(0, 1), text.slice(1)].join("");
}

/** The stack trace of a thrown value, for the log. Its message can repeat a client's text. */
export function stackOf(error: unknown): string {
  return abbreviate((error instanceof Error && error.stack) || String(error));
}
