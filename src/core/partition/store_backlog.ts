// Keeps the batches that arrive from leaders while the staging ring is full, so that they need not be
// sent again (ADR 99). The leaders' send windows bound the backlog, and so does the `replication` pool. To
// the replication protocol, this is only a delay in the network.

import type { NodeId } from "../../base/ids.ts";
import { creditRequiredMax } from "../../limits/limits.ts";
import type { DiskCredit } from "./disk_credit.ts";
import type { Environment } from "./environment.ts";
import type { AnyMessage } from "./peer_messages.ts";

/** The heap that a message takes besides its bytes. */
const entryOverheadBytes = 256;

interface Entry {
  readonly from: NodeId;
  /** Still encoded, because its partition may be deleted and its slot reused while it waits. */
  readonly bytes: Uint8Array;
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
   * Returns false if the message can be handled now. Otherwise copies its encoded `bytes`, or drops it
   * if there is no memory. A probe must not overtake the batches before it.
   */
  defer(from: NodeId, message: AnyMessage, bytes: Uint8Array): boolean {
    if (message.kind !== "store" && message.kind !== "window-probe") return false;
    const batchBytes = message.kind === "store" ? message.batch.byteLength : 0;
    if (this.#entries.length === 0 && !this.#mustWait(batchBytes)) return false;
    const { replication } = this.#env.budgets;
    const size = bytes.byteLength + entryOverheadBytes;
    if (!replication.canCharge(accountOf(from), size)) return true;
    replication.charge(accountOf(from), size);
    this.#entries.push({ from, bytes: new Uint8Array(bytes), batchBytes });
    return true;
  }

  /** Call when the disk has made progress. Leaves half of the credit to this node's own clients. */
  drain(deliver: (from: NodeId, bytes: Uint8Array) => void): void {
    if (this.#entries.length === 0) return;
    const creditMin = this.#disk.credit / 2;
    let count = 0;
    for (const { from, bytes, batchBytes } of this.#entries) {
      if (this.#mustWait(batchBytes) || this.#disk.credit < creditMin) break;
      this.#env.budgets.replication.charge(
        accountOf(from),
        -(bytes.byteLength + entryOverheadBytes),
      );
      deliver(from, bytes);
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
