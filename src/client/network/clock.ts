// The clock of the client's timeouts. It nearly stops while the process is frozen, as a serverless
// function is between two calls, because a node cannot be blamed for time in which the client did not run.
//
// It has no timer of its own. Whenever the client waits for a node, a connection's sweep or a retry reads
// the clock more often than every `gapMsMax`.

/** A longer time between two readings counts as this long. */
const gapMsMax = 1500;

let readAt = performance.now();
let skippedMs = 0;

/** Monotonic milliseconds, without the time in which the process was frozen. */
export function activeNow(): number {
  const now = performance.now();
  if (now - readAt > gapMsMax) skippedMs += now - readAt - gapMsMax;
  readAt = now;
  return now - skippedMs;
}
