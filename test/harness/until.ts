// Waits for a condition instead of sleeping for a fixed time.

const pollMs = 10;

/** Polls until `condition` is true. The deadline only ends a hang; it does not assert speed. */
export async function until(
  what: string,
  condition: () => Promise<boolean> | boolean,
  deadlineMs = 60_000,
): Promise<void> {
  const deadline = performance.now() + deadlineMs;
  while (!(await condition())) {
    if (performance.now() > deadline)
      throw new Error(`timed out after ${deadlineMs} ms waiting until ${what}`);
    await Bun.sleep(pollMs);
  }
}
