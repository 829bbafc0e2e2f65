// The vocabulary of share groups (KIP-932) that nodes and clients have in common.

import { assert } from "../../base/assert.ts";
import type { TopicId } from "../../base/ids.ts";
import { countUnused, gapsWithin, noGaps, type OffsetGaps } from "../operations/offset_gaps.ts";

/** `gap` is for an acquired offset that has no record. */
export const AcknowledgeType = { gap: 0, accept: 1, release: 2, reject: 3, renew: 4 } as const;

/** A Pyralog extension: releases a record that no worker has seen, without counting the delivery. */
export const putBackType = -1;
/** A Pyralog extension: releases a record for `delayMs`, without counting the delivery. */
export const postponeType = -2;

/** From this delivery on, a record that its last holder abandoned may be what crashes the workers. */
export const suspectDeliveries = 3;

export const AcquireMode = { batchOptimized: 0, recordLimit: 1 } as const;

export const ShareSessionEpoch = {
  open: 0,
  close: -1,
  /** A Pyralog extension: the request needs no session, and its locks survive its connection (ADR 92). */
  sessionless: -0x80000000,
} as const;

/** The configs of a queue's group, and the last two of its dead-letter topic. */
export const QueueConfig = {
  attempts: "share.delivery.count.limit",
  backoffMs: "pyralog.share.retry.backoff.ms",
  backoffMsMax: "pyralog.share.retry.backoff.max.ms",
  /** Set but empty if the queue drops failed jobs on purpose. */
  deadLetterTopic: "errors.deadletterqueue.topic.name",
  copiesRecords: "errors.deadletterqueue.copy.record.enable",
  isolation: "share.isolation.level",
  offsetReset: "share.auto.offset.reset",
  order: "pyralog.share.order",
  acquireMode: "pyralog.share.acquire.mode",
  allowsCompaction: "pyralog.share.allow.compaction",
  paused: "pyralog.share.paused",
  repeatsAfterCrash: "pyralog.share.repeat.after.crash",
  unattendedMs: "pyralog.share.unattended.ms",
  /** The five configs after this one need it. */
  tracksJobs: "pyralog.share.track.jobs",
  fairBy: "pyralog.share.fair.by",
  concurrency: "pyralog.share.concurrency",
  concurrencyPerKey: "pyralog.share.concurrency.per.key",
  rateLimitMax: "pyralog.share.rate.limit.max",
  rateLimitPerMs: "pyralog.share.rate.limit.per.ms",
  acceptsDeadLetters: "errors.deadletterqueue.group.enable",
  deadLetterSources: "pyralog.dead.letter.sources",
} as const;

/** The dead-letter topic that a queue gets unless it chooses one. */
export function deadLetterNameOf(group: string, prefix = "dlq."): string {
  return prefix + group.replace(/[^a-zA-Z0-9._-]/g, "-");
}

/** A `rejected` or `exhausted` record is waiting for its dead letter. Kafka calls both Archiving. */
export const RecordState = {
  available: 0,
  acquired: 1,
  finished: 2,
  rejected: 3,
  exhausted: 4,
} as const;

export function isArchiving({ state }: { readonly state: number }): boolean {
  return state === RecordState.rejected || state === RecordState.exhausted;
}

/** The longest delay that a worker can choose for a retry: almost 25 days. */
export const retryDelayMsMax = 0x7fffffff;

/** The longest period of a rate limit, which is a leap year, and the longest below feature level 11. */
export const ratePeriodMsMax = 366 * 86_400_000;
export const shortRatePeriodMsMax = 0x7fffffff;

/** The most groups that one ListQueues request may name. */
export const listedGroupsMax = 200;

/** In a load, this stands for any state that exists. */
export const anyStateId = "*";

/** A member's lock on the offsets [from, to). */
export interface StoredLock {
  readonly from: number;
  readonly to: number;
  readonly holder: string;
}

/** Different errors, each with the offsets of the jobs that have it. */
export type StoredErrors = readonly {
  readonly text: string;
  readonly offsets: readonly number[];
}[];

/** What survives a failover of one group's partition. No record in it is acquired. */
export interface DeliveryState {
  /** Every record below it is finished. -1 until the leader has applied share.auto.offset.reset. */
  readonly startOffset: number;
  /** Consecutive ranges from the start offset. `count` is the number of failed deliveries. */
  readonly runs: readonly {
    readonly length: number;
    readonly state: number;
    readonly count: number;
  }[];
  /** The records that were finished without being accepted. */
  readonly deadCount: number;
  /** The offsets that were deleted from the log before they were finished. */
  readonly deletedCount: number;
  /**
   * The number of records in the pages of backoffs, which `runs` has as finished, and the offset after the
   * last one. Null if the state has no pages, and `runs` has such records as available.
   */
  readonly backoffs?: { readonly count: number; readonly end: number } | null;
  /** Only in a leader's last save, unless the queue repeats no job. `runs` has these records as available. */
  readonly locks?: readonly StoredLock[];
  /** Of the failed jobs that are in no page of backoffs. Empty below feature level 11. */
  readonly errors?: StoredErrors;
  /** If set, `runs` only marks the records that were finished before the group became ordered, or cleared. */
  readonly ordered?: OrderedState | null;
  /** Set in a tracked queue (ADR 300), whose `ordered` has its scan offset, its counts and its active jobs. */
  readonly tracked?: {
    /** The key of the hash of its IDs. */
    readonly secret: readonly number[];
    /** A job below it is no reason to drop another. If it is -1, the next leader takes the end of the log. */
    readonly replayOffset: number;
    /** A digest of the mark of the topic's last recovery when that offset was set, or 0. */
    readonly recovery: number;
    /** The scan does not apply the `ifExists` of a job below it, which it replays or was not tracking. */
    readonly decidedOffset: number;
    /** The state has every canceled job and duplicate from this offset on. -1 below feature level 11. */
    readonly droppedFrom: number;
    /** A reset has skipped the offsets from here to the start offset before any leader has read them. Or -1. */
    readonly skippedFrom: number;
    /** Null unless the topic has a delay topic. It needs feature level 11. */
    readonly order: StoredOrder | null;
  } | null;
}

/** What a tracked queue stores for the one order of its delayed and queued jobs (ADR 400). */
export interface StoredOrder {
  readonly delayTopicId: TopicId;
  /** The jobs below this offset were not checked against that topic. */
  readonly checksFrom: number;
  /** The delay leader's last sync, which fences the earlier ones, and its response. */
  readonly epoch: number;
  readonly request: number;
  readonly place: number;
  readonly decidedTo: number;
}

/** The state of a group that is ordered by key (ADR 232). */
interface OrderedState {
  /** Every record below it is finished, unless `keys` or a backoff has its key and an offset up to its own. */
  readonly scanOffset: number;
  /** The records of those keys, the ones with a failed delivery, and the ones that wait for a dead letter. */
  readonly unfinished: number;
  readonly retried: number;
  readonly archiving: number;
  /** With their locks. See `packKeys`. */
  readonly keys: Uint8Array;
  readonly holders: readonly string[];
}

/** At most one of `runs` and `packedRuns` has elements. */
export type StoredState = DeliveryState & { readonly packedRuns: readonly number[] };

/**
 * Each element has 3 bits of state, 5 of count, and a base-128 digit of the length. Adjacent runs must
 * differ in state or count, so that a longer run can repeat both with its higher digits.
 */
export function packRuns(runs: DeliveryState["runs"]): number[] {
  const packed = [];
  for (const { length, state, count } of runs) {
    assert(count < 32, "a delivery count has five bits");
    for (let rest = length; rest > 0; rest = Math.floor(rest / 128))
      packed.push((state << 12) | (count << 7) | (rest % 128));
  }
  return packed;
}

export function runsOf(stored: Pick<StoredState, "runs" | "packedRuns">): DeliveryState["runs"] {
  if (stored.packedRuns.length === 0) return stored.runs;
  const runs: { length: number; state: number; count: number }[] = [];
  let scale = 1;
  for (const each of stored.packedRuns) {
    const run = { length: each & 127, state: each >> 12, count: (each >> 7) & 31 };
    const last = runs.at(-1);
    const isDigit = last?.state === run.state && last.count === run.count;
    scale = isDigit ? 128 * scale : 1;
    if (isDigit) last.length += scale * run.length;
    else runs.push(run);
  }
  return runs;
}

/** The jobs that workers hold although the log has deleted their records. `retried` of them have failed before. */
export interface HeldDeleted {
  readonly count: number;
  readonly retried: number;
}

const noneHeld: HeldDeleted = { count: 0, retried: 0 };

/** See DescribeShareProgress for the counts. `end` is the high watermark, or -1 if it is unknown. */
export function countRecords(
  state: StoredState,
  logStart: number,
  end: number,
  gaps = noGaps,
  held = noneHeld,
) {
  const counts = state.ordered
    ? countOrdered(state, state.ordered, logStart, end, held)
    : countUnordered(state, logStart, end, held);
  if (gaps.length === 0 || state.startOffset < 0) return counts;
  return {
    ...counts,
    lag: end < 0 ? -1 : Math.max(0, counts.lag - countUnpassed(state, gaps, logStart, end)),
    deleted: counts.deleted - countUnpassed(state, gaps, 0, logStart),
  };
}

/** How many of the offsets [from, to) are in a gap, and count as unfinished because no fetch has passed them. */
export function countUnpassed(state: StoredState, gaps: OffsetGaps, from: number, to: number) {
  const first = Math.max(from, state.ordered?.scanOffset ?? state.startOffset);
  return gapsWithin(gaps, first, to).reduce(
    (count, gap) => count + gap.to - gap.from - finishedIn(state, gap.from, gap.to),
    0,
  );
}

function countUnordered(state: StoredState, logStart: number, end: number, held: HeldDeleted) {
  const startOffset = state.startOffset < 0 ? -1 : Math.max(state.startOffset, logStart);
  let at = state.startOffset;
  let finished = 0;
  let retried = 0;
  let archiving = 0;
  let deleted = state.deletedCount + startOffset - state.startOffset;
  for (const run of runsOf(state)) {
    const retained = Math.max(0, at + run.length - Math.max(at, logStart));
    at += run.length;
    if (run.state !== RecordState.available) deleted -= run.length - retained;
    if (run.state === RecordState.finished) finished += retained;
    else if (isArchiving(run)) archiving += run.length;
    else if (run.count > 0) retried += retained;
  }
  // Until the leader has trimmed the pages, this can take deleted records for waiting ones.
  const { count: pagedCount = 0, end: pagedEnd = 0 } = state.backoffs ?? {};
  const waiting = Math.max(0, Math.min(pagedCount, finished, pagedEnd - logStart));
  deleted = Math.max(0, deleted + pagedCount - waiting - held.count);
  retried += waiting + held.retried;
  finished -= waiting;
  const lag =
    end < 0 || startOffset < 0 ? -1 : Math.max(0, end - startOffset - finished) + held.count;
  return { startOffset, lag, retried, archiving, dead: state.deadCount, deleted };
}

/** Until the leader has read a key again, this can take its deleted records for waiting ones. */
function countOrdered(
  state: StoredState,
  ordered: OrderedState,
  logStart: number,
  end: number,
  held: HeldDeleted,
) {
  const { scanOffset, archiving } = ordered;
  const startOffset = Math.max(state.startOffset, logStart);
  const retained = Math.min(ordered.unfinished, Math.max(0, scanOffset - startOffset) + held.count);
  const unscanned = (to: number): number =>
    Math.max(0, to - scanOffset) - finishedIn(state, scanOffset, to);
  const lost = Math.max(0, ordered.unfinished - retained - archiving) + unscanned(logStart);
  const lag = end < 0 ? -1 : retained + Math.max(0, unscanned(end) - unscanned(logStart));
  const retried = Math.min(ordered.retried, retained);
  const dead = state.deadCount;
  const deleted = state.deletedCount + lost;
  return { startOffset, lag, retried, archiving, dead, deleted };
}

/** How many of the offsets [from, to) the runs have as finished. */
export function finishedIn(state: StoredState, from: number, to: number): number {
  let at = state.startOffset;
  let count = 0;
  for (const { length, state: each } of runsOf(state)) {
    if (each === RecordState.finished)
      count += Math.max(0, Math.min(at + length, to) - Math.max(at, from));
    at += length;
  }
  return count;
}

/** The offsets that the group has finished or started after. Retention does not change that. */
export function countFinished(state: StoredState, gaps = noGaps): number {
  const { startOffset, ordered, backoffs } = state;
  const from = ordered?.scanOffset ?? startOffset;
  const passed = countUnused(gaps, 0, Infinity) - countUnpassed(state, gaps, 0, Infinity);
  const unfinished = ordered?.unfinished ?? backoffs?.count ?? 0;
  return from + finishedIn(state, from, Infinity) - unfinished - passed;
}

export function hasArchiving(state: StoredState): boolean {
  return state.ordered ? state.ordered.archiving > 0 : runsOf(state).some(isArchiving);
}

/** Forgets the offsets from `end` on, because the log has lost them and will reuse them. */
export function truncateState<S extends DeliveryState>(state: S, end: number): S {
  let room = end - state.startOffset;
  const runs = state.runs.flatMap((run) => {
    const length = Math.min(run.length, room);
    room -= length;
    return length > 0 ? { ...run, length } : [];
  });
  const locks = state.locks?.filter(({ to }) => to <= end);
  // The leader that loads an ordered state drops the keys from its scan offset on.
  const ordered = state.ordered && {
    ...state.ordered,
    scanOffset: Math.min(state.ordered.scanOffset, end),
  };
  const tracked = state.tracked && {
    ...state.tracked,
    decidedOffset: Math.min(state.tracked.decidedOffset, end),
    order: state.tracked.order && {
      ...state.tracked.order,
      checksFrom: Math.min(state.tracked.order.checksFrom, end),
      place: Math.min(state.tracked.order.place, end),
      decidedTo: Math.min(state.tracked.order.decidedTo, end),
    },
  };
  const startOffset = Math.min(state.startOffset, end);
  return { ...state, startOffset, runs, locks, ordered, tracked };
}

/** The offset from which no record has been delivered. Backoffs from there on are from a lost log. */
export function coveredEnd({ startOffset, runs, ordered }: DeliveryState): number {
  return ordered?.scanOffset ?? runs.reduce((end, { length }) => end + length, startOffset);
}

/** Like `coveredEnd`, but it stays when a reset moves a tracked queue back. */
export function decidedEnd(state: DeliveryState): number {
  return Math.max(coveredEnd(state), state.tracked?.decidedOffset ?? 0);
}

/** The headers of a dead letter, whose values are text. Source: KIP-1191. */
export const DeadLetterHeader = {
  topic: "__dlq.errors.topic",
  partition: "__dlq.errors.partition",
  offset: "__dlq.errors.offset",
  group: "__dlq.errors.group",
  deliveryCount: "__dlq.errors.delivery.count",
  message: "__dlq.errors.message",
  /** Not in Kafka. `CLUSTER_ID/TOPIC_ID`, which tells the topic from a later one of the same name. */
  origin: "__dlq.errors.origin",
  /** Not in Kafka. The copy is from a transaction that may have been aborted. */
  uncommitted: "__dlq.errors.uncommitted",
  /** Not in Kafka. A consumer group's copy lacks the record's key and value, because they were too large. */
  valueDropped: "__dlq.errors.value.dropped",
  /** Not in Kafka. The copy lacks the record's headers, because they were too large. */
  headersDropped: "__dlq.errors.headers.dropped",
} as const;

/** A dead letter leaves out a record's own headers of this kind, so each names only one source. */
export function isDeadLetterHeader({ key }: { readonly key: string }): boolean {
  return key.startsWith("__dlq.errors.");
}

/** The consumer group with this suffix stores how far a share group's dead letters were sent back. */
export const redriveGroupSuffix = ".redrive";
/** Its offsets must outlast the dead letters. They are deleted with their topic. */
export const redriveRetentionMs = 100 * 365 * 86_400_000;
