// The vocabulary of share groups (KIP-932) that nodes and clients have in common.

/** `gap` is for an acquired offset that has no record. */
export const AcknowledgeType = { gap: 0, accept: 1, release: 2, reject: 3, renew: 4 } as const;

/** A Pyralog extension: releases a record that no worker has seen, without counting the delivery. */
export const putBackType = -1;

export const AcquireMode = { batchOptimized: 0, recordLimit: 1 } as const;

export const ShareSessionEpoch = {
  open: 0,
  close: -1,
  /** A Pyralog extension: the request needs no session, and its locks survive its connection (ADR 92). */
  sessionless: -0x80000000,
} as const;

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
}

/** See DescribeShareProgress for the counts. `end` is the high watermark, or -1 if it is unknown. */
export function countRecords(state: DeliveryState, logStart: number, end: number) {
  const startOffset = state.startOffset < 0 ? -1 : Math.max(state.startOffset, logStart);
  let [at, finished, retried, archiving] = [state.startOffset, 0, 0, 0];
  for (const run of state.runs) {
    const retained = Math.max(0, at + run.length - Math.max(at, logStart));
    at += run.length;
    if (run.state === RecordState.finished) finished += retained;
    else if (isArchiving(run)) archiving += run.length;
    else if (run.count > 0) retried += retained;
  }
  const lag = end < 0 || startOffset < 0 ? -1 : Math.max(0, end - startOffset - finished);
  return { startOffset, lag, retried, archiving, dead: state.deadCount };
}

/** Forgets the offsets from `end` on, because the log has lost them and will reuse them. */
export function truncateState<S extends DeliveryState>(state: S, end: number): S {
  let room = end - state.startOffset;
  const runs = state.runs.flatMap((run) => {
    const length = Math.min(run.length, room);
    room -= length;
    return length > 0 ? { ...run, length } : [];
  });
  return { ...state, startOffset: Math.min(state.startOffset, end), runs };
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
} as const;
