// The disk and wire formats of the metadata Raft group. src/core/raft documents the fields.

import type { MemberId } from "../../src/base/ids.ts";
import {
  type Fields,
  type Message,
  type MessageOf,
  array,
  bool,
  bytes,
  int64,
  message,
  string,
  struct,
} from "../schema.ts";

const member = string.as<MemberId>();
const index = int64;
const term = int64;

function singleVersion<F extends Fields>(name: string, fields: F): Message<F> {
  return message(name, { versions: [0, 0], flexible: 0, fields });
}

export const ConfigurationField = struct({
  voters: array(member),
  outgoing: array(member),
  learners: array(member),
  removed: array(member),
});

const configuration = ConfigurationField;

const entry = {
  index,
  /** -1 if the entry is corrupt and its term is unknown. Never sent to a peer. */
  term,
  /** Set for a command entry. */
  payload: bytes.nullable(),
  /** Set for a membership change. An entry with neither field is a new leader's no-op. */
  configuration: configuration.nullable(),
};

const position = struct({ index, term });

/** One journal record: the changes of one Raft step, written atomically. */
export const JournalRecord = singleVersion("JournalRecord", {
  term,
  vote: member.nullable(),
  commit: index,
  /** The last log entry before this record. Reveals what a corrupt predecessor changed. */
  after: position,
  reset: position.nullable(),
  entries: array(entry),
  repaired: array(entry),
  /** The cluster ID and initial membership. */
  origin: struct({ clusterId: string, configuration }).nullable(),
});

/** The header of a snapshot file, followed by the metadata records. */
export const SnapshotHeader = singleVersion("SnapshotHeader", { index, term, configuration });

const header = { from: member, to: member, term };

/** Type codes are never reused. */
export const raftTables = {
  "vote-request": {
    type: 1,
    table: singleVersion("VoteRequest", {
      ...header,
      pre: bool,
      transfer: bool,
      campaign: term,
      lastIndex: index,
      lastTerm: term,
    }),
  },
  "vote-reply": {
    type: 2,
    table: singleVersion("VoteReply", {
      ...header,
      pre: bool,
      campaign: term,
      granted: bool,
      isUnverified: bool.tag(0),
      commit: index.tag(1),
    }),
  },
  append: {
    type: 3,
    table: singleVersion("Append", {
      ...header,
      prevIndex: index,
      prevTerm: term,
      commit: index,
      entries: array(entry),
    }),
  },
  "append-reply": {
    type: 4,
    table: singleVersion("AppendReply", {
      ...header,
      accepted: bool,
      index,
      hintIndex: index,
      hintTerm: term,
    }),
  },
  heartbeat: {
    type: 5,
    table: singleVersion("Heartbeat", { ...header, commit: index, round: int64 }),
  },
  "heartbeat-reply": {
    type: 6,
    table: singleVersion("HeartbeatReply", { ...header, round: int64 }),
  },
  "snapshot-chunk": {
    type: 7,
    table: singleVersion("SnapshotChunk", {
      ...header,
      snapshot: struct({ index, term, configuration, bytes: int64 }),
      position: int64,
      chunk: bytes,
    }),
  },
  "snapshot-reply": {
    type: 8,
    table: singleVersion("SnapshotReply", { ...header, index, position: int64 }),
  },
  "timeout-now": { type: 9, table: singleVersion("TimeoutNow", header) },
  "repair-request": {
    type: 10,
    table: singleVersion("RepairRequest", { ...header, index, entryTerm: term }),
  },
  "repair-reply": {
    type: 11,
    table: singleVersion("RepairReply", {
      ...header,
      index,
      entryTerm: term,
      entry: struct(entry).nullable(),
      prevTerm: term,
      nextTerm: term,
      committed: bool,
    }),
  },
} as const;

export type EntryFields = MessageOf<typeof JournalRecord>["entries"][number];
