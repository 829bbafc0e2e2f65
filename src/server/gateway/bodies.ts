// The memory budget and the deadline for request bodies that are being read.

import { frameMsMax, httpBodiesBytesMax } from "../../base/limits.ts";
import { busy, Problem } from "./problems.ts";

/** A request whose body is awaited. */
export interface Reading {
  /** Monotonic ms when that began. */
  readonly since: number;
  /** The body did not come in time. */
  late(): void;
}

/** The bodies that are being read: their memory, and how long they take. */
export class Bodies {
  readonly #now: () => number;
  #bytes = 0;
  /** In the order in which they began. */
  readonly #readings = new Set<Reading>();

  constructor(now: () => number) {
    this.#now = now;
  }

  /** The problem is thrown when there is no memory left. */
  reserve(bytes: number): void {
    if (this.#bytes + bytes > httpBodiesBytesMax) throw busy();
    this.#bytes += bytes;
  }

  release(bytes: number): void {
    this.#bytes -= bytes;
  }

  await(reading: Reading): void {
    this.#readings.add(reading);
  }

  arrived(reading: Reading): void {
    this.#readings.delete(reading);
  }

  /** The outcome of a body that comes in time. */
  inTime<T>(body: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const reading = { since: this.#now(), late: () => reject(slowBody()) };
      this.await(reading);
      body.then(resolve, reject).finally(() => this.arrived(reading));
    });
  }

  /** Called about once a second: gives up what drips, which would hold its memory from others. */
  sweep(now: number): void {
    for (const reading of this.#readings) {
      if (now - reading.since <= frameMsMax) return;
      this.#readings.delete(reading);
      reading.late();
    }
  }
}

export function slowBody(): Problem {
  return new Problem(
    "slow-body",
    `the body was not whole within ${frameMsMax} ms. Send it faster, or in parts.`,
  );
}
