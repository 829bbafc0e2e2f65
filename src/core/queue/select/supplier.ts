// What a fetch needs of a partition, whichever selector it has. A supplier is the half of a selector that
// knows the log: it finds the records that the selector has chosen, and builds their part of a response.

import type { Callbacks } from "../../../base/callbacks.ts";
import type { Slot } from "../../../base/ids.ts";
import type { ReadOutcome, ReadPart } from "../../../contracts/host/node_contract.ts";
import type { DeliveryState } from "../../../contracts/log/share.ts";
import type { ShareRules } from "../../metadata/metadata.ts";
import { oversizedErrorCode } from "../../partition/partition.ts";
import type { ShareHost } from "../share_host.ts";
import type { MalformedOptions } from "./malformed_options.ts";
import type { RecordCaches } from "./record_caches.ts";
import type { AcquiredRange, Delivery } from "./selector.ts";

export interface Supplier {
  /** Work is in flight that may make records ready. Its end changes the partition. */
  readonly isPending: boolean;
  /** How many records could be locked now, up to `wanted`. It may start the work that would raise that. */
  countReady(wanted: number): number;
  /** Returns null if the partition has nothing for the fetch now. `wanted` is positive. */
  offer(demand: Demand, wanted: number): Offer | Failure | null;
  /** Does the work that no fetch asks for. It is called after each change of the partition. */
  advance?(): void;
  /** The state for the next selector, if that needs reads. It starts them, and returns null until they are done. */
  handOver?(): DeliveryState | null;
  /** The partition was dropped, or has another selector. Offers that are still open lock nothing. */
  close(): void;
}

/** What a read depends on. */
export interface Demand {
  readonly owner: string;
  readonly minBytes: number;
  readonly bytesMax: number;
  readonly canDefer: boolean;
}

export interface Offer {
  readonly kind: "offer";
  /** About how many records it has. */
  readonly count: number;
  /** What the fetch must read first, and where the readable records end. Null if the records are cached. */
  readonly read: { readonly part: ReadPart; readonly end: number } | null;
  /** `records` are those of the read. Only the delivery's first record or batch may exceed `bytesMax`. */
  lock(delivery: Delivery, bytesMax: number, outcome: ReadOutcome | null): Locked | null;
}

export interface Failure {
  readonly kind: "failure";
  readonly code: number;
  readonly message: string;
}

export interface Acquisition {
  /** Valid only during the step, unless the locks await a save. */
  readonly records: Uint8Array;
  readonly ranges: readonly AcquiredRange[];
}

export interface Locked extends Acquisition {
  /** Set if the locks must be stored before the records are sent. The fetch then ends with `send` or `undo`. */
  readonly unsent: {
    /** Returns false if a lock has ended, or is about to. */
    send(): boolean;
    undo(): void;
  } | null;
}

/** The part of `LoadedPartition` that a supplier uses. */
export interface SuppliedPartition {
  readonly group: string;
  readonly slot: Slot;
  readonly owner: string;
  readonly rules: ShareRules;
  markChanged(): void;
  /** Calls `done` once the changes so far are stored, or with an error if the partition is dropped. */
  sync(done: (code: number) => void): void;
}

/** Completed by the `page-read` input. */
export type PageReads = Callbacks<Uint8Array | null>;

/** What the suppliers of a node share. */
export interface Supplies {
  readonly host: ShareHost;
  readonly caches: RecordCaches;
  readonly pages: PageReads;
  readonly malformed: MalformedOptions;
  /** The partitions whose dead letters cannot be written now. */
  readonly stuck: { has(partition: SuppliedPartition): boolean };
}

export function unreadable(code: number, offset: number, reason: string): Failure {
  return { kind: "failure", code, message: `offset ${offset} cannot be read: ${reason}` };
}

/** `reason` comes from `OversizedBatches`. */
export function oversized(offset: number, reason: string | null): Failure | null {
  return reason === null ? null : unreadable(oversizedErrorCode, offset, reason);
}
