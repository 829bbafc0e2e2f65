// Messages between control threads, in addition to the Raft messages. The peer transport has
// already authenticated the sender's node ID and member ID.

import type { MemberId, NodeId } from "../../src/base/ids.ts";
import { array, bool, bytes, int32, int64, message, type MessageOf, string } from "../schema.ts";
import { ConfigurationField, raftTables } from "./raft.ts";

const member = string.as<MemberId>();
const flat = { versions: [0, 0], flexible: 0 } as const;

/** Sent by a node that knows no controller, with the address at which it can be reached. */
const Greeting = message("Greeting", {
  ...flat,
  fields: {
    host: string,
    port: int32,
    /**
     * The cluster ID that the sender proposes for bootstrap. Empty if it is already in a cluster.
     */
    clusterId: string,
    /** The member IDs of all bootstrap servers, ordered by node ID. Empty until all are known. */
    seen: array(member),
    /** The sender may replace the disk that is registered with its node ID. */
    isReplacement: bool.tag(7),
  },
});

/** Admits a new node, or informs an initial member that bootstrap has completed. */
const Invitation = message("Invitation", {
  ...flat,
  fields: { clusterId: string, configuration: ConfigurationField },
});

/** Redirects a joining node to the controller. */
const Redirect = message("Redirect", {
  ...flat,
  fields: { node: int32.as<NodeId>(), host: string, port: int32 },
});

/** The response to a greeting from a member that has left the Raft group for good. */
const Removed = message("Removed", { ...flat, fields: { member } });

/** The response to a greeting from a disk that cannot have its node ID. */
const NodeRejected = message("NodeRejected", { ...flat, fields: { member, reason: string } });

/** Forwards a command to the controller. */
const CommandRequest = message("CommandRequest", {
  ...flat,
  fields: {
    /** Identifies the sending process, so that it can discard responses from before a restart. */
    bootId: int64,
    request: int64,
    command: bytes,
  },
});

/**
 * The outcome is valid once entry `index` is applied. It is null if the sender is not the
 * controller.
 */
const CommandResponse = message("CommandResponse", {
  ...flat,
  fields: { bootId: int64, request: int64, index: int64, outcome: bytes.nullable() },
});

/** Sent by every node to all voters or to its monitors, for failure detection. */
const NodeHeartbeat = message("NodeHeartbeat", {
  ...flat,
  fields: {
    /** Identifies the process. Its heartbeats do not unfence the node until it has registered. */
    bootId: int64,
    /** Time since the sender's data thread last made progress. */
    dataAgeMs: int32,
    /** The sender's longest recent wait for its disk, or 0 if it was short. */
    diskWaitMs: int32.tag(0),
    /** How many online nodes do not respond to the sender on the replication port. */
    silentPeerCount: int32.tag(1),
  },
});

/** Tells the voters that the sender is shutting down as planned. */
const Stopping = message("Stopping", { ...flat, fields: {} });

/** A voter requests one NodeHeartbeat. */
const HeartbeatRequest = message("HeartbeatRequest", { ...flat, fields: {} });

/** A monitor reports to the voters that a node's heartbeats are late. */
const HeartbeatLate = message("HeartbeatLate", { ...flat, fields: { node: int32.as<NodeId>() } });

export const controlTables = {
  ...raftTables,
  greeting: { type: 32, table: Greeting },
  invitation: { type: 33, table: Invitation },
  "command-request": { type: 34, table: CommandRequest },
  "command-response": { type: 35, table: CommandResponse },
  "node-heartbeat": { type: 36, table: NodeHeartbeat },
  redirect: { type: 37, table: Redirect },
  "heartbeat-request": { type: 38, table: HeartbeatRequest },
  "heartbeat-late": { type: 39, table: HeartbeatLate },
  removed: { type: 40, table: Removed },
  stopping: { type: 41, table: Stopping },
  "node-rejected": { type: 42, table: NodeRejected },
} as const;

export type ControlFields = {
  [K in keyof typeof controlTables]: { readonly kind: K } & MessageOf<
    (typeof controlTables)[K]["table"]
  >;
}[keyof typeof controlTables];
