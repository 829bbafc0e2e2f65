// What the metadata Raft keeps on disk and what its members tell each other. src/core/raft says what
// it means; ids and terms are bound to it there.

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

function flat<F extends Fields>(name: string, fields: F): Message<F> {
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
  /** -1: not known, of an entry that is damaged; only on disk. */
  term,
  /** Of a command. */
  payload: bytes.nullable(),
  /** Of a change of members. An entry with neither is a leader's first. */
  configuration: configuration.nullable(),
};

const place = struct({ index, term });

/** One record of the journal: what a step of the Raft has changed, as a whole or not at all. */
export const JournalRecord = flat("JournalRecord", {
  term,
  vote: member.nullable(),
  commit: index,
  /** The last entry of the log before this record: what was lost in between shows. */
  after: place,
  reset: place.nullable(),
  entries: array(entry),
  repaired: array(entry),
  /** First record of a disk: how it came to its cluster. */
  origin: struct({ clusterId: string, configuration }).nullable(),
});

/** Head of a snapshot; the state follows. */
export const SnapshotHead = flat("SnapshotHead", { index, term, configuration });

const head = { from: member, to: member, term };

/** Every message with its number. Numbers are never reused. */
export const raftTables = {
  "vote-request": {
    type: 1,
    table: flat("VoteRequest", {
      ...head,
      pre: bool,
      transfer: bool,
      campaign: term,
      lastIndex: index,
      lastTerm: term,
    }),
  },
  "vote-reply": {
    type: 2,
    table: flat("VoteReply", { ...head, pre: bool, campaign: term, granted: bool }),
  },
  append: {
    type: 3,
    table: flat("Append", {
      ...head,
      prevIndex: index,
      prevTerm: term,
      commit: index,
      entries: array(entry),
    }),
  },
  "append-reply": {
    type: 4,
    table: flat("AppendReply", {
      ...head,
      accepted: bool,
      index,
      hintIndex: index,
      hintTerm: term,
    }),
  },
  heartbeat: { type: 5, table: flat("Heartbeat", { ...head, commit: index, round: int64 }) },
  "heartbeat-reply": { type: 6, table: flat("HeartbeatReply", { ...head, round: int64 }) },
  "snapshot-chunk": {
    type: 7,
    table: flat("SnapshotChunk", {
      ...head,
      snapshot: struct({ index, term, configuration, bytes: int64 }),
      position: int64,
      chunk: bytes,
    }),
  },
  "snapshot-reply": {
    type: 8,
    table: flat("SnapshotReply", { ...head, index, position: int64 }),
  },
  "timeout-now": { type: 9, table: flat("TimeoutNow", head) },
  "repair-request": { type: 10, table: flat("RepairRequest", { ...head, index, entryTerm: term }) },
  "repair-reply": {
    type: 11,
    table: flat("RepairReply", {
      ...head,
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
