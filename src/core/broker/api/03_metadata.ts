// Metadata (3), v0-13: the brokers, and the topics with their leaders. A missing topic is created
// if auto.create.topics.enable and the request (always, before v4) allow it, and the response waits
// for the creation. A recovering partition already has a leader, which parks requests until its
// epoch opens. A repeated topic is returned once, as in Kafka. The listed leaders are pinged before
// the response is sent, unless the request waives that. A node that may be cut off disconnects a client that keeps waiting for leaders.
// A list of all topics omits the delay topics, which a client would match against its subscription's pattern.
//
// Errors per topic: UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE (creation timed out or throttled),
// INVALID_TOPIC_EXCEPTION, INVALID_REQUEST (topic id before v12), UNKNOWN_TOPIC_ID, and those of
// CreateTopics.

import { jobsTopicOf } from "../../../contracts/log/results.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { partitionCost } from "../../../limits/work_queue.ts";
import type { MetadataRequest, MetadataResponse } from "../../../../proto/kafka/03_metadata.ts";
import type { Outcome, TopicToCreate } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, none, noTopicId, type Slot, type TopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import {
  isInternalTopic,
  schemasTopic,
  type PartitionStatuses,
  type Topic,
  validateTopicName,
} from "../../metadata/metadata.ts";
import { warnedResourcesMax } from "../../../limits/limits.ts";
import { auditAutoCreation } from "../../../contracts/access/auto_creation.ts";
import {
  addressOf,
  operationsNotRequested,
  describeTopic,
  warnAboutNewTopic,
  withoutLeader,
} from "./admin.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { PairSet } from "./partition_set.ts";
import { cliClientId, mirrorClientId, targetOf } from "../../../contracts/log/delays.ts";
import { markOf } from "../../../contracts/operations/offset_marks.ts";

type TopicResponse = MetadataResponse["topics"][number];
type MetadataCall = Call<MetadataRequest, MetadataResponse>;

/** First version whose empty list means "no topic"; before, it means all. */
const allIsNullSince = 1;
const listenerNotFoundSince = 6;
const topicsByIdSince = 12;
/** The client IDs of the tools that copy or show delay topics and results topics. */
const delayTopicClients: readonly (string | null)[] = [mirrorClientId, cliClientId];

function handle(broker: Broker, call: MetadataCall): void {
  const denied = new Map<string, number>();
  const missing: string[] = [];
  for (const name of topicsToCreate(broker, call)) {
    const isDelays = targetOf(name) !== null;
    const action = [isDelays ? "Write" : "Create", "Topic", name] as const;
    if (broker.access.isAllowed(call, action, isDelays ? undefined : "Create")) missing.push(name);
    else denied.set(name, broker.access.deny(call, action).code);
  }
  if (missing.length === 0) return confirmLeaders(broker, call, denied);
  const topics = missing.map(newTopic);
  broker.clientProposals.propose(
    call,
    { kind: "create-topics", topics, validateOnly: false },
    (outcome) => {
      const results =
        outcome.kind === "rejected"
          ? missing.map((name) => ({ name, ...outcome.result }))
          : outcome.topics;
      for (const each of results)
        auditAutoCreation(broker.effects, call, { api: "Metadata", createdTopic: each.name }, each);
      if (outcome.kind !== "rejected")
        for (const created of outcome.topics.slice(0, warnedResourcesMax))
          warnAboutNewTopic(broker, created, new Map());
      confirmLeaders(
        broker,
        call,
        new Map([...denied, ...failedCreations(call, missing, outcome)]),
      );
    },
  );
}

function operationsOf({ access }: Broker, call: MetadataCall, topic: string): number {
  return call.request.includeTopicAuthorizedOperations
    ? access.authorizedOperations(call, "Topic", topic)
    : operationsNotRequested;
}

function isForAllTopics(call: MetadataCall): boolean {
  const { topics } = call.request;
  return topics === null || (topics.length === 0 && call.version < allIsNullSince);
}

/** The topics to auto-create, without duplicates. */
function topicsToCreate(broker: Broker, call: MetadataCall): string[] {
  if (!call.request.allowAutoTopicCreation || isForAllTopics(call)) return [];
  const isEnabled = broker.image.configs.brokerBoolean("auto.create.topics.enable");
  const names = new Set<string>();
  for (const { name, topicId } of call.request.topics ?? []) {
    if (name === null || topicId !== noTopicId || broker.image.topicByName(name) !== undefined)
      continue;
    // A delay topic is a part of its target.
    if (!isEnabled && targetOf(name) === null) continue;
    // The registry could not use a topic with the default configs, and a queue creates its results topic.
    if (name === schemasTopic || jobsTopicOf(name) !== null) continue;
    if (validateTopicName(name) === null && !isInternalTopic(name)) names.add(name);
  }
  return [...names].filter((name) => broker.access.isVisible(call, "Topic", name));
}

function newTopic(name: string): TopicToCreate {
  return {
    name,
    partitions: -1,
    replicationFactor: -1,
    assignments: [],
    configs: [],
    internal: false,
  };
}

/** Error codes by name, for the topics that were not created. */
function failedCreations(
  call: MetadataCall,
  missing: readonly string[],
  outcome: Extract<Outcome, { kind: "create-topics" | "rejected" }>,
): ReadonlyMap<string, number> {
  const codes = new Map<string, number>();
  if (outcome.kind === "rejected") {
    // Kafka clients do not expect a quota error in Metadata, but they retry a missing leader.
    const isThrottled =
      outcome.result.code === ErrorCode.THROTTLING_QUOTA_EXCEEDED && !call.isKafkaConnection;
    const code = isThrottled ? outcome.result.code : ErrorCode.LEADER_NOT_AVAILABLE;
    for (const name of missing) codes.set(name, code);
    return codes;
  }
  for (const { name, code } of outcome.topics) {
    if (code !== ErrorCode.NONE && code !== ErrorCode.TOPIC_ALREADY_EXISTS) codes.set(name, code);
  }
  return codes;
}

function confirmLeaders(
  broker: Broker,
  call: MetadataCall,
  failed: ReadonlyMap<string, number>,
): void {
  const { otherLeaders } = broker;
  let known: { version: number; leaders: ReadonlyMap<NodeId, Slot> } | undefined;
  // Every tick calls this while a leader is silent, and a request may name many topics.
  const leaders = () => {
    if (isForAllTopics(call)) return otherLeaders.ofAllTopics();
    const { version } = otherLeaders;
    if (known?.version !== version)
      known = { version, leaders: otherLeaders.of(requestedTopics(broker, call)) };
    return known.leaders;
  };
  const enqueue = (): void => {
    const cost = partitionCost * partitionCountOf(broker, call);
    broker.work.run(ownerOf(call), call.connection, cost, () => respond(broker, call, failed));
  };
  if (call.request.skipsLeaderPings) enqueue();
  else broker.leaderProbes.confirm(call.connection, leaders, enqueue);
}

/** The size of the response, where a topic counts as a partition too. */
function partitionCountOf(broker: Broker, call: MetadataCall): number {
  if (isForAllTopics(call)) return broker.image.topicCount + broker.image.partitionCount;
  let count = call.request.topics?.length ?? 0;
  for (const { slots } of new Set(requestedTopics(broker, call))) count += slots.length;
  return count;
}

function requestedTopics({ image }: Broker, { request }: MetadataCall): readonly Topic[] {
  return (request.topics ?? [])
    .map(({ topicId, name }) => image.topicById(topicId) ?? image.topicByName(name ?? ""))
    .filter((topic) => topic !== undefined);
}

function respond(broker: Broker, call: MetadataCall, failed: ReadonlyMap<string, number>): void {
  const { image } = broker;
  const { request } = call;
  const statuses = broker.availability.statuses();
  const topics: TopicResponse[] = [];
  if (isForAllTopics(call)) {
    const listsDelays = delayTopicClients.includes(call.clientId);
    for (const topic of image.topics())
      if ((listsDelays || !topic.isCompanion) && broker.access.isVisible(call, "Topic", topic.name))
        topics.push(describe(broker, call, topic, statuses));
  } else {
    for (const requested of distinctTopics(broker, request.topics ?? []))
      topics.push(topicResponse(broker, call, requested, statuses, failed));
  }
  if (isClientStranded(broker, call, topics))
    return broker.effects.close(call.connection, "this node is cut off from the cluster");
  broker.reply(call, {
    throttleTimeMs: 0,
    brokers: broker.availability.advertisedNodes().flatMap((node) => {
      const address = addressOf(broker, call, node);
      return address === null ? [] : { nodeId: node.node, ...address };
    }),
    clusterId: image.clusterId,
    controllerId: broker.controller,
    topics: hideLeadersWithoutListener(broker, call, topics),
    clusterAuthorizedOperations: request.includeClusterAuthorizedOperations
      ? broker.access.authorizedOperations(call, "Cluster")
      : operationsNotRequested,
    errorCode: ErrorCode.NONE,
  });
}

/** While a listener is being rolled out, some nodes do not have it. */
function hideLeadersWithoutListener(
  broker: Broker,
  call: MetadataCall,
  topics: readonly TopicResponse[],
): readonly TopicResponse[] {
  const hidden = new Set<number>();
  for (const node of broker.image.nodes())
    if (addressOf(broker, call, node) === null) hidden.add(node.node);
  if (hidden.size === 0) return topics;
  const errorCode =
    call.version >= listenerNotFoundSince
      ? ErrorCode.LISTENER_NOT_FOUND
      : ErrorCode.LEADER_NOT_AVAILABLE;
  return topics.map((topic) => ({
    ...topic,
    partitions: topic.partitions.map((each) =>
      hidden.has(each.leaderId) ? withoutLeader(each, errorCode) : each,
    ),
  }));
}

/**
 * Clients repeat a Metadata request on the connection that they have, so only a disconnect takes
 * them to a node that knows the leaders. A connection that may carry records stays open (ADR 68).
 */
function isClientStranded(
  broker: Broker,
  call: MetadataCall,
  topics: readonly TopicResponse[],
): boolean {
  const { availability, clusterHealth, settings } = broker;
  if (availability.controller.unreachable.length === 0) return false;
  const hasLeader = (leader: number): boolean =>
    topics.some(({ partitions }) => partitions.some(({ leaderId }) => leaderId === leader));
  if (!hasLeader(none) || hasLeader(settings.nodeId)) return false;
  return availability.countLeaderlessResponse(call.connection) && clusterHealth.isServingAlone;
}

interface RequestTopic {
  readonly topicId: TopicId;
  readonly name: string | null;
}

function distinctTopics(
  broker: Broker,
  requested: readonly RequestTopic[],
): readonly RequestTopic[] {
  const seen = new PairSet<Topic | TopicId, string | null>();
  return requested.filter((each) => {
    const { topicId, name } = each;
    const topic =
      topicId === noTopicId && name !== null
        ? broker.image.topicByName(name)
        : broker.image.topicById(topicId);
    return topic === undefined ? seen.add(topicId, name) : seen.add(topic, null);
  });
}

function topicResponse(
  broker: Broker,
  call: MetadataCall,
  requested: RequestTopic,
  statuses: PartitionStatuses,
  failed: ReadonlyMap<string, number>,
): TopicResponse {
  const { topicId, name } = requested;
  if (topicId !== noTopicId || name === null) {
    if (call.version < topicsByIdSince)
      return errorResponse(ErrorCode.INVALID_REQUEST, name ?? "", topicId);
    const topic = broker.image.topicById(topicId);
    if (topic === undefined) return errorResponse(ErrorCode.UNKNOWN_TOPIC_ID, null, topicId);
    const denial = broker.access.check(call, "Topic", topic.name);
    if (denial !== null) return errorResponse(denial.code, null, topicId);
    return describe(broker, call, topic, statuses);
  }
  const denial = broker.access.check(call, "Topic", name);
  if (denial !== null || failed.get(name) === ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    return errorResponse(ErrorCode.TOPIC_AUTHORIZATION_FAILED, name, noTopicId);
  const topic = broker.image.topicByName(name);
  if (topic !== undefined) return describe(broker, call, topic, statuses);
  const invalid =
    validateTopicName(name) === null
      ? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
      : ErrorCode.INVALID_TOPIC_EXCEPTION;
  return {
    ...errorResponse(failed.get(name) ?? invalid, name, noTopicId),
    topicAuthorizedOperations: operationsOf(broker, call, name),
  };
}

function describe(
  broker: Broker,
  call: MetadataCall,
  topic: Topic,
  statuses: PartitionStatuses,
): TopicResponse {
  const { recovery, truncations } = topic;
  const gaps = topic.configs.offsetGaps;
  const hasHistory = call.request.includeOffsetHistory && (gaps !== "" || markOf(topic) !== "");
  return {
    ...describeTopic(broker.image, topic, statuses, operationsOf(broker, call, topic.name)),
    offsetHistory: hasHistory ? { gaps, recovery, truncations } : null,
  };
}

function errorResponse(errorCode: number, name: string | null, topicId: TopicId): TopicResponse {
  return {
    errorCode,
    name,
    topicId,
    isInternal: name !== null && isInternalTopic(name),
    partitions: [],
    topicAuthorizedOperations: operationsNotRequested,
    offsetHistory: null,
  };
}

export const metadata = defineHandler("Metadata", handle);
