// Work that spans many steps is written as a generator, with `yield*` where other code would use
// `await`. Unlike a promise it resumes inside the step that completes the wait, so it is deterministic
// and may use effects. The metadata can change across every `yield*`.

import { elementAt } from "./arrays.ts";

export type Steps<T = void> = Generator<(resume: () => void) => void, T, void>;

/** Suspends until `start` calls `done`, which it must do exactly once. */
export function* waitFor<T>(start: (done: (result: T) => void) => void): Steps<T> {
  const results: T[] = [];
  yield (resume) =>
    start((result) => {
      results.push(result);
      resume();
    });
  return elementAt(results, 0);
}

/** Runs `steps` and passes their result to `done`. After each wait, `interrupt` may supply it instead. */
export function run<T>(
  steps: Steps<T>,
  done: (result: T) => void,
  interrupt: () => T | undefined = () => undefined,
): void {
  let isRunning = false;
  let isResumed = false;
  // A wait can end within its own `start`. Recursing then would let a long job overflow the stack.
  const advance = (): void => {
    isRunning = true;
    for (let next = steps.next(); ; next = steps.next()) {
      if (next.done === true) return done(next.value);
      isResumed = false;
      next.value(resume);
      if (!isResumed) break;
      const result = interrupt();
      if (result !== undefined) return done(result);
    }
    isRunning = false;
  };
  const resume = (): void => {
    isResumed = true;
    if (isRunning) return;
    const result = interrupt();
    if (result === undefined) advance();
    else done(result);
  };
  advance();
}

/** Runs the steps concurrently, and returns their results in the same order. */
export function* all<T>(each: readonly Steps<T>[]): Steps<T[]> {
  const results: T[] = [];
  let count = 0;
  if (each.length > 0)
    yield (resume) => {
      for (const [i, steps] of each.entries())
        run(steps, (result) => {
          results[i] = result;
          count += 1;
          if (count === each.length) resume();
        });
    };
  return results;
}

/** A condition variable. */
export class Signal {
  readonly #waiters: (() => void)[] = [];

  *wait(): Steps {
    yield (resume) => this.#waiters.push(resume);
  }

  notify(): void {
    if (this.#waiters.length > 0) for (const resume of this.#waiters.splice(0)) resume();
  }
}
