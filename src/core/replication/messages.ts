// The messages of the replication protocol. The decoder checks ranges; the receiving state machine
// checks epochs and fences. `partition/peers/peer_messages.ts` encodes them and uses the types 17 to 35.

import { leaderEpoch } from "../../base/ids.ts";
import type { ReplicaBatch } from "../../contracts/log/replica_batch.ts";
import {
  countAt,
  epochAt,
  type Field,
  flag,
  hasReadError,
  isProven,
  isUnsigned,
  type MessagesOf,
  numberAt,
  offsetAt,
  payload,
  request,
  struct,
  triples,
  union,
} from "../../contracts/peer_fields.ts";

/**
 * Numbers per entry in a digest: base offset, count, checksum. An entry is one batch or, with a
 * checksum of 0, a range of consecutive batches that start in the same block.
 */
export const digestStride = 3;
/** The block shift that puts all offsets into one block. */
export const oneBlockShift = 53;
/** Makes a digest list the batches of all epochs. */
export const anyEpoch = leaderEpoch(0);
export const noDigest = new Float64Array(0);

const epoch = epochAt(24);
/** The epoch of the leader that runs an epoch recovery, and the epoch that it seals. */
const by = epochAt(24);
const target = epochAt(28);
const base = offsetAt(32);
const count = countAt(48);
const highWatermark = offsetAt(40);
const incarnation = numberAt(56);
const version = numberAt(40);
const placementHash = numberAt(56);
const range = { from: offsetAt(32), to: offsetAt(40) };

/** A batch is not empty, and it ends at a valid offset. */
const batch: Field<Uint8Array> = {
  ...payload,
  read: (frame) => {
    const first = base.read(frame) ?? NaN;
    const records = count.read(frame) ?? 0;
    const isValid = records > 0 && frame.payload.byteLength > 0 && isUnsigned(first + records);
    return isValid ? frame.payload : undefined;
  },
};
const batchFields = { base, count, checksum: countAt(52), batch };
const replica: Field<ReplicaBatch> = struct(batchFields);
const replicaOrNull: Field<ReplicaBatch | null> = {
  write: (frame, value) => {
    flag.write(frame, value !== null);
    if (value !== null) replica.write(frame, value);
  },
  read: (frame) => (flag.read(frame) === true ? replica.read(frame) : null),
};

const readResult = union({
  present: { epoch, replica },
  /** The member is certain that it never stored the batch. */
  absent: {},
  /** It may have lost the batch or cannot read it. */
  unknown: {},
  /** Its high watermark has not reached the offset. */
  behind: {},
  /** It has no such batch and is not in the offset's copyset. */
  elsewhere: {},
  trimmed: { logStart: base },
});

export const replicationTables = {
  /** Leader to member: store this batch. */
  store: { type: 0, fields: { epoch, highWatermark, ...batchFields } },
  /**
   * Acknowledges `store`: durable at the topic's level, and counts toward the write quorum. Unless
   * `lastBase` is 0, it also covers the following batches up to the one at that offset.
   */
  stored: { type: 1, fields: { epoch, base, lastBase: offsetAt(40), incarnation } },
  /** Acknowledges a committed batch of a fenced epoch. Does not count toward the write quorum. */
  backfilled: { type: 2, fields: { epoch, base, incarnation } },
  /** Rejects `store`: the epoch is below the member's fence. */
  "fenced-off": { type: 3, fields: { epoch, fence: epochAt(28) } },
  /** The member may have lost batches of this epoch, and needs the leader to start a new one. */
  "in-limbo": { type: 4, fields: { epoch } },
  /**
   * Leader to member: the high watermark has advanced. Follower to leader: a probe for the current one
   * (`FollowerFetch.respondToProbe`). The recipient's `incarnation` has acknowledged, or reported that it
   * repairs, all its batches of the epoch below `storedTo`. Both are 0 if that is unknown.
   */
  release: { type: 5, fields: { epoch, highWatermark, storedTo: base, incarnation } },
  /** Leader to member, for all partitions; see `send_windows.ts`. `incarnation` is the leader's. */
  "window-probe": { type: 36, fields: { mark: numberAt(32), incarnation } },
  /** Returns the probe. Every batch that arrived before it has been acknowledged or dropped. */
  "window-update": { type: 37, fields: { mark: numberAt(32), incarnation } },
  /** Returns the probe at once, and confirms nothing. `syncMs` is what the member's disk takes to sync. */
  "window-receipt": { type: 52, fields: { mark: numberAt(32), incarnation, syncMs: countAt(48) } },

  /** New leader to member: fence the `target` epoch and report its tail. */
  seal: { type: 6, fields: { by, target } },
  /**
   * `digest` has the durable batches of the target from the member's high watermark on. If `limbo`,
   * a batch that it lacks may have been lost rather than never stored.
   */
  sealed: {
    type: 7,
    fields: { by, target, highWatermark, limbo: flag, isProven, incarnation, digest: triples },
  },
  /** Rejects a request of an epoch recovery whose epoch is below the member's fence. */
  preempted: { type: 8, fields: { by, fence: epochAt(28) } },
  "recovery-store": { type: 9, fields: { by, target, ...batchFields } },
  "recovery-stored": { type: 10, fields: { by, target, base, incarnation } },

  /**
   * Requests the batches in [base, end), and may get only the first few. `by` is 0 for repair.
   * `epoch` is that of the last offset. `bytesMax` is a soft limit, or 0 for none.
   */
  "batch-request": {
    type: 11,
    fields: { by, epoch: target, base, end: offsetAt(40), bytesMax: count },
  },
  /** `replica` is null if the member has lost the batch or cannot read it. */
  "batch-response": { type: 12, fields: { by, epoch: target, base, replica: replicaOrNull } },
  /**
   * Requests the digest of the committed batches with base offsets in [from, to), in blocks of
   * 2^`shift` offsets. `epoch` is that of the last offset. See `RepairWindow.placementHash`.
   */
  "digest-request": { type: 13, fields: { epoch, ...range, shift: count, placementHash } },
  /** If `limbo`, the digest may be incomplete. `placementHash` repeats that of the request. */
  "digest-response": {
    type: 14,
    fields: {
      epoch,
      ...range,
      placementHash,
      limbo: flag,
      isProven,
      hasReadError,
      digest: triples,
    },
  },

  /**
   * Member to leader: it repairs whatever it lacks below `plannedTo`; see `catch_up.ts`. `version` is that
   * of its gap, or 0. The response repeats it, and the member's `incarnation`.
   */
  "catch-up-request": { type: 43, fields: { epoch, plannedTo: base, version, incarnation } },
  /** The member may lack committed batches up to `target`. 0 if it has missed nothing more. */
  "catch-up-response": { type: 44, fields: { epoch, target: base, version, incarnation } },

  /** `bytesMax` is a soft limit: at least one batch is returned. */
  read: {
    type: 15,
    fields: { request, offset: base, bytesMax: count, highWatermarkEpoch: epoch, highWatermark },
  },
  "read-response": { type: 16, fields: { request, result: readResult } },
};

type Tables = typeof replicationTables;
export type MessageOf<Kind extends keyof Tables> = MessagesOf<Tables, Kind>;
export type PeerMessage = MessagesOf<Tables>;
export type StoreMessage = MessageOf<"store">;
export type ReadResult = MessageOf<"read-response">["result"];
