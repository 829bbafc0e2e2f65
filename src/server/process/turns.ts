// A weighted semaphore whose waiters take turns by owner.

import { run, type Steps } from "../../base/steps.ts";

export class Turns {
  readonly #capacity: number;
  /** By owner, in the order of their turns. No queue is empty. */
  readonly #queues = new Map<string, { readonly weight: number; resume(): void }[]>();
  #used = 0;
  #isAdmitting = false;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /** Waits until `weight` fits. A weight above the capacity runs alone. The caller must bound the waiters. */
  *take(owner: string, weight: number): Steps {
    yield (resume) => {
      const queue = this.#queues.get(owner) ?? [];
      queue.push({ weight, resume });
      this.#queues.set(owner, queue);
      this.#admit();
    };
  }

  /** `take` for async code. */
  acquire(owner: string, weight: number): Promise<void> {
    return new Promise((resolve) => run(this.take(owner, weight), resolve));
  }

  /** Resumes the next waiters before it returns. */
  release(weight: number): void {
    this.#used -= weight;
    this.#admit();
  }

  #admit(): void {
    // A waiter can end within `resume`, and recursing through a long queue would overflow the stack.
    if (this.#isAdmitting) return;
    this.#isAdmitting = true;
    for (;;) {
      const [owner, queue] = this.#queues.entries().next().value ?? [];
      const next = queue?.[0];
      if (owner === undefined || queue === undefined || next === undefined) break;
      if (this.#used > 0 && this.#used + next.weight > this.#capacity) break;
      queue.shift();
      this.#queues.delete(owner);
      if (queue.length > 0) this.#queues.set(owner, queue);
      this.#used += next.weight;
      next.resume();
    }
    this.#isAdmitting = false;
  }
}
