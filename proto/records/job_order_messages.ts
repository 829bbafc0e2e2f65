// Messages between the leader of a tracked queue and that of its delay topic (ADR 400). The partition in the
// envelope is the recipient's. They need feature level 11.

import {
  type Fields,
  type MessageOf,
  array,
  bool,
  bytes,
  int16,
  int32,
  int64,
  message,
  string,
  struct,
  uuid,
} from "../schema.ts";

function table<F extends Fields>(type: number, name: string, fields: F) {
  return { type, table: message(name, { versions: [0, 0], flexible: 0, fields }) };
}

/** Names and orders the syncs of a delay partition. `request` increases within a leader epoch. */
const syncId = struct({ epoch: int32, request: int64 });

export const jobOrderTables = {
  failed: table(0, "JobOrderFailed", { code: int16 }),

  /** To the queue's leader, before the delay leader appends what clients have sent. */
  sync: table(1, "QueueSync", {
    delayTopicId: uuid,
    id: syncId,
    /** These get the outcome `canceled`, unless a checked job from offset `after` on has their ID. */
    cancels: array({ id: bytes, after: int64 }),
  }),
  synced: table(2, "QueueSynced", {
    /** Of the queue's partition. */
    epoch: int32,
    /** The place of the round's records. */
    place: int64,
    /** The queue has stored its decisions on the jobs below this offset. */
    decidedTo: int64,
  }),

  /** To the delay leader, for the new jobs of a page that have `pyralog-if-exists`, by offset. */
  check: table(3, "DelayCheck", {
    lastSync: syncId,
    jobs: array({ id: bytes, offset: int64, replaces: bool }),
  }),
  checked: table(4, "DelayChecked", {
    epoch: int32,
    duplicates: array(int64),
    /** The first job that was not checked, or -1. */
    stoppedAt: int64,
    /** That job waits for an open transaction in the delay topic. */
    isBlocked: bool,
  }),

  "look-up": table(5, "DelayLookUp", { lastSync: syncId, ids: array(bytes) }),
  /** The waiting records of the first IDs, as in LookUpDelayed. */
  "looked-up": table(6, "DelayLookedUp", {
    epoch: int32,
    records: array({ payload: bytes.nullable() }),
  }),

  /** Like CancelDelayed, or like CancelDelayedByKey if it has a key. */
  cancel: table(7, "DelayCancel", {
    token: uuid,
    owner: string,
    ids: array(bytes),
    key: bytes.nullable(),
    fromOffset: int64,
  }),
  /** It has a count for each ID, or one for the key. */
  canceled: table(8, "DelayCanceled", { counts: array(int32), nextOffset: int64 }),
};

type Tables = typeof jobOrderTables;
export type JobOrderMessage<K extends keyof Tables = keyof Tables> = {
  [Kind in K]: { readonly kind: Kind } & MessageOf<Tables[Kind]["table"]>;
}[K];
