// What the code outside select/ may ask of a tracked queue, besides what every selector offers. It finds
// this in `Selector.tracked`. README.md lists the rules that the comments here refer to.

import type { DeliveryRules } from "../attempt.ts";
import type { JobView } from "./job_view.ts";
import type { CancelCounts } from "./tracked/cancel_counts.ts";
import type { IdOrder } from "./tracked/id_order.ts";
import type { IdDigest } from "./tracked/job_options.ts";
import type { Outcomes } from "./tracked/outcomes.ts";

export { type AwaitedResults, type HeldResult, resultKeyOf } from "./tracked/held_results.ts";

export interface TrackedJobs {
  /** The queue has decided on every job below this offset. */
  readonly scanOffset: number;
  /** Like `scanOffset`, but it stays when a reset moves the queue back. */
  readonly decidedTo: number;
  /** The IDs of the unfinished jobs below this offset are known. It is lower only after a load (rule 3). */
  readonly readOffset: number;
  /** Whether the scan has stopped, because the table has no memory to grow. */
  readonly isTableFull: boolean;
  readonly outcomes: Omit<Outcomes, "add">;
  readonly order: IdOrder;
  /** Changing them needs feature level 11. */
  readonly cancelCounts: CancelCounts;

  /** Whether a job waits only for a worker, or for a limit of the whole queue. */
  hasNext(rules: DeliveryRules): boolean;
  /** False for an offset that is not scanned yet. */
  isUnfinished(offset: number): boolean;
  digestOf(id: Uint8Array): IdDigest;
  /** The unfinished jobs of an ID, first to last. The table must be complete. */
  offsetsOf(id: Uint8Array): number[];
  /** For each ID, its first job that may still run, or else its latest outcome. */
  lookUp(ids: readonly Uint8Array[], rules: DeliveryRules): (JobView | undefined)[];
  /** Finishes a job that is waiting or retrying. A running job is left alone (rule 7). */
  cancel(offset: number): boolean;
  /** Records the outcome of a job that was canceled before it reached the log. */
  markCanceled(id: Uint8Array): void;
  /** Has the next save include what the scan has decided, before that is reported (rule 2). */
  storeScan(): void;
  /** Asserts that every job is in exactly one place. It visits all jobs, so only tests call it. */
  checkPlaces(): void;
}
