// Converts Raft entries and snapshots to and from their serialized form, and validates what comes
// from a disk or a peer so that Raft can rely on it.

import type { MemberId } from "../../base/ids.ts";
import {
  type Configuration,
  type Entry,
  type SnapshotMetadata,
  unknownTerm,
} from "../raft/raft.ts";
import { type EntryFields, SnapshotHeader } from "../../../proto/records/raft.ts";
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

/** Rejects entries unless their indexes are consecutive and their terms do not decrease. */
export function entriesOf(fields: readonly EntryFields[]): readonly Entry[] | DecodeRejection {
  let previous: EntryFields | null = null;
  for (const each of fields) {
    if (each.index < 1 || each.term <= unknownTerm) return rejection("unsafe-int64");
    if (previous !== null && (each.index !== previous.index + 1 || each.term < previous.term))
      return rejection("count");
    previous = each;
  }
  return fields.map(entryOf);
}

const sizePrefixBytes = 4;

/** Encodes a snapshot file: the header size, the header and the state. */
export function snapshotBytes(
  index: number,
  term: number,
  configuration: Configuration,
  state: Uint8Array,
): Uint8Array {
  const writer = new Writer(256);
  writer.position = sizePrefixBytes;
  encodeMessage(SnapshotHeader, 0, writer, { index, term, configuration });
  const header = writer.written();
  const file = new Uint8Array(header.byteLength + state.byteLength);
  file.set(header, 0);
  file.set(state, header.byteLength);
  new DataView(file.buffer).setUint32(0, header.byteLength);
  return file;
}

export interface Snapshot {
  readonly mark: SnapshotMetadata;
  /** Metadata records: see `snapshotRecords`. */
  readonly state: Uint8Array;
}

export function readSnapshot(bytes: Uint8Array): Snapshot | DecodeRejection {
  if (bytes.byteLength < sizePrefixBytes) return rejection("truncated");
  const end = new DataView(bytes.buffer, bytes.byteOffset).getUint32(0);
  if (end < sizePrefixBytes || end > bytes.byteLength) return rejection("truncated");
  const header = decodeMessage(SnapshotHeader, 0, bytes, sizePrefixBytes, end);
  if (isRejected(header)) return header;
  if (header.index < 1 || header.term < 0) return rejection("unsafe-int64");
  return { mark: { ...header, bytes: bytes.byteLength }, state: bytes.subarray(end) };
}

/** The initial membership: an odd number of voters up to `votersMax`, and the rest as learners. */
export function initialConfiguration(
  members: readonly MemberId[],
  votersMax: number,
): Configuration {
  const count = Math.min(members.length, votersMax);
  const voters = members.slice(0, count % 2 === 1 ? count : count - 1);
  return { voters, outgoing: [], learners: members.slice(voters.length), removed: [] };
}
