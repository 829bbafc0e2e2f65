// Requests that the HTTP and RPC listeners need and the Kafka protocol lacks. They arrive as Calls
// with a principal, like Kafka requests. Any node can serve all but LeasePartitions, so the others
// are never forwarded and have no wire format.

import { run } from "../../../base/steps.ts";
import { assert } from "../../../base/assert.ts";
import type {
  Command,
  NodeState,
  CommandResult,
  RebalanceStatus,
} from "../../../contracts/host/commands.ts";
import { nodesetOf } from "../../../contracts/log/copyset.ts";
import {
  type EpochRecord,
  epochContaining,
  type PartitionEpochs,
  epochAfter,
  listEpochs,
} from "../../../contracts/log/epochs.ts";
import type { NodeId, TopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import {
  type ClusterImage,
  type Node,
  previewUncleanElection,
  type Topic,
  type UncleanPreview,
} from "../../metadata/metadata.ts";
import type { DryRunPlan } from "../rebalance/rebalancer.ts";
import type { Broker } from "../broker.ts";
import {
  objectKey,
  objectOf,
  type RestoreOptions,
  type RestoreStatus,
} from "../../../contracts/host/remote_tasks.ts";
import { copysetAt } from "../../../contracts/log/copyset.ts";
import { isOnline } from "../../partition/partition.ts";
import type { RestartCheck } from "../health/cluster_health.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { LeaseRequest, LeaseResponse } from "../../coordinator/coordinator.ts";
import { leasePartitions } from "./lease_partitions.ts";

/** The topics that one ListTopics request authorizes. */
const listedTopicsMax = 2000;

interface NodeStatus {
  readonly machine: NodeId;
  readonly state: NodeState;
  readonly isLimbo: boolean;
  readonly coordinatorOnly: boolean;
  /** Partitions that the node leads. */
  leaderCount: number;
  /** Partitions whose new records are replicated to the node. */
  assignedCount: number;
  /** Highest replication factor among the assigned partitions. */
  replicationFactorMax: number;
  /** Partitions with any data on the node, including sealed epochs. */
  readonly replicaCount: number;
}

export interface GatewayApis {
  /** The visible topics of one slice, by name from `from` on. `next` starts the following slice. */
  ListTopics: {
    request: { from: string };
    response: { topics: readonly Topic[]; next: string | null };
  };
  /**
   * The leader epoch whose placement applies to the batch at an offset, and the offset that selects
   * the copyset. A compacted batch is placed with its chunk. Null: unknown partition or offset.
   */
  DescribeEpoch: {
    request: { topicId: TopicId; partition: number; offset: number };
    response:
      | (EpochRecord & { placementOffset: number; offline: NodeId[]; recovering: NodeId[] })
      | null;
  };
  DescribeFeatures: {
    request: Record<string, never>;
    response: {
      featureLevel: number;
      nodes: readonly Pick<Node, "node" | "machine" | "state" | "version" | "featureLevelMax">[];
    };
  };
  /** Null: unknown partition. */
  ListEpochs: {
    request: { topicId: TopicId; partition: number };
    response:
      | (Pick<PartitionEpochs, "logStart" | "placement" | "reassignment"> & {
          epochs: EpochRecord[];
        })
      | null;
  };
  DescribeNodes: {
    request: Record<string, never>;
    response: {
      topicCount: number;
      partitionCount: number;
      metadataIndex: number;
      nodes: ReadonlyMap<NodeId, NodeStatus>;
    };
  };
  /** The key of the object that contains an offset, or null, and whether the nodes store it too. */
  LocateObject: {
    request: { topicId: TopicId; partition: number; offset: number };
    response: { key: string; isLocal: boolean } | null;
  };
  /** Null: a restore is already running. */
  RestoreCluster: { request: RestoreOptions; response: RestoreStatus | null };
  DescribeRestore: { request: Record<string, never>; response: RestoreStatus };
  /** Responds once this node has applied all committed metadata, or fails without a controller. */
  SyncMetadata: {
    request: Record<string, never>;
    response: { isCurrent: boolean; isRestoring: boolean; clusterId: string; restoreCount: number };
  };
  /** Applies to the node's whole machine. Null: unknown node. */
  CheckRestart: { request: { node: NodeId }; response: RestartCheck | null };
  DescribeRebalance: { request: Record<string, never>; response: RebalanceStatus };
  /** A dry run. The response is a node's id if that node does not report its disk usage. */
  PlanRebalance: { request: Record<string, never>; response: DryRunPlan | NodeId };
  AlterRebalance: { request: { action: "start" | "cancel" }; response: CommandResult };
  /** Returns what may be lost. Null if the partition does not exist. */
  ElectUnclean: {
    request: { topicId: TopicId; partition: number; dryRun: boolean };
    response: UncleanPreview | null;
  };
  SetReplicationFactor: {
    request: { topic: TopicId; replicationFactor: number };
    response: CommandResult;
  };
  /** Stores `secret` as the key that signs links, unless the cluster has one. */
  CreateLinkKey: { request: { topic: string; secret: string }; response: CommandResult };
  /** Replaces that key. The route audits this, because the request must stay out of the log. */
  ReplaceLinkKey: { request: { secret: string }; response: CommandResult };
  AlterNode: {
    request: Extract<Command, { kind: "drain" | "undrain" | "unregister" }>;
    response: CommandResult;
  };
  LeasePartitions: { request: LeaseRequest; response: LeaseResponse };
  /** Ends the caller's session token that expires at this Unix ms. */
  EndSession: { request: { expiresAt: number }; response: CommandResult };
}

const handlers: {
  readonly [N in keyof GatewayApis]: (
    broker: Broker,
    call: Call<GatewayApis[N]["request"], GatewayApis[N]["response"]>,
  ) => void;
} = {
  ListTopics(broker, call) {
    const { image, access } = broker;
    const names = image.topicNamesFrom(call.request.from, listedTopicsMax + 1);
    const topics = names
      .slice(0, listedTopicsMax)
      .flatMap((name) => (access.isVisible(call, "Topic", name) && image.topicByName(name)) || []);
    broker.reply(call, { topics, next: names[listedTopicsMax] ?? null });
  },
  DescribeEpoch(broker, call) {
    const { topicId, partition, offset } = call.request;
    const topic = broker.image.topicById(topicId);
    if (topic === undefined || broker.access.check(call, "Topic", topic.name) !== null)
      return broker.reply(call, null);
    const slot = topic.slotOf(partition);
    if (slot === undefined) return broker.reply(call, null);
    const chunk = broker.image.prefixOf(slot).chunks.find(({ end }) => end > offset);
    const placementOffset = chunk === undefined ? offset : chunk.end - 1;
    const epochs = broker.image.epochsOf(slot);
    // The epochs of remote offsets are gone.
    const epoch =
      epochContaining(epochs, placementOffset) ??
      (broker.partitions.reads.prefix.overlaps(slot, offset) ? epochAfter(epochs, 0) : undefined);
    if (epoch === undefined) return broker.reply(call, null);
    const copyset = copysetAt(epoch.placement, placementOffset);
    const offline = copyset.filter((node) => !isOnline(broker, node));
    const mayLack = (node: NodeId): boolean => {
      const gap = broker.image.gaps.find(slot, node);
      if (gap !== undefined && (chunk !== undefined || gap.from <= offset)) return true;
      const { isLimbo = false, isUnproven = false } = broker.image.nodeOf(node) ?? {};
      return isLimbo || (isUnproven && copyset.length > 1);
    };
    const recovering = copyset.filter((node) => !offline.includes(node) && mayLack(node));
    broker.reply(call, { ...epoch, placementOffset, offline, recovering });
  },
  DescribeFeatures(broker, call) {
    broker.reply(call, {
      featureLevel: broker.image.featureLevel,
      nodes: [...broker.image.nodes()],
    });
  },
  ListEpochs(broker, call) {
    const topic = broker.image.topicById(call.request.topicId);
    if (topic === undefined || broker.access.check(call, "Topic", topic.name) !== null)
      return broker.reply(call, null);
    const slot = topic.slotOf(call.request.partition);
    if (slot === undefined) return broker.reply(call, null);
    const epochs = broker.image.epochsOf(slot);
    const { logStart, placement, reassignment } = epochs;
    broker.reply(call, { logStart, placement, reassignment, epochs: listEpochs(epochs) });
  },
  DescribeNodes(broker, call) {
    const { topicCount, partitionCount, index: metadataIndex } = broker.image;
    const nodes = nodeStatuses(broker.image);
    broker.reply(call, { topicCount, partitionCount, metadataIndex, nodes });
  },
  LocateObject(broker, call) {
    const { image, partitions } = broker;
    const { topicId, partition, offset } = call.request;
    const topic = image.topicById(topicId);
    if (topic === undefined || broker.access.check(call, "Topic", topic.name) !== null)
      return broker.reply(call, null);
    const slot = topic.slotOf(partition);
    if (slot === undefined) return broker.reply(call, null);
    const range = image.remoteRangeOf(slot);
    const isLocal = offset >= image.localStartOf(slot);
    run(partitions.remote.io.open(slot, offset), (chunks) => {
      const chunk = typeof chunks === "string" ? undefined : chunks[0];
      broker.reply(call, chunk ? { key: objectKey(objectOf(range, chunk)), isLocal } : null);
    });
  },
  RestoreCluster(broker, call) {
    const { restore } = broker.partitions.remote;
    broker.reply(call, restore.start(call.request) ? restore.status : null);
  },
  DescribeRestore(broker, call) {
    broker.reply(call, broker.partitions.remote.restore.status);
  },
  SyncMetadata(broker, call) {
    broker.metadataBarrier.wait((isCurrent) => {
      const { clusterId, restoreCount, isRestoring } = broker.image;
      broker.reply(call, { isCurrent, isRestoring, clusterId, restoreCount });
    });
  },
  CheckRestart(broker, call) {
    const { node } = call.request;
    if (broker.image.nodeOf(node) === undefined) return broker.reply(call, null);
    broker.clusterHealth.checkRestart(node, (check) => broker.reply(call, check));
  },
  DescribeRebalance(broker, call) {
    broker.reply(call, broker.rebalancer.status());
  },
  PlanRebalance(broker, call) {
    broker.rebalancer.dryRun((plan) => broker.reply(call, plan));
  },
  AlterRebalance(broker, call) {
    const reply = (result: CommandResult): void => broker.reply(call, result);
    if (call.request.action === "start")
      return broker.rebalancer.start(false, reply, (...proposal) =>
        broker.clientProposals.propose(call, ...proposal),
      );
    broker.clientProposals.propose(
      call,
      { kind: "cancel-rebalance", at: Math.floor(broker.wall) },
      ({ result }) => reply(result),
    );
  },
  ElectUnclean(broker, call) {
    const { image, partitions } = broker;
    const { topicId: topic, partition, dryRun } = call.request;
    const slot = image.topicById(topic)?.slotOf(partition);
    if (slot === undefined) return broker.reply(call, null);
    const preview = previewUncleanElection(image, slot);
    // Without a controller, the metadata does not say which nodes are offline.
    if (!broker.hasController) {
      const result = { code: ErrorCode.NOT_CONTROLLER, message: "there is no active controller" };
      return broker.reply(call, { ...preview, result });
    }
    if (dryRun) return broker.reply(call, preview);
    partitions.unclean.elect(
      [{ topic, partition: image.slotPartition(slot) }],
      ([result]) => broker.reply(call, { ...preview, result: result ?? preview.result }),
      (...proposal) => broker.clientProposals.propose(call, ...proposal),
    );
  },
  SetReplicationFactor(broker, call) {
    broker.clientProposals.propose(
      call,
      { kind: "set-replication-factor", ...call.request },
      ({ result }) => broker.reply(call, result),
    );
  },
  CreateLinkKey: (broker, call) => setLinkKey(broker, call, false),
  ReplaceLinkKey: (broker, call) => setLinkKey(broker, call, true),
  AlterNode(broker, call) {
    broker.clientProposals.propose(call, call.request, ({ result }) => broker.reply(call, result));
  },
  LeasePartitions: leasePartitions,
  EndSession(broker, call) {
    const user = call.principal.slice("User:".length);
    const command = { kind: "end-session", user, expiresAt: call.request.expiresAt } as const;
    broker.clientProposals.propose(call, command, ({ result }) => broker.reply(call, result));
  },
};

function setLinkKey(
  broker: Broker,
  call: Call<{ secret: string }, CommandResult>,
  replaces: boolean,
): void {
  const command = { kind: "set-link-key", secret: call.request.secret, replaces } as const;
  broker.clientProposals.propose(call, command, ({ result }) => broker.reply(call, result));
}

function nodeStatuses(image: ClusterImage): ReadonlyMap<NodeId, NodeStatus> {
  const nodes = new Map<NodeId, NodeStatus>();
  const zero = { leaderCount: 0, assignedCount: 0, replicationFactorMax: 0 };
  for (const {
    node,
    machine,
    state,
    isLimbo,
    isCoordinatorOnly: coordinatorOnly,
  } of image.nodes()) {
    const replicaCount = image.slotsOn(node).length;
    nodes.set(node, { machine, state, isLimbo, coordinatorOnly, replicaCount, ...zero });
  }
  for (const { leader, placement, count } of image.assignmentGroups()) {
    const leaderStatus = nodes.get(leader);
    if (leaderStatus !== undefined) leaderStatus.leaderCount += count;
    for (const node of nodesetOf(placement.table)) {
      const status = nodes.get(node);
      if (status === undefined) continue;
      status.assignedCount += count;
      status.replicationFactorMax = Math.max(status.replicationFactorMax, placement.table.width);
    }
  }
  return nodes;
}

/** API keys by name. They are negative, so no request frame can select one. */
export const gatewayApiKeys: ReadonlyMap<string, number> = new Map(
  Object.keys(handlers).map((name, i) => [name, -1 - i]),
);
const handlerList = Object.values(handlers);

export function handleGatewayApi(broker: Broker, call: Call): void {
  const handler = handlerList[-1 - call.apiKey];
  assert(handler !== undefined, "the gateway API key is known");
  handler(broker, call as Call<never, never>); // proof: the key and the request type come from one name
}
