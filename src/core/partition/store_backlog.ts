// Keeps the batches that arrive from leaders while the staging ring is full, so that they need not be
// sent again. The leaders' send windows bound the backlog, and so does the `replication` pool. To
// the replication protocol, this is only a delay in the network.

import type { NodeId, TopicId } from "../../base/ids.ts";
import { creditRequiredMax } from "../../limits/limits.ts";
import type { DiskCredit } from "./disk_credit.ts";
import type { Environment } from "./environment.ts";
import type { AnyMessage } from "./peers/peer_messages.ts";

/** The heap that a message takes besides its bytes. */
const entryOverheadBytes = 320;

interface Entry {
  readonly from: NodeId;
  readonly message: AnyMessage;
  /** The partition may be deleted, and its slot reused, while the message waits. */
  readonly topic: TopicId | undefined;
  readonly batchBytes: number;
}

export class StoreBacklog {
  readonly #env: Environment;
  readonly #disk: DiskCredit;
  readonly #entries: Entry[] = [];

  constructor(env: Environment, disk: DiskCredit) {
    this.#env = env;
    this.#disk = disk;
  }

  /**
   * Returns false if the message can be handled now. Otherwise copies it, or drops it
   * if there is no memory. A probe must not overtake the batches before it.
   */
  defer(from: NodeId, message: AnyMessage): boolean {
    if (message.kind !== "store" && message.kind !== "window-probe") return false;
    const batchBytes = message.kind === "store" ? message.batch.byteLength : 0;
    if (this.#entries.length === 0 && !this.#mustWait(batchBytes)) return false;
    const { replication } = this.#env.budgets;
    const size = batchBytes + entryOverheadBytes;
    if (!replication.canCharge(accountOf(from), size)) return true;
    replication.charge(accountOf(from), size);
    const copy =
      message.kind === "store" ? { ...message, batch: new Uint8Array(message.batch) } : message;
    const topic = this.#env.image.slotTopic(message.slot)?.id;
    this.#entries.push({ from, message: copy, topic, batchBytes });
    return true;
  }

  /** Call when the disk has made progress. Leaves half of the credit to this node's own clients. */
  drain(deliver: (from: NodeId, message: AnyMessage) => void): void {
    if (this.#entries.length === 0) return;
    const creditMin = this.#disk.credit / 2;
    let count = 0;
    for (const { from, message, topic, batchBytes } of this.#entries) {
      if (this.#mustWait(batchBytes) || this.#disk.credit < creditMin) break;
      this.#env.budgets.replication.charge(accountOf(from), -(batchBytes + entryOverheadBytes));
      if (this.#env.image.slotTopic(message.slot)?.id === topic) deliver(from, message);
      count += 1;
    }
    this.#entries.splice(0, count);
  }

  /** A full disk may never make progress, so its batches are not kept. */
  #mustWait(batchBytes: number): boolean {
    if (batchBytes === 0 || !this.#disk.isWritable) return false;
    return !this.#disk.canStage(Math.min(batchBytes, creditRequiredMax));
  }
}

/** Each leader has its own allowance, so that one cannot crowd out the others. */
function accountOf(node: NodeId): string {
  return `batches from node ${node}`;
}
