// Commands that the data thread proposes to the controller, and their outcomes. The controller
// validates a command against all earlier log entries when it plans it. Preconditions on epochs and
// log start offsets are checked again when the records are applied.

import type { Acl, AclFilter } from "../access/acls.ts";
import type {
  LeaderEpoch,
  MemberId,
  NodeId,
  None,
  Offset,
  PartitionIndex,
  TopicId,
} from "../../base/ids.ts";
import type { Gap } from "../log/epochs.ts";
import type { KeyIndex } from "../log/key_index.ts";
import type { Prefix } from "../log/prefix.ts";
import type { QuotaChange } from "../access/quotas.ts";
import type { NamedAddress } from "../../base/address.ts";
import type { ScramUser } from "../access/sasl.ts";
import type { RemoteLogChange } from "../log/remote_log.ts";
import type { BucketClaim } from "../log/bucket_claim.ts";

/** The client behind a command, as its node knew it. */
export interface Requester {
  readonly principal: string;
  readonly clientAddress: string;
  /** Identifies the credentials of the principal's SCRAM user. Empty if there is no such user. */
  readonly credentialsId: string;
}

/** A change that could give access back. It has a requester if a client sent it. */
export type AccessCommand = { readonly requester?: Requester | null } & (
  | { readonly kind: "create-acls"; readonly acls: readonly Acl[] }
  | { readonly kind: "delete-acls"; readonly filters: readonly AclFilter[] }
  | { readonly kind: "alter-users"; readonly users: readonly UserChange[] }
);

export function isAccessCommand(command: Command): command is AccessCommand {
  return ["create-acls", "delete-acls", "alter-users"].includes(command.kind);
}

/**
 * - `fenced`: unreachable, or not yet stable after returning.
 * - `draining`: an operator is moving its partitions away.
 * - `retired`: both draining and fenced.
 * - `lost`: fenced for so long that its replicas are rebuilt on other nodes.
 *
 * Leaders and replicas go to active nodes whenever possible. Records store the index in this list.
 */
export const nodeStates = ["active", "fenced", "draining", "retired", "lost"] as const;
export type NodeState = (typeof nodeStates)[number];

export function isOffline(state: NodeState): boolean {
  return state !== "active" && state !== "draining";
}

/** The state for people, who get one word for a node that is down. */
export function describeNodeState(state: string): string {
  const labels: Readonly<Record<string, string>> = {
    fenced: "offline",
    retired: "offline, draining",
    lost: "offline, lost",
  };
  return labels[state] ?? state;
}

/** Whether the node's replicas, including sealed epochs, must move to other nodes. */
export function isLeaving(state: NodeState): boolean {
  return state !== "active" && state !== "fenced";
}

/** Whether an operator has drained the node, which therefore gets no new replicas. */
export function isDrained(state: NodeState): boolean {
  return state === "draining" || state === "retired";
}

export interface PartitionName {
  readonly topic: TopicId;
  readonly partition: PartitionIndex;
}

/** retention.ms and retention.bytes, or their local counterparts. Negative means no limit. */
export interface RetentionLimits {
  readonly ms: number;
  readonly bytes: number;
}

/** A new log start offset, and what the decision relies on; see plan_trims.ts. */
export interface Trim extends PartitionName {
  readonly offset: Offset;
  /** The number of records that precede `offset` in its batch, which is kept whole. */
  readonly intoBatch: number;
  /** The proposer's unsealed epoch, or 0 to skip the check that `offset` is still committed. */
  readonly target: number;
  /** The limits under which the records have expired. DeleteRecords has none, which is sent as -1. */
  readonly retentionMs?: number;
  readonly retentionBytes?: number;
  /** The digest of the queues' holds that the leader has applied, or 0. */
  readonly holds?: number;
}

/** The broker configs in a node's file that give the defaults of retention and compaction. */
export type FileDefaults = readonly { readonly name: string; readonly value: string }[];

export interface TopicToCreate {
  readonly name: string;
  /** -1 selects num.partitions. */
  readonly partitions: number;
  /** -1 selects default.replication.factor. */
  readonly replicationFactor: number;
  /** Explicit assignment by partition, or empty. */
  readonly assignments: readonly {
    readonly partition: number;
    readonly nodes: readonly number[];
  }[];
  readonly configs: readonly { readonly name: string; readonly value: string | null }[];
  /**
   * Set by the broker itself. Required to create an internal topic such as `__consumer_offsets`.
   */
  readonly internal: boolean;
}

export interface ConfigChange {
  readonly resource: "topic" | "broker" | "group" | "client-metrics";
  readonly name: string;
  /** Whether `operations` replace all configs (AlterConfigs) or change some of them. */
  readonly replace: boolean;
  readonly operations: readonly {
    readonly name: string;
    readonly operation: "set" | "delete" | "append" | "subtract";
    readonly value: string | null;
  }[];
}

/** Sets `credentials`, and removes the credentials of the mechanisms in `deletions`. */
export interface UserChange extends ScramUser {
  readonly deletions: readonly number[];
}

/** A member of the metadata quorum, identified by its data directory. */
export interface QuorumMember {
  /** The disk ID, which no client may learn (SECURITY.md). */
  readonly member: MemberId;
  /** -1 if the member has not registered as a node. */
  readonly node: NodeId | None;
  /** One past the last entry that is known to be durable on the member. */
  readonly end: number;
}

/** The new chunks that one run of a node has synced, by `ChunkId.sequence`. */
export interface ChunkAck {
  readonly node: NodeId;
  readonly incarnation: number;
  readonly sequences: readonly number[];
}

/** The progress of the latest rebalance. */
export interface RebalanceStatus {
  /** Increases with each rebalance. */
  readonly id: number;
  /** Increases with each update. */
  readonly version: number;
  readonly state: "idle" | "running" | "completed" | "canceled";
  readonly isAutomatic: boolean;
  /** Unix ms, or -1. */
  readonly startedAt: number;
  readonly finishedAt: number;
  /** Why the rebalance cannot continue yet. */
  readonly waitingFor: string | null;
  /** The totals grow if a later round finds more to move. */
  readonly movesTotal: number;
  readonly bytesTotal: number;
  readonly movesDone: number;
  readonly bytesDone: number;
  /** The current wave of moves, which is not counted as done yet. */
  readonly moving: readonly (PartitionName & { readonly bytes: number })[];
}

export interface PartitionMove extends PartitionName {
  /** The nodeset that the plan assumed. The move is skipped if it has changed since. */
  readonly from: readonly NodeId[];
  /** The new nodeset. The controller derives that of a striped partition again. */
  readonly to: readonly NodeId[];
  readonly leader: NodeId;
  /** Whether existing records move too. */
  readonly copiesData: boolean;
}

/** Commands that may change the metadata. */
export type PlannedCommand =
  /** A node has started. It becomes active, and the partitions that it leads get a new epoch. */
  | {
      readonly kind: "register";
      readonly node: NodeId;
      readonly host: string;
      readonly port: number;
      /** The Kafka listeners other than the default one. */
      readonly listeners: readonly NamedAddress[];
      /** Users to create unless they exist. */
      readonly bootstrapUsers: readonly ScramUser[];
      /** The peer listeners: `peerPort` for the control thread, `dataPort` for the data thread. */
      readonly peerHost: string;
      readonly peerPort: number;
      readonly dataPort: number;
      readonly rack: string | null;
      /** The first node on the same machine, or `none` if that is this node. */
      readonly machine: NodeId | None;
      readonly isCoordinatorOnly: boolean;
      /** The release of the executable, and the highest feature level that it supports. */
      readonly version: string;
      readonly featureLevelMax: number;
      readonly fileDefaults: FileDefaults | null;
      /** The `bootCount` of the last boot in which a write or sync failed, or 0. */
      readonly failedBoot: number;
      /**
       * The page cache was lost, and with it acknowledged batches of topics with durability "os".
       */
      readonly lostCache: boolean;
      /** The node may take over its ID from another disk at another address. */
      readonly isReplacement: boolean;
      readonly diskId: string;
      /** Random per process, so that a retried registration is recognized. */
      readonly bootId: number;
      readonly bootCount: number;
      readonly logPosition: number;
      readonly clusterId: string;
    }
  | {
      readonly kind: "create-topics";
      readonly topics: readonly TopicToCreate[];
      readonly validateOnly: boolean;
    }
  | { readonly kind: "delete-topics"; readonly topics: readonly TopicId[] }
  /** Only in a test cluster, whose nodes all run one executable, so it needs no feature level. */
  | { readonly kind: "reset" }
  | AccessCommand
  | {
      readonly kind: "alter-quotas";
      readonly changes: readonly QuotaChange[];
      readonly validateOnly: boolean;
    }
  | {
      readonly kind: "create-partitions";
      readonly topics: readonly {
        readonly name: string;
        readonly count: number;
        readonly assignments: readonly (readonly number[])[] | null;
      }[];
      readonly validateOnly: boolean;
      /** Unix ms. */
      readonly wall: number;
    }
  | {
      readonly kind: "alter-configs";
      readonly changes: readonly ConfigChange[];
      readonly validateOnly: boolean;
    }
  | { readonly kind: "allocate-producer-ids"; readonly count: number }
  /** Raises the feature level, if every registered node supports it. */
  | { readonly kind: "update-features"; readonly level: number; readonly validateOnly: boolean }
  /** Ends the user's session token that expires at this Unix ms. */
  | { readonly kind: "end-session"; readonly user: string; readonly expiresAt: number }
  /** Sets `ClusterImage.linkKey`. Without `replaces`, an existing key stays. */
  | { readonly kind: "set-link-key"; readonly secret: string; readonly replaces: boolean }
  /**
   * Epoch recovery found the end of epoch `target`, and `epoch` opens at that offset. A seal is skipped
   * unless `epoch` is current and recovering, `target` is unsealed, and `end` is at or after both
   * the log start and the start of `target`. Like bumps, resigns and trims, a command has at most
   * `sealsPerCommandMax` of them.
   */
  | {
      readonly kind: "commit-seals";
      readonly seals: readonly (PartitionName & {
        readonly target: LeaderEpoch;
        readonly epoch: LeaderEpoch;
        readonly end: Offset;
        readonly lossPossible: boolean;
        /** The nodes that store batches from `sparesFrom` on in place of unreachable members. */
        readonly spares: readonly NodeId[];
        readonly sparesFrom: number;
        /** The lower write quorum of `target` from now on, or 0 if it keeps its own (ADR 62). */
        readonly writeQuorum: number;
      })[];
    }
  /**
   * Leaders that stopped committing at `end` continue in a new epoch with the desired placement,
   * without epoch recovery. A bump is skipped unless `epoch` is current, open and led by this
   * incarnation.
   */
  | {
      readonly kind: "soft-bumps";
      readonly bumps: readonly (PartitionName & {
        readonly epoch: LeaderEpoch;
        /** The incarnation of the leader's node. */
        readonly incarnation: number;
        readonly end: Offset;
        /** Marks the partition as transactional from the new epoch on. */
        readonly isTransactional: boolean;
      })[];
    }
  /** Leaders that cannot make progress hand the partition to another node, if there is one. */
  | {
      readonly kind: "resigns";
      readonly resigns: readonly (PartitionName & { readonly epoch: LeaderEpoch })[];
    }
  | { readonly kind: "trim"; readonly trims: readonly Trim[] }
  /**
   * Replaces a partition's prefix. Skipped unless its version is `parent`, the proposer is still the
   * leader, and enough replicas have acknowledged each new chunk.
   */
  | (PartitionName & {
      readonly kind: "commit-prefix";
      readonly parent: Prefix["version"];
      readonly prefix: Prefix;
      readonly acks: readonly ChunkAck[];
      /** The configs that a compaction pass relies on, or -1. Skipped if either has grown since. */
      readonly deleteRetentionMs: number;
      readonly minCompactionLagMs: number;
    })
  /** Replaces a partition's key index. Skipped unless its version is `parent`, and the proposer still leads. */
  | (PartitionName & {
      readonly kind: "commit-key-index";
      readonly parent: KeyIndex["version"];
      readonly index: KeyIndex;
    })
  /** Gives up on the records that only offline nodes store (ADR 63). */
  | { readonly kind: "elect-unclean"; readonly partitions: readonly PartitionName[] }
  /** Sets `ClusterImage.bucketMarker`, unless it is set. The proposer has stored that object. */
  | { readonly kind: "choose-bucket"; readonly marker: string }
  /** Sets `ClusterImage.bucketClaim`, if this is its next generation. The current one adds `starts`. */
  | { readonly kind: "claim-bucket"; readonly claim: BucketClaim }
  /** Changes a remote log. Skipped unless its version is `parent` and the proposer is still the leader. */
  | (PartitionName & {
      readonly kind: "commit-upload";
      readonly parent: Prefix["version"];
      readonly change: RemoteLogChange;
    })
  /** The node is unreachable. Like the next three, skipped if the node has registered again. */
  | { readonly kind: "fence"; readonly node: NodeId; readonly incarnation: number }
  | { readonly kind: "unfence"; readonly node: NodeId; readonly incarnation: number }
  /** The node has been unreachable for so long that its replicas must be rebuilt. */
  | { readonly kind: "declare-lost"; readonly node: NodeId; readonly incarnation: number }
  /** The node has repaired everything that it may have lost, and leaves limbo. */
  | { readonly kind: "repaired"; readonly node: NodeId; readonly incarnation: number }
  /** Sets these two fields of the node. Skipped if the node has registered again. */
  | {
      readonly kind: "mark-node";
      readonly node: NodeId;
      readonly incarnation: number;
      readonly isDiskImpaired: boolean;
      readonly isIsolated: boolean;
    }
  /** Sets the node's `fullness`. Skipped if the node has registered again. */
  | {
      readonly kind: "mark-fullness";
      readonly node: NodeId;
      readonly incarnation: number;
      readonly fullness: number;
    }
  /** Sets `isStopping` and this field. Skipped if the node has registered again. */
  | {
      readonly kind: "mark-stopping";
      readonly node: NodeId;
      readonly incarnation: number;
      readonly hasFinishedWrites: boolean;
    }
  /** From their next epoch on, these striped partitions have blocks of 2^shift offsets. */
  | {
      readonly kind: "resize-blocks";
      readonly partitions: readonly (PartitionName & { readonly shift: number })[];
    }
  /** With `isMachine`, these two apply to all nodes on the node's machine. */
  | { readonly kind: "drain"; readonly node: NodeId; readonly isMachine: boolean }
  | { readonly kind: "undrain"; readonly node: NodeId; readonly isMachine: boolean }
  /** Starts the moves that leaving nodes still need. Only the controller proposes it, so it needs no level. */
  | { readonly kind: "resume-drains" }
  /** With `force`, succeeds even if the node still has replicas that were not reassigned. */
  | { readonly kind: "unregister"; readonly node: NodeId; readonly force: boolean }
  /** A node has caught up on the reassignments that began at the metadata index `since`. */
  | {
      readonly kind: "caught-up";
      readonly node: NodeId;
      readonly incarnation: number;
      readonly partitions: readonly (PartitionName & { readonly since: number })[];
    }
  /**
   * `node` reports gaps of any replica, and gaps of its own that it has closed. The latter are skipped
   * if the node has registered again or the gap has a newer version.
   */
  | {
      readonly kind: "alter-isr";
      readonly node: NodeId;
      readonly incarnation: number;
      readonly gaps: readonly (PartitionName & Required<Gap>)[];
      readonly closed: readonly (PartitionName & { readonly version: number })[];
    }
  /** Updates the status and starts the moves. Skipped unless `status.version` is the current one. */
  | {
      readonly kind: "rebalance";
      readonly status: RebalanceStatus;
      readonly moves: readonly PartitionMove[];
    }
  /** Ends the running rebalance at this Unix time and reverts its unfinished moves. */
  | { readonly kind: "cancel-rebalance"; readonly at: number }
  | {
      readonly kind: "set-replication-factor";
      readonly topic: TopicId;
      readonly replicationFactor: number;
    }
  /** Reassigns partitions to `nodes`, preferred leader first. Null cancels a reassignment. */
  | {
      readonly kind: "reassign";
      readonly partitions: readonly (PartitionName & {
        readonly nodes: readonly number[] | null;
      })[];
    }
  /** Transfers leadership in a new epoch. A null leader selects the preferred leader. */
  | {
      readonly kind: "transfer";
      readonly partitions: readonly (PartitionName & { readonly leader: NodeId | null })[];
    };

export type Command =
  | PlannedCommand
  /** Appends a batch of metadata records from `restoreEntries`. Skipped unless it is the next one. */
  | { readonly kind: "restore"; readonly records: Uint8Array }
  /** Read-only: returns the replication progress of the metadata quorum. */
  | { readonly kind: "describe-quorum" };

/** A Kafka error code, 0 for success, and a human-readable message. */
export interface CommandResult {
  readonly code: number;
  readonly message: string | null;
}

export interface CreatedTopic extends CommandResult {
  readonly name: string;
  readonly id: TopicId | null;
  readonly partitions: number;
  readonly replicationFactor: number;
}

export type Outcome =
  | { readonly kind: "register"; readonly result: CommandResult }
  | { readonly kind: "create-topics"; readonly topics: readonly CreatedTopic[] }
  | { readonly kind: "delete-topics"; readonly topics: readonly CommandResult[] }
  | { readonly kind: "alter-users"; readonly changes: readonly CommandResult[] }
  | { readonly kind: "create-partitions"; readonly topics: readonly CommandResult[] }
  | { readonly kind: "alter-configs"; readonly changes: readonly CommandResult[] }
  | {
      readonly kind: "allocate-producer-ids";
      readonly result: CommandResult;
      readonly first: number;
      readonly count: number;
    }
  | { readonly kind: "create-acls"; readonly changes: readonly CommandResult[] }
  /** The deleted ACLs, by filter. */
  | { readonly kind: "delete-acls"; readonly matches: readonly (readonly Acl[])[] }
  | { readonly kind: "alter-quotas"; readonly changes: readonly CommandResult[] }
  | { readonly kind: "update-features"; readonly result: CommandResult }
  | { readonly kind: "set-link-key"; readonly result: CommandResult }
  | { readonly kind: "end-session"; readonly result: CommandResult }
  | { readonly kind: "commit-seals" }
  | { readonly kind: "soft-bumps" }
  | { readonly kind: "resigns" }
  | { readonly kind: "trim" }
  | { readonly kind: "commit-prefix" }
  | { readonly kind: "commit-key-index" }
  | { readonly kind: "choose-bucket" }
  | { readonly kind: "claim-bucket" }
  | { readonly kind: "commit-upload" }
  | { readonly kind: "reset" }
  | { readonly kind: "restore" }
  | { readonly kind: "fence" }
  | { readonly kind: "unfence" }
  | { readonly kind: "declare-lost" }
  | { readonly kind: "caught-up" }
  | { readonly kind: "alter-isr" }
  | { readonly kind: "rebalance"; readonly result: CommandResult }
  | { readonly kind: "cancel-rebalance"; readonly result: CommandResult }
  | { readonly kind: "set-replication-factor"; readonly result: CommandResult }
  | { readonly kind: "repaired" }
  | { readonly kind: "mark-node" }
  | { readonly kind: "mark-fullness" }
  | { readonly kind: "mark-stopping" }
  | { readonly kind: "resize-blocks" }
  | { readonly kind: "drain"; readonly result: CommandResult }
  | { readonly kind: "undrain"; readonly result: CommandResult }
  | { readonly kind: "resume-drains" }
  | { readonly kind: "unregister"; readonly result: CommandResult }
  | {
      readonly kind: "describe-quorum";
      readonly leader: NodeId;
      readonly term: number;
      /** One past the last committed entry. */
      readonly committed: number;
      readonly voters: readonly QuorumMember[];
      readonly learners: readonly QuorumMember[];
    }
  | { readonly kind: "reassign"; readonly partitions: readonly CommandResult[] }
  | { readonly kind: "transfer"; readonly partitions: readonly CommandResult[] }
  | { readonly kind: "elect-unclean"; readonly partitions: readonly CommandResult[] }
  /** The command as a whole failed or timed out, for example because there is no controller. */
  | { readonly kind: "rejected"; readonly result: CommandResult };

export type OutcomeOf<C extends Command> =
  Extract<Outcome, { kind: C["kind"] }> | Extract<Outcome, { kind: "rejected" }>;

export const noRebalance: RebalanceStatus = {
  id: 0,
  version: 0,
  state: "idle",
  isAutomatic: false,
  startedAt: -1,
  finishedAt: -1,
  waitingFor: null,
  movesTotal: 0,
  bytesTotal: 0,
  movesDone: 0,
  bytesDone: 0,
  moving: [],
};
