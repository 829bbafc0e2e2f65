// Messages about share groups between partition leaders and group coordinators. The partition in the
// envelope is the consumed one, unless a message says otherwise.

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
  partitionIndex,
  string,
  struct,
  uuid,
} from "../schema.ts";
import { deliveryState, fence } from "./share_groups.ts";

function table<F extends Fields>(type: number, name: string, fields: F) {
  return { type, table: message(name, { versions: [0, 0], flexible: 0, fields }) };
}

/** `owner` is the client that the stored state is charged to. */
const stateRequest = { ...fence, group: string, owner: string, stateId: string };
/** An HTTP worker, which is no member of the group, has just used the partition. */
const hasHttpWorker = bool.tag(10);
const response = { request: int64, code: int16 };
/** Pages of backoffs. One without bytes was removed. */
const pages = array({ id: int32, bytes });

export const shareTables = {
  /**
   * Fences earlier leaders. With an empty state ID, it creates the group and its state for the partition
   * if they are missing.
   */
  "share-load": table(0, "ShareLoad", {
    ...stateRequest,
    /** The leader's process, if it will end with a last save. Otherwise 0. */
    bootId: int64.tag(0),
    /** Fail with REBALANCE_IN_PROGRESS while an earlier leader is online and owes its last save. */
    awaitsLastSave: bool.tag(1),
    hasHttpWorker,
  }),
  /** Without a state, it only checks that a save would be accepted. */
  "share-save": table(1, "ShareSave", {
    ...stateRequest,
    state: struct(deliveryState).nullable(),
    /** Those that have changed. They are stored together with the state. */
    pages: pages.tag(0),
    /** The leader has stopped using the state. */
    isLast: bool.tag(1),
    /** As in a load, which may have come before the upgrade was finalized. 0 in a last save. */
    bootId: int64.tag(2),
    /** With a state: the jobs that workers have accepted since the previous one. */
    acceptedCount: int32.default(-1).tag(3),
    hasHttpWorker,
  }),
  /** Only a successful load returns a state. */
  "share-state": table(2, "ShareState", {
    ...response,
    stateId: string,
    state: struct(deliveryState).nullable(),
    /** The metadata index that the leader must have applied to know the group's configs, or 0. */
    configsIndex: int64.tag(0),
    pages: pages.tag(1),
    /** With COORDINATOR_LOAD_IN_PROGRESS: the request waits for a write that is being transferred. */
    isPending: bool.tag(2),
  }),
  /** From the coordinator to a leader. The envelope has any one of the partitions. */
  "share-survey": table(3, "ShareSurvey", {
    request: int64,
    group: string,
    /** A partition can name another group. */
    partitions: array({
      topicId: uuid,
      partition: partitionIndex,
      group: string.tag(0),
      /** Also find the age of the first job from this offset on. */
      ageFrom: int64.default(-1).tag(1),
    }),
  }),
  /** In request order. `end` is the high watermark, or -1 if the partition is not open there. */
  "share-surveyed": table(4, "ShareSurveyed", {
    request: int64,
    partitions: array({
      end: int64,
      inFlight: int64,
      deadLetterFailure: string.tag(0),
      isFull: bool.tag(1),
      /** The leader does not have the state, so only the stored one has the locks. */
      isUnloaded: bool.tag(2),
      /** The acquired records that the log has deleted, and those of them that have failed before. */
      heldCount: int32.tag(3),
      heldRetried: int32.tag(4),
      /** -1 if there is no such job, or the lookup is slow or has failed. */
      ageMs: int64.default(-1).tag(5),
      /** A request of an HTTP worker waits for a job. */
      isPolled: bool.tag(6),
    }),
  }),
  /** To the leader of the dead-letter partition in the envelope. */
  "dead-letters": table(5, "DeadLetters", { request: int64, owner: string, batch: bytes }),
  "dead-letters-written": table(6, "DeadLettersWritten", response),
  /** From the coordinator to a leader: load this state, because it has work to do without any fetch. */
  "share-resume": table(7, "ShareResume", { group: string, owner: string, stateId: string }),
  /** From a leader that is about to apply retention to a topic with holds. */
  "share-find-holder": table(8, "ShareFindHolder", { request: int64, group: string }),
  "share-holder": table(9, "ShareHolder", {
    ...response,
    startOffset: int64,
    logEpoch: int32,
    // Do not use tag 0, which makes an older leader end a hold.
    isAbandoned: bool,
  }),
  /** From the coordinator to a leader: end the backoffs of this state. */
  "share-retry": table(10, "ShareRetry", { request: int64, group: string, owner: string }),
  "share-retried": table(11, "ShareRetried", { ...response, count: int32 }),
  /** From a leader to the group's coordinator, for a suspect. It may be repeated. */
  "share-claim-turn": table(12, "ShareClaimTurn", { group: string, claim: int64, isClaimed: bool }),
  "share-turn": table(13, "ShareTurn", { group: string, claim: int64, isGranted: bool }),
  /** Like `share-retry`, but has the leader create the state and track its jobs. */
  "share-track": table(14, "ShareTrack", { request: int64, group: string, owner: string }),
  /** To the leader of the results topic in the envelope. The batches get consecutive offsets. */
  "results-append": table(30, "ResultsAppend", {
    request: int64,
    owner: string,
    batches: array(bytes),
  }),
  "results-appended": table(31, "ResultsAppended", { ...response, baseOffset: int64 }),
  "results-read": table(32, "ResultsRead", {
    request: int64,
    results: array({ offset: int64, key: bytes }),
  }),
  /** In request order. A value is null unless its offset has a record with that key. */
  "results-found": table(33, "ResultsFound", {
    ...response,
    results: array({ value: bytes.nullable() }),
  }),
};

type Tables = typeof shareTables;
export type ShareMessage<K extends keyof Tables = keyof Tables> = {
  [Kind in K]: { readonly kind: Kind } & MessageOf<Tables[Kind]["table"]>;
}[K];
