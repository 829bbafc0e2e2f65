// Responses that wait for room in the send buffer to a node. Their bytes are discarded meanwhile, and
// read again afterward. Partitions are served in round robin. The requesters bound their number.

import { FairQueue } from "../../../limits/fair_queue.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import type { Environment } from "../environment.ts";
import type { PeerChannel } from "./peer_channel.ts";

/** For one node. `canSend` does not bound this, because a send buffer accepts one frame of any size. */
const bytesPerTickMax = 8 * 1024 * 1024;

interface Wait {
  readonly bytes: number;
  readonly deadline: number;
  readonly done: (hasRoom: boolean) => void;
}

export class SendWaits {
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #queues = new Map<NodeId, FairQueue<Slot, Wait>>();

  constructor(env: Environment, peers: PeerChannel) {
    this.#peers = peers;
    this.#env = env;
  }

  canSend(to: NodeId, bytes: number): boolean {
    return bytes === 0 || this.#peers.canSend(to, bytes);
  }

  /** Returns false if the deadline, in monotonic ms, has passed. */
  wait(to: NodeId, slot: Slot, bytes: number, deadline: number): Steps<boolean> {
    return waitFor((done) => {
      const queue = this.#queues.get(to) ?? new FairQueue<Slot, Wait>();
      this.#queues.set(to, queue);
      queue.add(slot, { bytes, deadline, done });
    });
  }

  tick(): void {
    const ended: [Wait, boolean][] = [];
    for (const [to, queue] of this.#queues) {
      let bytes = 0;
      for (
        let next = queue.first;
        next !== undefined && bytes < bytesPerTickMax;
        next = queue.first
      ) {
        const isExpired = this.#env.now >= next.deadline;
        if (!isExpired && !this.canSend(to, (bytes += next.bytes))) break;
        if (isExpired) queue.cancel(next);
        else queue.take(next);
        ended.push([next, !isExpired]);
      }
      if (queue.size === 0) this.#queues.delete(to);
    }
    for (const [{ done }, hasRoom] of ended) done(hasRoom);
  }
}
