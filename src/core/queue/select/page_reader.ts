// Reads pages of the records that a group delivers, within the node's budget for scans.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Steps } from "../../../base/steps.ts";
import type { RecordScan, StableRange } from "../../partition/partition.ts";
import { readableRange } from "./batches.ts";
import { pageOf, RecordPage } from "./record_page.ts";
import {
  type Failure,
  oversized,
  type SuppliedPartition,
  type Supplies,
  unreadable,
} from "./supplier.ts";

export class PageReader {
  readonly #supplies: Supplies;
  readonly #partition: SuppliedPartition;
  readonly #owner: string;
  readonly #scan: RecordScan;

  /** `owner` is charged for the reads. Once `isNeeded` is false, those that have not started fail. */
  constructor(
    supplies: Supplies,
    partition: SuppliedPartition,
    owner: string,
    isNeeded: () => boolean,
  ) {
    this.#supplies = supplies;
    this.#partition = partition;
    this.#owner = owner;
    this.#scan = supplies.host.partitions.scans.open(partition.slot, owner, isNeeded);
  }

  /** Returns null if there is nothing to read now, and a failure if it is known without a read. See `pageOf` for `isScanned`. */
  read(
    from: number,
    bytesMax: number,
    isScanned = false,
  ): Steps<RecordPage | Failure> | Failure | null {
    const { host } = this.#supplies;
    // The read would fail at once, and its caller would repeat it in the same step.
    if (!host.partitions.isOpen(this.#partition.slot)) return null;
    const range = readableRange(host, this.#partition, from, this.#owner);
    if (range === null) return null;
    const known = oversized(from, host.oversized.recall(this.#partition.slot, from));
    return known ?? this.#read(from, bytesMax, range, isScanned);
  }

  *#read(
    from: number,
    bytesMax: number,
    range: StableRange,
    isScanned: boolean,
  ): Steps<RecordPage | Failure> {
    const supplies = this.#supplies;
    const partition = this.#partition;
    const skipsAborted = partition.rules.isReadCommitted;
    let failure = unreadable(ErrorCode.KAFKA_STORAGE_ERROR, from, 'check "pyralog health"');
    const bounds = { from, limit: range.to, bytesMax, skipsAborted };
    const page = yield* this.#scan.readWith(bounds, function* (outcome) {
      const result = yield* pageOf(supplies, partition, outcome, from, range, isScanned);
      if (result instanceof RecordPage) return result;
      failure = result;
      return null;
    });
    return page ?? failure;
  }
}
