// Shared by the admin APIs: authorized operations, resource types, broker addresses and replica
// states.

import type { Denial } from "../../../base/acls.ts";
import { isOffline, type CommandResult } from "../../../base/commands.ts";
import { minCopysetOverlap, nodesetOf, type Placement } from "../../../base/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, type None, none, type Slot } from "../../../base/ids.ts";
import { topicConfigWarning } from "../../../base/ineffective_configs.ts";
import type { Call } from "../../../base/node_contract.ts";
import type { ClusterImage, Node } from "../../metadata/metadata.ts";
import type { Environment } from "../../partition/partition.ts";
import type { Access } from "../access/access.ts";

/** The value of an authorized operations field that was not requested. */
export const operationsNotRequested = -2147483648;

/** Kafka's resource type codes in the config APIs. */
export const ResourceType = {
  topic: 2,
  broker: 4,
  brokerLogger: 8,
  clientMetrics: 16,
  group: 32,
} as const;

export const changeResources: ReadonlyMap<number, "topic" | "broker" | "client-metrics" | "group"> =
  new Map([
    [ResourceType.topic, "topic"],
    [ResourceType.broker, "broker"],
    [ResourceType.clientMetrics, "client-metrics"],
    [ResourceType.group, "group"],
  ]);

/** Authorizes a config resource. Those other than topics and groups belong to the cluster. */
export function checkConfigAccess(
  access: Access,
  call: Call,
  { resourceType, resourceName }: { resourceType: number; resourceName: string },
): Denial | null {
  if (resourceType === ResourceType.topic) return access.check(call, "Topic", resourceName);
  if (resourceType === ResourceType.group) return access.check(call, "Group", resourceName);
  return access.check(call, "Cluster");
}

/** Warns about configs that are stored but have no effect. */
export function warnAboutConfig(
  broker: Environment,
  topic: string,
  replicationFactor: number,
  name: string,
  value: string,
): void {
  const warning = topicConfigWarning(name, value, liveNodes(broker).length, replicationFactor);
  if (warning !== null) broker.effects.log("warn", "config-warning", { topic, warning });
}

export interface Address {
  readonly host: string;
  readonly port: number;
  readonly rack: string | null;
}

/**
 * This node advertises the address of the client's listener, and other nodes their registered one.
 */
export function addressOf(broker: Environment, call: Call, node: Node): Address {
  if (node.node !== broker.settings.nodeId)
    return { host: node.host, port: node.port, rack: node.rack };
  return {
    host: call.host,
    port: call.port,
    rack: broker.image.configs.brokerValue("broker.rack"),
  };
}

/** The brokers that clients can connect to. */
export function liveNodes({ image, settings }: Environment): readonly Node[] {
  return [...image.nodes()].filter(
    ({ node, state }) => !isOffline(state) || node === settings.nodeId,
  );
}

/** A partition's leader and replicas, as reported to clients. */
export interface ReplicaState {
  /** -1, with LEADER_NOT_AVAILABLE, while the leader is offline. */
  readonly leaderId: NodeId | None;
  readonly errorCode: number;
  /** The preferred leader comes first. For a striped topic this is the whole nodeset. */
  readonly replicaNodes: readonly NodeId[];
  /** Replicas that are online and not in limbo. */
  readonly isrNodes: readonly NodeId[];
  readonly offlineReplicas: readonly NodeId[];
}

type Nodes = Pick<ReplicaState, "replicaNodes" | "isrNodes" | "offlineReplicas">;

/** Describes partitions, sharing the replica lists because a response may have 100,000 of them. */
export class ReplicaStates {
  readonly #image: ClusterImage;
  readonly #nodes = new Map<Placement, Nodes>();

  constructor({ image }: Environment) {
    this.#image = image;
  }

  of(slot: Slot): ReplicaState {
    const leader = this.#image.leaderOf(slot);
    const hasLeader = this.#isUp(leader);
    return {
      ...this.#nodesOf(this.#image.placementOf(slot)),
      leaderId: hasLeader ? leader : none,
      errorCode: hasLeader ? ErrorCode.NONE : ErrorCode.LEADER_NOT_AVAILABLE,
    };
  }

  #isUp(node: NodeId): boolean {
    return !isOffline(this.#image.nodeOf(node)?.state ?? "fenced");
  }

  #nodesOf(placement: Placement): Nodes {
    let nodes = this.#nodes.get(placement);
    if (nodes === undefined) {
      const replicaNodes = nodesetOf(placement.table);
      const up = replicaNodes.filter((node) => this.#isUp(node));
      nodes = {
        replicaNodes,
        isrNodes: up.filter((node) => this.#image.nodeOf(node)?.isLimbo === false),
        offlineReplicas: replicaNodes.filter((node) => !up.includes(node)),
      };
      this.#nodes.set(placement, nodes);
    }
    return nodes;
  }
}

export interface PartitionCounts {
  readonly all: number;
  /** Partitions whose leader is offline. */
  readonly leaderless: number;
  /** Partitions with a replica outside the ISR. */
  readonly under_replicated: number;
  /** Partitions with a copyset that has fewer than min.insync.replicas in the ISR. */
  readonly under_min_isr: number;
}

export function partitionCounts(broker: Environment): PartitionCounts {
  const replicaStates = new ReplicaStates(broker);
  const counts = { all: 0, leaderless: 0, under_replicated: 0, under_min_isr: 0 };
  const inSyncByPlacement = new Map<Placement, number>();
  for (let at = 0; at < broker.image.slotCount; at += 1) {
    const slot = at as Slot; // proof: below slotCount
    const topic = broker.image.slotTopic(slot);
    if (topic === undefined) continue;
    const placement = broker.image.placementOf(slot);
    const { leaderId, replicaNodes, isrNodes } = replicaStates.of(slot);
    counts.all += 1;
    if (leaderId === none) counts.leaderless += 1;
    if (isrNodes.length < replicaNodes.length) counts.under_replicated += 1;
    let inSync = inSyncByPlacement.get(placement);
    if (inSync === undefined) {
      inSync = minCopysetOverlap(placement.table, isrNodes);
      inSyncByPlacement.set(placement, inSync);
    }
    if (inSync < topic.minInsyncReplicas(placement.table.width)) counts.under_min_isr += 1;
  }
  return counts;
}

export const noNodes: readonly NodeId[] = [];

/** Names that appear more than once. */
export function duplicatesOf<T>(names: Iterable<T>): ReadonlySet<T> {
  const seen = new Set<T>();
  const duplicates = new Set<T>();
  for (const name of names) {
    if (seen.has(name)) duplicates.add(name);
    seen.add(name);
  }
  return duplicates;
}

/**
 * Merges validation errors with the controller's results. Each null in `errors` marks an entry that
 * was proposed, and is replaced by the next element of `results`.
 */
export function mergeResults(
  errors: readonly (CommandResult | null)[],
  results: readonly CommandResult[],
): CommandResult[] {
  const missing: CommandResult = { code: -1, message: "the controller returned no result" };
  let next = 0;
  return errors.map((error) => {
    if (error !== null) return error;
    const outcome = results[next] ?? missing;
    next += 1;
    return outcome;
  });
}
