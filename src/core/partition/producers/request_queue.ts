// Producer state requests that wait for the local disk. A failover can bring one for every partition, and
// a load that ends or is canceled sends no notice. So a request waits only while its sender repeats it.

import type { NodeId, Slot } from "../../../base/ids.ts";
import { retryIntervalMs } from "../../../limits/limits.ts";
import type { Environment } from "../environment.ts";
import type { MessageOf } from "../peers/peer_messages.ts";

type Request = MessageOf<"snapshot-request" | "headers-request">;

interface Entry<T> {
  readonly from: NodeId;
  readonly message: T;
  readonly receivedAt: number;
}

/** Keeps the reader threads busy, and leaves most of their slots to consumers and repair. */
export const readsMax = 8;
const waitMsMax = 20 * retryIntervalMs;

export class RequestQueue<T extends Request> {
  readonly #env: Environment;
  readonly #read: (message: T) => void;
  /** In order of first arrival. This node's own go first, because it may query no other replica. */
  readonly #waiting = [new Map<string, Entry<T>>(), new Map<string, Entry<T>>()] as const;
  /** One read per partition. Null if the replica has been removed since. */
  readonly #reading = new Map<Slot, Entry<T> | null>();
  #completedCount = 0;

  constructor(env: Environment, read: (message: T) => void) {
    this.#env = env;
    this.#read = read;
  }

  /** Changes whenever a read completes, and is 0 if none is pending. */
  get progress(): number {
    return this.#reading.size === 0 ? 0 : this.#completedCount + 1;
  }

  isReading(slot: Slot): boolean {
    return this.#reading.has(slot);
  }

  /** Replaces the sender's waiting request for the partition. */
  add(from: NodeId, message: T): void {
    const running = this.#reading.get(message.slot);
    if (running?.from === from && running.message.request === message.request) return;
    const waiting = this.#waiting[from === this.#env.settings.nodeId ? 0 : 1];
    waiting.set(`${from}/${message.slot}`, { from, message, receivedAt: this.#env.now });
    this.#startReads();
  }

  /** Returns the request whose read has completed, or null if it needs no response. */
  complete(slot: Slot): Entry<T> | null {
    const entry = this.#reading.get(slot) ?? null;
    this.#reading.delete(slot);
    this.#completedCount += 1;
    this.#startReads();
    return entry;
  }

  remove(slot: Slot): void {
    if (this.isReading(slot)) this.#reading.set(slot, null);
    for (const waiting of this.#waiting)
      for (const [key, { message }] of waiting) if (message.slot === slot) waiting.delete(key);
  }

  #startReads(): void {
    for (const waiting of this.#waiting)
      for (const [key, entry] of waiting) {
        if (this.#reading.size === readsMax) return;
        if (this.isReading(entry.message.slot)) continue;
        waiting.delete(key);
        if (this.#env.now - entry.receivedAt > waitMsMax) continue;
        this.#reading.set(entry.message.slot, entry);
        this.#read(entry.message);
      }
  }
}
