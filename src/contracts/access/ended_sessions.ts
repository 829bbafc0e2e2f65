// The session tokens of a user that have logged out (ADR 52). A token is identified by its expiry, and
// the list is in ascending order. It is bounded: once it is full, its first entry also ends all older tokens.

/** Only more logouts than this within a token's lifetime end another session of the user. */
const endedSessionsMax = 32;

export function hasSessionEnded(ended: readonly number[], expiresAt: number): boolean {
  const [first = 0] = ended;
  return ended.includes(expiresAt) || (ended.length >= endedSessionsMax && expiresAt < first);
}

export function withSessionEnded(ended: readonly number[], expiresAt: number): readonly number[] {
  if (hasSessionEnded(ended, expiresAt)) return ended;
  return [...ended, expiresAt].sort((a, b) => a - b).slice(-endedSessionsMax);
}
