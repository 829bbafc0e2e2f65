// The scenario's background work. The first task that fails ends the run.

/** Ends a hang. It is the timeout of every wait and every client. */
export const deadlineMs = 600_000;

export class Tasks implements Disposable {
  readonly #failure = Promise.withResolvers<never>();
  #isStopped = false;

  /** Resolves like `work`, unless a task fails first. */
  guard<T>(work: Promise<T>): Promise<T> {
    return Promise.race([work, this.#failure.promise]);
  }

  fail(what: string, cause?: unknown): void {
    if (!this.#isStopped) this.#failure.reject(new Error(what, { cause }));
  }

  /** The result never rejects. */
  #watch(name: string, work: () => Promise<void>): Promise<void> {
    return work().catch((cause: unknown) => this.fail(`${name} failed`, cause));
  }

  spawn(name: string, work: () => Promise<void>): void {
    void this.#watch(name, work);
  }

  /** Returns a function that ends the loop and waits for its last step. */
  repeat(name: string, pauseMs: number, step: () => Promise<void> | void): () => Promise<void> {
    let isEnded = false;
    const loop = this.#watch(name, async () => {
      for (; !this.#isStopped && !isEnded; await Bun.sleep(pauseMs)) await step();
    });
    return () => {
      isEnded = true;
      return loop;
    };
  }

  [Symbol.dispose](): void {
    this.#isStopped = true;
  }
}

/** Prints a line with the time of day in UTC, as in the nodes' logs. */
export function report(line: string): void {
  console.log(`${new Date().toISOString().slice(11, 19)} ${line}`);
}

/** Polls until `probe` returns true. Any other value is the state to show during a long wait. */
export async function waitFor(
  what: string,
  probe: () => unknown,
  timeoutMs = deadlineMs,
): Promise<void> {
  const start = performance.now();
  for (let reportCount = 1; ;) {
    const state = await probe();
    if (state === true) return;
    const elapsedMs = performance.now() - start;
    const text = `waiting until ${what}: ${JSON.stringify(state)}`;
    if (elapsedMs > timeoutMs) throw new Error(`timed out after ${timeoutMs} ms ${text}`);
    if (elapsedMs > 30_000 * reportCount) {
      reportCount += 1;
      report(`  still ${text.slice(0, 600)}`);
    }
    await Bun.sleep(Math.min(700, 20 + elapsedMs / 8));
  }
}

/** Waits until each of the counts has grown by `step`. */
export function waitForGrowth(
  what: string,
  counts: () => readonly number[],
  step = 1,
  timeoutMs = deadlineMs,
): Promise<void> {
  const before = [...counts()];
  const hasGrown = () => counts().every((count, i) => count >= (before[i] ?? 0) + step);
  return waitFor(what, () => hasGrown() || { before, now: counts() }, timeoutMs);
}
