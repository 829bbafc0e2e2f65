// Virtual time. Events run in order of due time, and ties in the order they were scheduled.

interface Event {
  readonly dueMs: number;
  readonly sequence: number;
  readonly run: () => void;
}

export class Clock {
  /** A binary min-heap. */
  readonly #events: Event[] = [];
  #sequence = 0;
  #hash = 0;
  /** Milliseconds since the start of the run. */
  now = 0;
  /** Events executed so far. */
  steps = 0;

  /** A 32-bit hash of the time and order of every event, and of every value passed to `mix`. */
  get traceHash(): number {
    return this.#hash >>> 0;
  }

  mix(value: number): void {
    this.#hash = Math.imul(this.#hash ^ value, 0x01000193) ^ (this.#hash >>> 15);
  }

  schedule(delayMs: number, run: () => void): void {
    const event = { dueMs: this.now + delayMs, sequence: this.#sequence++, run };
    let index = this.#events.length;
    while (index > 0) {
      const parent = this.#events[(index - 1) >> 1];
      if (parent === undefined || isBefore(parent, event)) break;
      this.#events[index] = parent;
      index = (index - 1) >> 1;
    }
    this.#events[index] = event;
  }

  /** Runs every event that is due at or before `untilMs`. */
  runTo(untilMs: number): void {
    while (this.step(untilMs));
    this.now = untilMs;
  }

  /** Runs the next event. Returns false if none is due at or before `untilMs`. */
  step(untilMs: number): boolean {
    const event = this.#events[0];
    if (event === undefined || event.dueMs > untilMs) return false;
    this.#removeFirst();
    this.now = event.dueMs;
    this.steps += 1;
    this.mix(Math.imul(event.sequence, 0x9e3779b1) ^ (event.dueMs * 1000));
    event.run();
    return true;
  }

  #removeFirst(): void {
    const events = this.#events;
    const last = events.pop();
    if (last === undefined || events.length === 0) return;
    let index = 0;
    for (let childIndex = 1; childIndex < events.length; childIndex = 2 * index + 1) {
      let child = events[childIndex] ?? last;
      const sibling = events[childIndex + 1];
      if (sibling !== undefined && isBefore(sibling, child)) {
        child = sibling;
        childIndex += 1;
      }
      if (isBefore(last, child)) break;
      events[index] = child;
      index = childIndex;
    }
    events[index] = last;
  }
}

function isBefore(a: Event, b: Event): boolean {
  return a.dueMs < b.dueMs || (a.dueMs === b.dueMs && a.sequence < b.sequence);
}
