// The scenario's background work. The first task that fails ends the run.

import { until } from "../harness/until.ts";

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

  spawn(name: string, work: () => Promise<void>): void {
    work().catch((cause: unknown) => this.fail(`${name} failed`, cause));
  }

  repeat(name: string, pauseMs: number, step: () => Promise<void> | void): void {
    this.spawn(name, async () => {
      while (!this.#isStopped) {
        await step();
        await Bun.sleep(pauseMs);
      }
    });
  }

  [Symbol.dispose](): void {
    this.#isStopped = true;
  }
}

/** Polls until `probe` returns true. Any other value is the state to show after a timeout. */
export async function waitFor(what: string, probe: () => unknown): Promise<void> {
  let state: unknown;
  const check = async (): Promise<boolean> => {
    state = await probe();
    return state === true || Bun.sleep(700).then(() => false);
  };
  await until(what, check, deadlineMs).catch((cause: unknown) => {
    throw new Error(`failed waiting until ${what}: ${JSON.stringify(state)}`, { cause });
  });
}
