// What control threads tell each other beside the messages of the metadata Raft. The transport has
// made sure of the sender's node id and disk.

import type { MemberId, NodeId } from "../../src/base/ids.ts";
import { type MessageOf, array, bytes, int32, int64, message, string } from "../schema.ts";
import { ConfigurationField, raftTables } from "./raft.ts";

const member = string.as<MemberId>();
const flat = { versions: [0, 0], flexible: 0 } as const;

/** From whoever has no leader: I am here, and this is where I can be reached. */
export const Greeting = message("Greeting", {
  ...flat,
  fields: {
    host: string,
    port: int32,
    /** The id that a cluster founded by this node would have; empty: it belongs to one already. */
    clusterId: string,
    /** Disks of all nodes that the configuration names, once they are known, by node id. */
    seen: array(member),
  },
});

/** To whoever may join, or belongs to the founders and does not know it yet. */
export const Invitation = message("Invitation", {
  ...flat,
  fields: { clusterId: string, configuration: ConfigurationField },
});

/** To whoever greets a node that does not lead: ask there. */
export const Referral = message("Referral", {
  ...flat,
  fields: { node: int32.as<NodeId>(), host: string, port: int32 },
});

/** A command for the leader of the metadata, from a node that has no say in it. */
export const Ask = message("Ask", {
  ...flat,
  fields: {
    /** Of the process that asks: the answer is for it alone. */
    life: int64,
    request: int64,
    command: bytes,
  },
});

/** The outcome holds when the entry at `index` is applied; null: ask the leader, this is none. */
export const Answer = message("Answer", {
  ...flat,
  fields: { life: int64, request: int64, index: int64, outcome: bytes.nullable() },
});

/** To the voters: this node is there, and so is its data thread. */
export const Beat = message("Beat", {
  ...flat,
  fields: {
    /** Of the process: until it has registered, it does not speak for the one before it. */
    life: int64,
    /** How long the data thread has not moved. */
    dataAgeMs: int32,
  },
});

export const controlTables = {
  ...raftTables,
  greeting: { type: 32, table: Greeting },
  invitation: { type: 33, table: Invitation },
  ask: { type: 34, table: Ask },
  answer: { type: 35, table: Answer },
  beat: { type: 36, table: Beat },
  referral: { type: 37, table: Referral },
} as const;

export type ControlFields = {
  [K in keyof typeof controlTables]: { readonly kind: K } & MessageOf<
    (typeof controlTables)[K]["table"]
  >;
}[keyof typeof controlTables];
