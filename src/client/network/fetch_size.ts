// Sizes a fetch by what its connection has just delivered. Nothing in a response can be used before all of it
// has arrived, and meanwhile the locks of its jobs run out and its connection carries nothing else.

/** A response to a fetch. */
export interface Transfer {
  readonly bytes: number;
  /** From its first byte to its last, which leaves out the round trip and the wait for records. */
  readonly ms: number;
}

/** For a new connection, and after a small response, which says nothing about the link. */
const initialBytes = 128 * 1024;
const growthMax = 4;

/** Returns the `maxBytes` with which the next response takes at most about `targetMs`. */
export function nextFetchBytes(last: Transfer, targetMs = 1000): number {
  if (last.ms * growthMax <= targetMs) return Math.max(initialBytes, last.bytes * growthMax);
  // A broker sends the first batch whatever its size (KIP-74).
  return Math.ceil((last.bytes * targetMs) / last.ms);
}

/** A consumer holds no locks, and a pause of its own thread must not look like a slow link. */
const consumerTargetMs = 5000;

/** For the first fetch from a node. It arrives within `consumerTargetMs` at 2 Mbit/s. */
export const firstConsumerLimit = 1024 * 1024;

/**
 * Returns a consumer's limit after the response `last`. Only a response that was too slow lowers it, so a
 * fast link reaches the configured size after a few fetches, and keeps it.
 */
export function nextConsumerLimit(limit: number, last: Transfer): number {
  const bytes = nextFetchBytes(last, consumerTargetMs);
  return last.ms > consumerTargetMs ? bytes : Math.max(limit, bytes);
}
