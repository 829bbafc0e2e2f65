// Applies one change to each of the rows that a user has seen.

/** `change` returns how many things it has changed, and this returns the sum. An error says how far it got. */
export async function changeEach<T>(
  rows: readonly T[],
  change: (row: T) => Promise<number>,
): Promise<number> {
  let changedCount = 0;
  for (const row of rows) {
    try {
      changedCount += await change(row);
    } catch (error) {
      if (changedCount > 0 && error instanceof Error)
        error.message += ` ${changedCount} of ${rows.length} had changed before this error.`;
      throw error;
    }
  }
  return changedCount;
}
