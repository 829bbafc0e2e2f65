// Waits for a condition instead of sleeping for a fixed time.

const pollMsMin = 10;
const pollMsMax = 250;

/** Polls until `condition` is true. The deadline only ends a hang; it does not assert speed. */
export async function until(
  what: string,
  condition: () => Promise<boolean> | boolean,
  deadlineMs = 60_000,
): Promise<void> {
  const deadline = performance.now() + deadlineMs;
  for (;;) {
    const startMs = performance.now();
    if (await condition()) return;
    if (startMs > deadline)
      throw new Error(`timed out after ${deadlineMs} ms waiting until ${what}`);
    // An expensive condition, such as a CLI command, must leave the CPU to the servers.
    await Bun.sleep(Math.min(pollMsMax, pollMsMin + performance.now() - startMs));
  }
}
