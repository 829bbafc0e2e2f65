// Encodes and decodes messages between control threads. Senders are authenticated cluster members,
// so only the properties that the state machines rely on are validated.

import { type Message, unknownTerm } from "../raft/raft.ts";
import { type ControlFields, controlTables } from "../../../proto/records/control.ts";
import { type DecodeRejection, isRejected, rejection } from "../../wire/rejection.ts";
import { UnionCodec } from "../../wire/union_codec.ts";
import { entriesOf, entryOf, fieldsOf } from "./raft_values.ts";

type NonRaftMessage = Exclude<ControlFields, { kind: Message["kind"] }>;
export type Greeting = Extract<NonRaftMessage, { kind: "greeting" }>;
export type CommandRequest = Extract<NonRaftMessage, { kind: "command-request" }>;
export type ControlMessage = Message | NonRaftMessage;

const tagged = new UnionCodec<ControlFields>(controlTables);

export function encodeControl(message: ControlMessage): Uint8Array {
  switch (message.kind) {
    case "append":
      return tagged.encode({ ...message, entries: message.entries.map(fieldsOf) });
    case "repair-reply": {
      const { entry } = message;
      return tagged.encode({ ...message, entry: entry === null ? null : fieldsOf(entry) });
    }
    case "vote-reply":
      return tagged.encode({ isUnverified: false, commit: 0, ...message });
    default:
      return tagged.encode(message);
  }
}

/** The returned message references `bytes` instead of copying them. */
export function decodeControl(bytes: Uint8Array): ControlMessage | DecodeRejection {
  const fields = tagged.decode(bytes);
  if (isRejected(fields)) return fields;
  // The term of a corrupt entry may be unknown.
  for (const [name, value] of Object.entries(fields))
    if (typeof value === "number" && value < (name === "entryTerm" ? unknownTerm : 0))
      return rejection("unsafe-int64");
  switch (fields.kind) {
    case "append": {
      const entries = entriesOf(fields.entries);
      if (isRejected(entries)) return entries;
      const first = entries[0];
      if (first !== undefined && first.index !== fields.prevIndex + 1) return rejection("count");
      return { ...fields, entries };
    }
    case "repair-reply": {
      const { entry } = fields;
      if (entry !== null && (entry.index !== fields.index || entry.term < 0))
        return rejection("unsafe-int64");
      return { ...fields, entry: entry === null ? null : entryOf(entry) };
    }
    default:
      return fields;
  }
}
