// Commands for the metadata machine and their outcomes: what the data thread asks of the control
// thread. A command is judged when it is planned, against everything that was appended before; the
// guards of epochs and trim points are judged again where their records are applied.

import type {
  LeaderEpoch,
  MemberId,
  NodeId,
  None,
  Offset,
  PartitionIndex,
  TopicId,
} from "./ids.ts";

/**
 * `fenced`: silent, or not trusted yet. `draining`: an operator wants it to have nothing. `retired`:
 * both. `lost`: silent for so long that others take what it had. Only an active node is given
 * leaderships or copies where another node can have them. In the order of their numbers in records.
 */
export const nodeStates = ["active", "fenced", "draining", "retired", "lost"] as const;
export type NodeState = (typeof nodeStates)[number];

/** Nobody counts on it now. */
export function isAway(state: NodeState): boolean {
  return state !== "active" && state !== "draining";
}

/** What it has, sealed epochs as well, is to lie on other nodes. */
export function isLeaving(state: NodeState): boolean {
  return state !== "active" && state !== "fenced";
}

export interface PartitionName {
  readonly topic: TopicId;
  readonly partition: PartitionIndex;
}

export interface TopicToCreate {
  readonly name: string;
  /** -1 = the default of the cluster. */
  readonly partitions: number;
  /** -1 = the default of the cluster. */
  readonly replicationFactor: number;
  /** Explicit assignment by partition, or empty. */
  readonly assignments: readonly {
    readonly partition: number;
    readonly nodes: readonly number[];
  }[];
  readonly configs: readonly { readonly name: string; readonly value: string | null }[];
  /** Topics of our own (`__consumer_offsets`) may be created by nobody else. */
  readonly internal: boolean;
}

export interface ConfigChange {
  readonly resource: "topic" | "broker" | "group" | "client-metrics";
  readonly name: string;
  /** True: `operations` are the whole new set (AlterConfigs); false: changes (IncrementalAlterConfigs). */
  readonly replace: boolean;
  readonly operations: readonly {
    readonly name: string;
    readonly operation: "set" | "delete" | "append" | "subtract";
    readonly value: string | null;
  }[];
}

/** A disk that keeps the log of the metadata. */
export interface QuorumMember {
  readonly member: MemberId;
  /** -1 = it has not registered. */
  readonly node: NodeId | None;
  /** Index behind the last entry that is known to be durable there. */
  readonly end: number;
}

/** What is planned against the metadata. */
export type PlannedCommand =
  /** A node has started. What it led goes to its next epoch, and it is active at once. */
  | {
      readonly kind: "register";
      readonly node: NodeId;
      readonly host: string;
      readonly port: number;
      /** Where other nodes find its control thread, and on the same host its data thread. */
      readonly peerHost: string;
      readonly peerPort: number;
      readonly dataPort: number;
      readonly rack: string | null;
      /** It may have lost copies that it had promised to keep. */
      readonly isLossy: boolean;
      /** The power was gone: copies are lost that were never synced, which topics at "os" promise. */
      readonly lostCache: boolean;
      readonly diskId: string;
      /** Drawn by the process: who asks again, because he got no answer, registers once. */
      readonly life: number;
      readonly starts: number;
      readonly ticket: number;
      readonly clusterId: string;
    }
  | {
      readonly kind: "create-topics";
      readonly topics: readonly TopicToCreate[];
      readonly validateOnly: boolean;
    }
  | { readonly kind: "delete-topics"; readonly topics: readonly TopicId[] }
  | {
      readonly kind: "create-partitions";
      readonly topics: readonly {
        readonly name: string;
        readonly count: number;
        readonly assignments: readonly (readonly number[])[] | null;
      }[];
      readonly validateOnly: boolean;
    }
  | {
      readonly kind: "alter-configs";
      readonly changes: readonly ConfigChange[];
      readonly validateOnly: boolean;
    }
  | { readonly kind: "allocate-producer-ids"; readonly count: number }
  /**
   * The end of the epoch `target` is known: `epoch` opens there. A seal is skipped unless `epoch` is
   * current and recovering, `target` is the one without an end, and `end` lies at or above the log
   * start and the start of `target`. At most `sealsPerCommandMax`, as of bumps, resigns and trims.
   */
  | {
      readonly kind: "commit-seals";
      readonly seals: readonly (PartitionName & {
        readonly target: LeaderEpoch;
        readonly epoch: LeaderEpoch;
        readonly end: Offset;
        readonly lossPossible: boolean;
      })[];
    }
  /**
   * Leaders that have stopped committing at `end` go on in their next epoch, placed as the partition
   * is to be. A bump is skipped unless `epoch` is current, open and led by this incarnation.
   */
  | {
      readonly kind: "soft-bumps";
      readonly bumps: readonly (PartitionName & {
        readonly epoch: LeaderEpoch;
        /** Of the leader's node. */
        readonly incarnation: number;
        readonly end: Offset;
      })[];
    }
  /** Leaders and recoverers that cannot go on: the next epoch is another node's, if there is one. */
  | {
      readonly kind: "resigns";
      readonly resigns: readonly (PartitionName & { readonly epoch: LeaderEpoch })[];
    }
  | {
      readonly kind: "trim";
      readonly trims: readonly (PartitionName & {
        readonly offset: Offset;
        /** How many records lie in front of it in its batch, which stays whole. */
        readonly intoBatch: number;
      })[];
    }
  /** A node is silent; skipped when it has registered anew. Partitions with one copy stay with it. */
  | { readonly kind: "fence"; readonly node: NodeId; readonly incarnation: number }
  | { readonly kind: "unfence"; readonly node: NodeId; readonly incarnation: number }
  /** It was silent for so long that it counts as gone for good. */
  | { readonly kind: "give-up"; readonly node: NodeId; readonly incarnation: number }
  /** All that the node may have lost was pulled again; skipped when it has registered anew. */
  | { readonly kind: "repaired"; readonly node: NodeId; readonly incarnation: number }
  | { readonly kind: "drain"; readonly node: NodeId }
  | { readonly kind: "undrain"; readonly node: NodeId }
  /** `force`: also while partitions have copies there that no other node has taken. */
  | { readonly kind: "unregister"; readonly node: NodeId; readonly force: boolean }
  /** A node has pulled its part of partitions that are gathered, `since` an index of the metadata. */
  | {
      readonly kind: "gathered";
      readonly node: NodeId;
      readonly incarnation: number;
      readonly partitions: readonly (PartitionName & { readonly since: number })[];
    }
  /**
   * Copies are to lie on these nodes, older ones as well, the preferred leader first; null = where
   * they lay before.
   */
  | {
      readonly kind: "place";
      readonly partitions: readonly (PartitionName & {
        readonly nodes: readonly number[] | null;
      })[];
    }
  /** Another epoch in recovery; a null leader is the preferred one. */
  | {
      readonly kind: "transfer";
      readonly partitions: readonly (PartitionName & { readonly leader: NodeId | null })[];
    };

export type Command =
  | PlannedCommand
  /** Changes nothing: the leader of the metadata tells how far its members are. */
  | { readonly kind: "describe-quorum" };

/** Kafka's code and a sentence for a person; code 0 = done. */
export interface Verdict {
  readonly code: number;
  readonly message: string | null;
}

export interface CreatedTopic extends Verdict {
  readonly name: string;
  readonly id: TopicId | null;
  readonly partitions: number;
  readonly replicationFactor: number;
}

export type Outcome =
  | { readonly kind: "register"; readonly verdict: Verdict }
  | { readonly kind: "create-topics"; readonly topics: readonly CreatedTopic[] }
  | { readonly kind: "delete-topics"; readonly topics: readonly Verdict[] }
  | { readonly kind: "create-partitions"; readonly topics: readonly Verdict[] }
  | { readonly kind: "alter-configs"; readonly changes: readonly Verdict[] }
  | {
      readonly kind: "allocate-producer-ids";
      readonly verdict: Verdict;
      readonly first: number;
      readonly count: number;
    }
  | { readonly kind: "commit-seals" }
  | { readonly kind: "soft-bumps" }
  | { readonly kind: "resigns" }
  | { readonly kind: "trim" }
  | { readonly kind: "fence" }
  | { readonly kind: "unfence" }
  | { readonly kind: "give-up" }
  | { readonly kind: "gathered" }
  | { readonly kind: "repaired" }
  | { readonly kind: "drain"; readonly verdict: Verdict }
  | { readonly kind: "undrain"; readonly verdict: Verdict }
  | { readonly kind: "unregister"; readonly verdict: Verdict }
  | {
      readonly kind: "describe-quorum";
      readonly leader: NodeId;
      readonly term: number;
      /** Index behind the last entry that is committed. */
      readonly committed: number;
      readonly voters: readonly QuorumMember[];
      readonly learners: readonly QuorumMember[];
    }
  | { readonly kind: "place"; readonly partitions: readonly Verdict[] }
  | { readonly kind: "transfer"; readonly partitions: readonly Verdict[] }
  /** The metadata log cannot take it now (full, stopping); code is retriable. */
  | { readonly kind: "refused"; readonly verdict: Verdict };

export type OutcomeOf<C extends Command> =
  | Extract<Outcome, { kind: C["kind"] }>
  | Extract<Outcome, { kind: "refused" }>;
