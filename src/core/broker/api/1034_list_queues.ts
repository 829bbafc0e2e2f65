// ListQueues (1034), v0, a Pyralog extension: the settings and counts of the queues that this node
// coordinates, and what it leads of their dead letters and delayed jobs. It leaves out the groups and
// topics that the caller may not describe. A request for one name does not describe the other queues.
//
// Errors: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE. The groups of the available shards are
// still listed. INVALID_REQUEST if the request names too many groups.

import type {
  ListQueuesRequest as Request,
  ListQueuesResponse as Response,
} from "../../../../proto/kafka/1034_list_queues.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { delayTopicOf } from "../../../contracts/log/delays.ts";
import { listedGroupsMax, redriveGroupSuffix } from "../../../contracts/log/share.ts";
import type { Shard } from "../../coordinator/coordinator.ts";
import { type ClusterImage, ConfigResource, type Topic } from "../../metadata/metadata.ts";
import {
  findGroupless,
  observeQueue,
  type PartitionProgress,
  queuePartitions,
  surveyAll,
} from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { jobSettingsOf } from "./job_requests.ts";
import { visibleProgress } from "./1030_describe_share_progress.ts";
import { surveyLogs } from "./log_survey.ts";

type ListCall = Call<Request, Response>;
type Found = ReturnType<typeof findQueues>[number];

/** By metadata index: the number of groups that have each dead-letter topic. */
const userCounts = new WeakMap<ClusterImage, { index: number; counts: Map<string, number> }>();

const tooManyGroups: Response = {
  errorCode: ErrorCode.INVALID_REQUEST,
  servedShardCount: 0,
  shardCount: 1,
  groups: [],
  redrives: [],
  deadLetterLogs: [],
  delays: [],
};

function handle(broker: Broker, call: ListCall): void {
  run(list(broker, call), (response) => broker.reply(call, response));
}

function* list(broker: Broker, call: ListCall): Steps<Response> {
  const { groups, image, shares } = broker;
  const { name, includeRelated, includeAges, groupIds } = call.request;
  const topic = name === null || groupIds.length > 0 ? undefined : image.topicByName(name);
  // Another node may coordinate the groups of a name, so they come from the metadata.
  const named = name === null ? null : [name, ...(topic?.holds.keys() ?? [])];
  const selected = groupIds.length > 0 ? groupIds : named;
  if (groupIds.length > listedGroupsMax) return tooManyGroups;
  const related = selected && [...new Set(selected)];
  const inShard = (shard: Shard) => ({
    // A function, because measuring the size of the result would cost more than the listing.
    result: constant({
      groups: groupsIn(shard, related, topic).flatMap((id) => findQueues(broker, call, shard, id)),
      redrives: includeRelated ? redrivesIn(broker, call, shard, related) : [],
    }),
  });
  const wanted = related && shardsOf(broker, related, topic);
  type Outcome = [code: number, results: readonly ReturnType<typeof inShard>[], served: number];
  const [errorCode, shards, servedShardCount] = yield* waitFor<Outcome>((done) =>
    groups.executeOnAll(call, inShard, (...outcome) => done(outcome), wanted),
  );
  const holders =
    related?.filter((id) => shares.declarations.heldBy(id).length > 0) ??
    shares.declarations.holders();
  const found = [
    ...shards.flatMap(({ result }) => result().groups),
    ...findGroupless(broker, holders).flatMap(({ shard, group }) =>
      findQueues(broker, call, shard, group),
    ),
  ];
  const stored = found.map((each) => each.stored);
  const progress = yield* surveyAll(broker, stored, includeAges);
  const deadLetterLogs = includeRelated ? yield* findDeadLetterLogs(broker, call, related) : [];
  return {
    errorCode,
    servedShardCount,
    shardCount: image.topicByName("__consumer_offsets")?.slots.length ?? 0,
    groups: found.map((each) => describe(broker, call, each, progress.get(each.id) ?? [])),
    redrives: shards.flatMap(({ result }) => result().redrives),
    deadLetterLogs,
    delays: includeRelated ? countDelays(broker, call, related) : [],
  };
}

function constant<T>(value: T): () => T {
  return () => value;
}

/** Returns the groups among `ids`, and those that read the topic. `ids` is null for all, here and below. */
function groupsIn({ shares }: Shard, ids: readonly string[] | null, topic?: Topic): string[] {
  if (ids === null) return [...shares.byId.keys()];
  const found = ids.filter((id) => shares.byId.has(id));
  if (topic === undefined) return found;
  for (const { id, partitions } of shares.byId.values())
    if (partitions.has(topic.id) && !found.includes(id)) found.push(id);
  return found;
}

/** The loaded shards that have any of those groups, or the progress of their redrives. */
function shardsOf({ groups }: Broker, ids: readonly string[], topic?: Topic): Set<Shard> {
  const keys = ids.flatMap((id) => [id, id + redriveGroupSuffix]);
  const shards = new Set(keys.flatMap((key) => groups.logOf(key)?.shard ?? []));
  for (const shard of topic === undefined ? [] : groups.loadedShards)
    if (groupsIn(shard, [], topic).length > 0) shards.add(shard);
  return shards;
}

/** Returns the group with its topics, or nothing if the caller may not see what the request names. */
function findQueues(broker: Broker, call: ListCall, shard: Shard | null, id: string) {
  const { access, image, shares } = broker;
  const name = call.request.groupIds.length > 0 ? null : call.request.name;
  if (!access.isVisible(call, "Group", id)) return [];
  const group = shard?.shares.byId.get(id);
  const held = shares.declarations.heldBy(id);
  const read = Array.from(group?.partitions.keys() ?? [], (each) => image.topicById(each));
  const all = [...new Set([...held.map((each) => image.topicByName(each)), ...read])].filter(
    (topic) => topic !== undefined,
  );
  const topics = all.filter((topic) => access.isVisible(call, "Topic", topic.name));
  if (name !== null && name !== id && !topics.some((topic) => topic.name === name)) return [];
  const stored = queuePartitions(broker, shard, id, held);
  return [
    { id, shard, memberCount: group?.members.size ?? 0, topics, topicCount: all.length, stored },
  ];
}

function redrivesIn(
  { access }: Broker,
  call: ListCall,
  shard: Shard,
  groups: readonly string[] | null,
): Response["redrives"] {
  const cursors = groups?.map((id) => id + redriveGroupSuffix) ?? [...shard.byId.keys()];
  return cursors.flatMap((cursor) => {
    if (!cursor.endsWith(redriveGroupSuffix) || !shard.byId.has(cursor)) return [];
    const groupId = cursor.slice(0, -redriveGroupSuffix.length);
    if (!access.isVisible(call, "Group", groupId)) return [];
    return [...shard.allCommitted(cursor)]
      .filter(([topic]) => access.isVisible(call, "Topic", topic))
      .flatMap(([topic, partitions]) =>
        Array.from(partitions, ([partition, { offset, metadata }]) => {
          return { groupId, topic, partition, offset, metadata };
        }),
      );
  });
}

function countDelays(
  { access, delays, image, shares }: Broker,
  call: ListCall,
  names: readonly string[] | null,
): Response["delays"] {
  const ledFor = (topic: string) => {
    const slot = image.topicByName(delayTopicOf(topic))?.slotOf(0);
    return (slot === undefined ? undefined : delays.led.get(slot)) ?? [];
  };
  const led =
    names === null
      ? [...delays.led.values()]
      : [...new Set(names.flatMap((id) => [id, ...shares.declarations.heldBy(id)]))].flatMap(
          ledFor,
        );
  return led
    .map((each) => delays.statusOf(each))
    .filter(({ topic, isLoaded }) => isLoaded && access.isVisible(call, "Topic", topic))
    .map(({ topic, count }) => ({ topic, count }));
}

function countUsers(image: ClusterImage, deadLetterTopic: string): number {
  let cached = userCounts.get(image);
  if (cached?.index !== image.index) {
    cached = { index: image.index, counts: new Map() };
    for (const group of image.configs.names(ConfigResource.group)) {
      const topic = image.configs.shareRules(group).deadLetterTopic;
      cached.counts.set(topic, (cached.counts.get(topic) ?? 0) + 1);
    }
    userCounts.set(image, cached);
  }
  return cached.counts.get(deadLetterTopic) ?? 0;
}

function* findDeadLetterLogs(
  broker: Broker,
  call: ListCall,
  groups: readonly string[] | null,
): Steps<Response["deadLetterLogs"]> {
  const { access, image } = broker;
  const topics = groups?.flatMap(
    (id) => image.topicByName(image.configs.shareRules(id).deadLetterTopic) ?? [],
  );
  const targets = [...new Set(topics ?? image.topics())]
    .filter(
      ({ name, configs }) => configs.acceptsDeadLetters && access.isVisible(call, "Topic", name),
    )
    .flatMap((topic) =>
      Array.from(topic.partitionSlots(), (slot) => ({ slot, topic: topic.name })),
    );
  const logs: Response["deadLetterLogs"][number][] = [];
  return yield* waitFor<typeof logs>((done) =>
    surveyLogs(
      broker,
      call,
      targets,
      ({ slot, topic }, extent) => {
        const gaps = image.offsetGapsOf(slot);
        logs.push({ topic, partition: image.slotPartition(slot), ...extent, gaps });
        return null;
      },
      () => done(logs),
    ),
  );
}

function describe(
  broker: Broker,
  call: ListCall,
  { id, shard, memberCount, topics, topicCount }: Found,
  progress: readonly PartitionProgress[],
): Response["groups"][number] {
  const { access, image } = broker;
  const rules = image.configs.shareRules(id);
  const { backoffMs, isOrdered, allowsCompaction, deadLetterTopic } = rules;
  const byTopic = Map.groupBy(progress, ({ topicId }) => topicId);
  const describeTopic = (topic: Topic) => {
    const hold = topic.holds.get(id) ?? "";
    const all = { ms: topic.retentionMs, bytes: topic.retentionBytes };
    const { ms, bytes } = hold === "" ? all : topic.unheldRetention;
    const own = byTopic.get(topic.id) ?? [];
    return {
      name: topic.name,
      partitionCount: topic.slots.length,
      hold,
      holdCount: topic.holds.size,
      isCompacted: topic.compacts,
      retentionMs: topic.deletes ? Math.max(-1, ms) : -1,
      retentionBytes: topic.deletes ? Math.max(-1, bytes) : -1,
      hasDelays: image.topicByName(delayTopicOf(topic.name)) !== undefined,
      isPolled: own.some(({ isPolled }) => isPolled),
      ...observeQueue(broker, { shard, group: id, topic }, own),
    };
  };
  return {
    groupId: id,
    memberCount,
    attempts: rules.attempts,
    maxBackoffMs: rules.backoffMsMax,
    backoffMs,
    isOrdered,
    allowsCompaction,
    deadLetterTopic,
    ...jobSettingsOf(rules),
    sharesDeadLetterTopic: countUsers(image, deadLetterTopic) > 1,
    deadLetterPartitionCount: access.isVisible(call, "Topic", deadLetterTopic)
      ? (image.topicByName(deadLetterTopic)?.slots.length ?? 0)
      : -1,
    topics: topics.map(describeTopic),
    topicCount,
    ...visibleProgress(broker, call, id, progress),
  };
}

export const listQueues = defineHandler<Request, Response>("ListQueues", handle);
