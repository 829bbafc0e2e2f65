// Shared by the admin APIs: authorized operations, resource types, broker addresses and replica
// states.

import type { Denial } from "../../../contracts/access/acls.ts";
import type { CommandResult, CreatedTopic } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { leaderEpoch, type NodeId, none, type Slot } from "../../../base/ids.ts";
import {
  strategyConfig,
  topicConfigWarning,
} from "../../../contracts/operations/ineffective_configs.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import {
  type ClusterImage,
  isInternalTopic,
  type Node,
  type PartitionStatuses,
  type Topic,
} from "../../metadata/metadata.ts";
import type { Environment } from "../../partition/partition.ts";
import type { Access } from "../access/access.ts";
import type { Availability } from "../health/availability.ts";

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

/** Warns about configs that are stored but do not work as in Kafka. */
export function warnAboutConfig(
  broker: Environment & { readonly availability: Availability },
  topic: string,
  replicationFactor: number,
  name: string,
  value: string,
): void {
  const warning = topicConfigWarning(
    name,
    value,
    broker.availability.liveNodes().length,
    replicationFactor,
  );
  if (warning !== null) broker.effects.log("warn", "config-warning", { topic, warning });
}

/** Warns about a new topic's own configs, and about its copyset strategy even if that is the default. */
export function warnAboutNewTopic(
  broker: Environment & { readonly availability: Availability },
  created: CreatedTopic,
  overrides: ReadonlyMap<string, string>,
): void {
  if (created.code !== ErrorCode.NONE) return;
  const { copysetStrategy } = broker.image.configs.topicDefaults;
  const inherited = isInternalTopic(created.name)
    ? []
    : [[strategyConfig, copysetStrategy] as const];
  for (const [name, value] of new Map<string, string>([...inherited, ...overrides]))
    warnAboutConfig(broker, created.name, created.replicationFactor, name, value);
}

export interface Address {
  readonly host: string;
  readonly port: number;
  readonly rack: string | null;
}

/**
 * Returns the node's address on the client's listener, or null if the node lacks that listener. This
 * node advertises the address of the client's connection, and other nodes their registered one.
 */
export function addressOf(broker: Environment, call: Call, node: Node): Address | null {
  if (node.node !== broker.settings.nodeId) {
    const found =
      call.listener === undefined
        ? node
        : node.listeners.find(({ name }) => name === call.listener);
    return found === undefined ? null : { host: found.host, port: found.port, rack: node.rack };
  }
  return {
    host: call.host,
    port: call.port,
    rack: broker.image.configs.brokerValue("broker.rack"),
  };
}

/** A partition's leader and replicas. The leader is -1 while no node is known to serve it. */
function describePartition(image: ClusterImage, statuses: PartitionStatuses, slot: Slot) {
  // No spread: it is slow, and every client requests every partition after a failover.
  const { replicaNodes, isrNodes, offlineReplicas } = statuses.replicas.of(slot);
  const partition = {
    replicaNodes,
    isrNodes,
    offlineReplicas,
    eligibleLeaderReplicas: noNodes,
    lastKnownElr: noNodes,
    partitionIndex: image.slotPartition(slot),
    leaderId: image.leaderOf(slot),
    leaderEpoch: image.epochOf(slot),
    errorCode: ErrorCode.NONE,
  };
  return statuses.leaderOf(slot) === null
    ? withoutLeader(partition, ErrorCode.LEADER_NOT_AVAILABLE)
    : partition;
}

/**
 * Hides the leader of a partition, and reports the previous epoch. As in Kafka, the leader then appears
 * with a higher epoch. librdkafka 2.4 to 2.6 ignores it otherwise, and later versions skip their check
 * for truncation (KIP-320) if the epoch rises while there is no leader.
 */
export function withoutLeader<
  T extends { readonly leaderId: number; readonly leaderEpoch: number },
>(partition: T, errorCode: number) {
  const { leaderId: _leader, leaderEpoch: epoch, ...rest } = partition;
  return { ...rest, errorCode, leaderId: none, leaderEpoch: leaderEpoch(epoch - 1) };
}

/** A topic's entry in a Metadata or DescribeTopicPartitions response. */
export function describeTopic(
  image: ClusterImage,
  topic: Topic,
  statuses: PartitionStatuses,
  topicAuthorizedOperations: number,
  slots = topic.slots,
) {
  const { name, id: topicId, isUnlisted: isInternal } = topic;
  const partitions = Array.from(slots, (slot) => describePartition(image, statuses, slot as Slot)); // proof: the image stores only valid slots
  const errorCode = ErrorCode.NONE;
  return { errorCode, name, topicId, isInternal, partitions, topicAuthorizedOperations };
}

const noNodes: readonly NodeId[] = [];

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
