// Counts and logs the jobs whose options a tracked queue ignores. Our own interfaces reject such a job, but a
// Kafka producer's is stored before the queue reads it.

import type { Slot } from "../../../base/ids.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import { logPartition } from "../../partition/partition.ts";
import type { ShareHost } from "../share_host.ts";

type Partition = { readonly group: string; readonly slot: Slot };

/** A producer with a mistake makes it in every job, so a queue is logged only this often. */
const logIntervalMs = 60_000;

export class MalformedOptions {
  /** Jobs since this node started. */
  count = 0;
  readonly #host: ShareHost;
  readonly #loggedAt = new WeakMap<Partition, number>();

  constructor(host: ShareHost) {
    this.#host = host;
  }

  add(partition: Partition, offset: number, header: string): void {
    const { now } = this.#host;
    this.count += 1;
    if (now < (this.#loggedAt.get(partition) ?? -Infinity) + logIntervalMs) return;
    this.#loggedAt.set(partition, now);
    const fields = { group: truncateGroupId(partition.group), offset, header };
    logPartition(this.#host, partition.slot, "warn", "job-option-malformed", fields);
  }
}
