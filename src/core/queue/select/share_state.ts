// What a leader needs of one share group's delivery state in one partition, apart from acquiring records.
// `SharePartition` implements it for Kafka's unordered delivery, and `OrderedPartition` for order by key.
// Neither does I/O, and times are monotonic ms.

import type { DeliveryState, StoredLock } from "../../../contracts/log/share.ts";
import type { Backoffs } from "../store/backoffs.ts";
import type { Acknowledgment, DeliveryRules } from "./share_partition.ts";

export interface ShareState {
  /** The state has changed in a way that must be stored. The caller clears it. */
  isDirty: boolean;
  /** The caller sets this while the state's owner has no room in its pool. */
  isMemoryShort: boolean;
  /** No lock or backoff ends before this time. */
  readonly nextDeadline: number;
  /** Records that are acquired, and records that wait for their dead letters. */
  readonly inFlightCount: number;
  readonly archivingCount: number;
  /** The entries and the text that the state holds, for an estimate of its memory. */
  readonly rangeCount: number;
  readonly failureChars: number;
  /** The records in backoff. The caller stores their changes with each save. */
  readonly backoffs: Backoffs;

  toStored(): DeliveryState;
  /** The locks that `toStored` leaves out, of the holders that can use them at the next leader. */
  locksOf(isKept: (holder: string) => boolean): StoredLock[];
  /** Whether so many records wait for a retry that no new one is delivered. */
  isFull(rules: DeliveryRules): boolean;
  /** Ends every backoff, and returns their number. */
  retryNow(now: number): number;
  /** Applies all acknowledgments or none, and returns an error code. */
  acknowledge(
    holder: string,
    acknowledgments: readonly Acknowledgment[],
    rules: DeliveryRules,
    now: number,
    isRepeatable?: boolean,
  ): number;
  /** Releases everything that the members hold. */
  releaseAll(holders: ReadonlySet<string>, rules: DeliveryRules, now: number): void;
  /** Ends the locks and backoffs that are due. Returns the number of records whose lock expired. */
  expire(rules: DeliveryRules, now: number): number;
  /** The first records that wait for a dead letter, in offset order. */
  archiving(
    countMax: number,
  ): { offset: number; count: number; isRejected: boolean; failure: string }[];
  /** Finishes a record whose dead letter is committed. */
  archive(offset: number): void;
}
