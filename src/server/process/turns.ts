// A weighted semaphore whose waiters take turns by owner.

import { elementAt } from "../../base/arrays.ts";
import { Budget } from "../../limits/budget.ts";
import { run, type Steps } from "../../base/steps.ts";

export class Turns {
  readonly #capacity: number;
  /** By owner, in the order of their turns. No queue is empty. */
  readonly #queues = new Map<string, { readonly weight: number; resume(): void }[]>();
  /** By owner. Null without `allowsOverdraft`. */
  readonly #held: Budget | null;
  #used = 0;
  #isAdmitting = false;

  /**
   * With `allowsOverdraft`, an owner that holds nothing does not wait for the holders to end, unless
   * they exceed the capacity. The sum then exceeds it by at most one weight.
   */
  constructor(capacity: number, { allowsOverdraft = false } = {}) {
    this.#capacity = capacity;
    this.#held = allowsOverdraft ? new Budget(Infinity) : null;
  }

  /** Waits until `weight` fits. Any weight fits if nothing is held. The caller must bound the waiters. */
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

  /** Resumes the next waiters before it returns. `allowsOverdraft` requires the `owner`. */
  release(weight: number, owner = ""): void {
    this.#used -= weight;
    this.#held?.charge(owner, -weight);
    this.#admit();
  }

  /** The owner whose first waiter may run now. */
  #nextOwner(): string | undefined {
    for (const [owner, queue] of this.#queues) {
      if (this.#used === 0 || this.#used + elementAt(queue, 0).weight <= this.#capacity)
        return owner;
      if (this.#held === null || this.#used > this.#capacity) return undefined;
      if (this.#held.heldBy(owner) === 0) return owner;
    }
    return undefined;
  }

  #admit(): void {
    // A waiter can end within `resume`, and recursing through a long queue would overflow the stack.
    if (this.#isAdmitting) return;
    this.#isAdmitting = true;
    for (;;) {
      const owner = this.#nextOwner();
      const queue = owner === undefined ? undefined : this.#queues.get(owner);
      const next = queue?.shift();
      if (owner === undefined || queue === undefined || next === undefined) break;
      this.#queues.delete(owner);
      if (queue.length > 0) this.#queues.set(owner, queue);
      this.#used += next.weight;
      this.#held?.charge(owner, next.weight);
      next.resume();
    }
    this.#isAdmitting = false;
  }
}
