// Entries, configurations and snapshots of the metadata Raft as proto/records/raft.ts has them, and
// back. What comes from a disk or a peer is judged here, so that the machine may rely on it.

import type { MemberId } from "../../base/ids.ts";
import {
  type Configuration,
  type Entry,
  type SnapshotMetadata,
  unknownTerm,
} from "../raft/raft.ts";
import { type EntryFields, SnapshotHead } from "../../../proto/records/raft.ts";
import { decodeMessage, encodeMessage } from "../../wire/codec.ts";
import { type DecodeRejection, isRejected, rejection } from "../../wire/rejection.ts";
import { Writer } from "../../wire/writer.ts";

export function fieldsOf(entry: Entry): EntryFields {
  const { index, term } = entry;
  return {
    index,
    term,
    payload: entry.kind === "command" ? entry.payload : null,
    configuration: entry.kind === "configuration" ? entry.configuration : null,
  };
}

export function entryOf({ index, term, payload, configuration }: EntryFields): Entry {
  if (payload !== null) return { kind: "command", index, term, payload };
  if (configuration !== null) return { kind: "configuration", index, term, configuration };
  return { kind: "no-op", index, term };
}

/** Entries as a leader can have appended them: contiguous, with terms that do not fall. */
export function entriesOf(fields: readonly EntryFields[]): readonly Entry[] | DecodeRejection {
  let before: EntryFields | null = null;
  for (const each of fields) {
    if (each.index < 1 || each.term <= unknownTerm) return rejection("unsafe-int64");
    if (before !== null && (each.index !== before.index + 1 || each.term < before.term))
      return rejection("count");
    before = each;
  }
  return fields.map(entryOf);
}

const headBytesAt = 4;

/** A snapshot in one piece: length of its head, head, state. */
export function snapshotBytes(
  index: number,
  term: number,
  configuration: Configuration,
  state: Uint8Array,
): Uint8Array {
  const writer = new Writer(256);
  writer.position = headBytesAt;
  encodeMessage(SnapshotHead, 0, writer, { index, term, configuration });
  const head = writer.written();
  const whole = new Uint8Array(head.byteLength + state.byteLength);
  whole.set(head, 0);
  whole.set(state, head.byteLength);
  new DataView(whole.buffer).setUint32(0, head.byteLength);
  return whole;
}

export interface Snapshot {
  readonly mark: SnapshotMetadata;
  /** Metadata records: see `snapshotRecords`. */
  readonly state: Uint8Array;
}

export function readSnapshot(bytes: Uint8Array): Snapshot | DecodeRejection {
  if (bytes.byteLength < headBytesAt) return rejection("truncated");
  const end = new DataView(bytes.buffer, bytes.byteOffset).getUint32(0);
  if (end < headBytesAt || end > bytes.byteLength) return rejection("truncated");
  const head = decodeMessage(SnapshotHead, 0, bytes, headBytesAt, end);
  if (isRejected(head)) return head;
  if (head.index < 1 || head.term < 0) return rejection("unsafe-int64");
  return { mark: { ...head, bytes: bytes.byteLength }, state: bytes.subarray(end) };
}

/** Who is where: the founders all vote, or the first few of them do. */
export function founders(members: readonly MemberId[], votersMax: number): Configuration {
  const count = Math.min(members.length, votersMax);
  const voters = members.slice(0, count % 2 === 1 ? count : count - 1);
  return { voters, outgoing: [], learners: members.slice(voters.length), removed: [] };
}
