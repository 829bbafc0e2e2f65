// Checks passwords and token signatures one at a time, so that a flood of logins occupies at most one
// core. The addresses take turns, so that a flood delays another address by only one check.

export class HashQueue {
  /** By address, in the order of their turns. No set is empty. */
  readonly #waiting = new Map<string, Set<() => Promise<void>>>();
  #isRunning = false;

  /** If `signal` fires before the address has its turn, the promise never settles. */
  run<T>(address: string, signal: AbortSignal, hash: () => Promise<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    if (signal.aborted) return promise;
    const job = () => hash().then(resolve, reject);
    const jobs = this.#waiting.get(address) ?? new Set();
    this.#waiting.set(address, jobs.add(job));
    signal.addEventListener("abort", () => {
      if (jobs.delete(job) && jobs.size === 0) this.#waiting.delete(address);
    });
    if (!this.#isRunning) void this.#drain();
    return promise;
  }

  async #drain(): Promise<void> {
    this.#isRunning = true;
    for (const [address, jobs] of this.#waiting) {
      const [job] = jobs;
      if (job !== undefined) jobs.delete(job);
      this.#waiting.delete(address);
      if (jobs.size > 0) this.#waiting.set(address, jobs);
      await job?.();
    }
    this.#isRunning = false;
  }
}
