// ListQueues (1034), v0, a Pyralog extension: the settings and counts of the queues that this node
// coordinates, and what it leads of their dead letters and delayed jobs. It leaves out the groups and
// topics that the caller may not describe.
//
// Errors: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE. The groups of the available shards are
// still listed.

import type {
  ListQueuesRequest as Request,
  ListQueuesResponse as Response,
} from "../../../../proto/kafka/1034_list_queues.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { delayTopicOf } from "../../../contracts/log/delays.ts";
import { redriveGroupSuffix } from "../../../contracts/log/share.ts";
import type { Shard } from "../../coordinator/coordinator.ts";
import { ConfigResource, type Topic } from "../../metadata/metadata.ts";
import { type PartitionProgress, storedPartitions, survey } from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { jobSettingsOf } from "./job_requests.ts";
import { visibleProgress } from "./1030_describe_share_progress.ts";
import { surveyLogs } from "./log_survey.ts";

type ListCall = Call<Request, Response>;
type Found = ReturnType<typeof groupsIn>[number];

/** Bounds the work of one step, and the size of a request to a leader. */
const surveyPartitionsMax = 2000;

function handle(broker: Broker, call: ListCall): void {
  run(list(broker, call), (response) => broker.reply(call, response));
}

function* list(broker: Broker, call: ListCall): Steps<Response> {
  const { groups, image } = broker;
  const { includeRelated } = call.request;
  const inShard = (shard: Shard) => ({
    // A function, because measuring the size of the result would cost more than the listing.
    result: constant({
      groups: groupsIn(broker, call, shard),
      redrives: includeRelated ? redrivesIn(broker, call, shard) : [],
    }),
  });
  const [errorCode, shards] = yield* waitFor<[number, readonly ReturnType<typeof inShard>[]]>(
    (done) => groups.executeOnAll(call, inShard, (...outcome) => done(outcome)),
  );
  const found = shards.flatMap(({ result }) => result().groups);
  const progress = new Map<string, PartitionProgress[]>();
  for (let at = 0; at < found.length;) {
    const stored: Found["stored"] = [];
    for (const each of found.slice(at, at + surveyPartitionsMax)) {
      if (stored.length >= surveyPartitionsMax) break;
      for (const partition of each.stored) stored.push(partition);
      at += 1;
    }
    const surveyed = yield* waitFor<ReadonlyMap<string, PartitionProgress[]>>((done) =>
      survey(broker, stored, done),
    );
    for (const [group, partitions] of surveyed) progress.set(group, partitions);
  }
  const deadLetterLogs = includeRelated ? yield* findDeadLetterLogs(broker, call) : [];
  const users = Map.groupBy(
    image.configs.names(ConfigResource.group),
    (group) => image.configs.shareRules(group).deadLetterTopic,
  );
  return {
    errorCode,
    servedShardCount: shards.length,
    shardCount: image.topicByName("__consumer_offsets")?.slots.length ?? 0,
    groups: found.map((each) => describe(broker, call, each, progress.get(each.id) ?? [], users)),
    redrives: shards.flatMap(({ result }) => result().redrives),
    deadLetterLogs,
    delays: (includeRelated ? broker.delays.statuses() : [])
      .filter(({ topic, isLoaded }) => isLoaded && broker.access.isVisible(call, "Topic", topic))
      .map(({ topic, count }) => ({ topic, count })),
  };
}

function constant<T>(value: T): () => T {
  return () => value;
}

function groupsIn(broker: Broker, call: ListCall, shard: Shard) {
  const { access, image, shares } = broker;
  const { name } = call.request;
  return [...shard.shares.byId.values()].flatMap(({ id, members, partitions }) => {
    if (!access.isVisible(call, "Group", id)) return [];
    const held = shares.declarations.heldBy(id);
    const read = Array.from(partitions.keys(), (each) => image.topicById(each));
    const all = [...new Set([...held.map((each) => image.topicByName(each)), ...read])].filter(
      (topic) => topic !== undefined,
    );
    const topics = all.filter((topic) => access.isVisible(call, "Topic", topic.name));
    if (name !== null && name !== id && !topics.some((topic) => topic.name === name)) return [];
    const stored = storedPartitions(broker, shard, id, held) ?? [];
    return { id, memberCount: members.size, topics, topicCount: all.length, stored };
  });
}

function redrivesIn({ access }: Broker, call: ListCall, shard: Shard): Response["redrives"] {
  return shard.list(new Set()).flatMap(({ groupId: cursor }) => {
    const groupId = cursor.slice(0, -redriveGroupSuffix.length);
    if (!cursor.endsWith(redriveGroupSuffix) || !access.isVisible(call, "Group", groupId))
      return [];
    return [...shard.allCommitted(cursor)]
      .filter(([topic]) => access.isVisible(call, "Topic", topic))
      .flatMap(([topic, partitions]) =>
        Array.from(partitions, ([partition, { offset, metadata }]) => {
          return { groupId, topic, partition, offset, metadata };
        }),
      );
  });
}

function* findDeadLetterLogs(broker: Broker, call: ListCall): Steps<Response["deadLetterLogs"]> {
  const { access, image } = broker;
  const targets = [...image.topics()]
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

/** `users` has the groups of each dead-letter topic. */
function describe(
  broker: Broker,
  call: ListCall,
  { id, memberCount, topics, topicCount }: Found,
  progress: readonly PartitionProgress[],
  users: ReadonlyMap<string, readonly string[]>,
): Response["groups"][number] {
  const { access, image } = broker;
  const rules = image.configs.shareRules(id);
  const { backoffMs, isOrdered, allowsCompaction, deadLetterTopic } = rules;
  const describeTopic = (topic: Topic) => {
    const hold = topic.holds.get(id) ?? "";
    const all = { ms: topic.retentionMs, bytes: topic.retentionBytes };
    const { ms, bytes } = hold === "" ? all : topic.unheldRetention;
    return {
      name: topic.name,
      partitionCount: topic.slots.length,
      hold,
      holdCount: topic.holds.size,
      isCompacted: topic.compacts,
      retentionMs: topic.deletes ? Math.max(-1, ms) : -1,
      retentionBytes: topic.deletes ? Math.max(-1, bytes) : -1,
      hasDelays: image.topicByName(delayTopicOf(topic.name)) !== undefined,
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
    sharesDeadLetterTopic: (users.get(deadLetterTopic)?.length ?? 0) > 1,
    deadLetterPartitionCount: access.isVisible(call, "Topic", deadLetterTopic)
      ? (image.topicByName(deadLetterTopic)?.slots.length ?? 0)
      : -1,
    topics: topics.map(describeTopic),
    topicCount,
    ...visibleProgress(broker, call, id, progress),
  };
}

export const listQueues = defineHandler<Request, Response>("ListQueues", handle);
