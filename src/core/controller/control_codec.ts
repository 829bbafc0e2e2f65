// Messages between control threads as bytes. Whoever sends them has proved to belong to the cluster,
// so what is judged here is only what the machines rely on.

import { type Message, unknownTerm } from "../raft/raft.ts";
import { type ControlFields, controlTables } from "../../../proto/records/control.ts";
import { type DecodeRejection, isRejected, rejection } from "../../wire/rejection.ts";
import { UnionCodec } from "../../wire/union_codec.ts";
import { entriesOf, entryOf, fieldsOf } from "./raft_values.ts";

type Other = Exclude<ControlFields, { kind: Message["kind"] }>;
export type Greeting = Extract<Other, { kind: "greeting" }>;
export type Invitation = Extract<Other, { kind: "invitation" }>;
export type Ask = Extract<Other, { kind: "ask" }>;
export type Answer = Extract<Other, { kind: "answer" }>;
export type Beat = Extract<Other, { kind: "beat" }>;
export type ControlMessage = Message | Other;

const tagged = new UnionCodec<ControlFields>(controlTables);

export function encodeControl(message: ControlMessage): Uint8Array {
  switch (message.kind) {
    case "append":
      return tagged.encode({ ...message, entries: message.entries.map(fieldsOf) });
    case "repair-reply": {
      const { entry } = message;
      return tagged.encode({ ...message, entry: entry === null ? null : fieldsOf(entry) });
    }
    default:
      return tagged.encode(message);
  }
}

/** The message keeps views of the bytes. */
export function decodeControl(bytes: Uint8Array): ControlMessage | DecodeRejection {
  const fields = tagged.decode(bytes);
  if (isRejected(fields)) return fields;
  // The term of a damaged entry may be unknown.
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
