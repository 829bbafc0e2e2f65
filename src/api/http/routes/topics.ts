// Routes for managing topics, their configs and their partitions.

import { type Static, type TObject, type TProperties, type TSchema, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, noTopicId, nodeId } from "../../../base/ids.ts";
import {
  gatewayElementBytes,
  httpPageMax,
  httpTopicPageMax,
  stringBytesMax,
  partitionsPerCommandMax,
} from "../../../limits/limits.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { isInternal } from "../../../contracts/log/internal_topics.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { latest, offsetRanges, offsetsAt } from "../../gateway/positions.ts";
import { partitionOf, Problem, problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { isUserTopic, listTopics } from "../../gateway/topic_list.ts";
import { removalHostOf } from "../../gateway/removals.ts";
import { jsonParser } from "../json.ts";
import { previewParameter, topicLoss } from "../removal_schemas.ts";
import {
  strategyConfig,
  topicConfigWarning,
} from "../../../contracts/operations/ineffective_configs.ts";
import { describeCluster } from "./cluster.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  documentedAs,
  emptyResponse,
  model,
  nodeSchema,
  noQuery,
  nullable,
  offsetSchema,
  pageQuery,
  pageResponses,
  paginate,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
  strictModel,
  strictObject,
  topicNameSchema,
} from "../schemas.ts";
import { topicStats, topicStatsOf, topicStatsQuery } from "./listing_stats.ts";
import * as admin from "../../../admin/admin.ts";

export const dryRunQuery = strictObject({
  dryRun: Type.Optional(Type.Boolean({ description: "Validate the request without applying it." })),
});
const configValue = documentedAs(
  Type.Union([Type.String({ maxLength: stringBytesMax }), Type.Number(), Type.Boolean()], {
    description: "Use a string, a number or a boolean.",
  }),
  {},
);
const configMap = <T extends TSchema>(value: T, description: string) =>
  documentedAs(Type.Record(Type.String(), value, { description, additionalProperties: false }), {
    type: "object",
    additionalProperties: true,
  });
const configChanges = configMap(
  nullable(configValue, "Use a string, a number, a boolean or null."),
  "Configs to change. A value may have a unit, such as 7d or 10GiB. null resets a config to its default.",
);
export const deletionSchema = Type.Optional(
  nullable(
    model("RetentionDeletion", { records: Type.Integer(), summary: Type.String() }),
    "Only after a dry run: the records that the change would delete, or null if there are none.",
  ),
);
const configWarnings = Type.Optional(
  Type.Array(Type.String(), {
    description:
      "Only if a given config is valid, but has no effect or makes writes fail. A dry run also says what a change does to the keys of a keyed topic.",
  }),
);
export const alterConfigsBody = strictModel("AlterConfigsRequest", { config: configChanges });
export const newTopic = strictModel("CreateTopicRequest", {
  name: topicNameSchema,
  partitions: Type.Optional(
    Type.Integer({ minimum: 1, maximum: partitionsPerCommandMax, examples: [3] }),
  ),
  replicationFactor: Type.Optional(Type.Integer({ minimum: 1, maximum: 32_767, examples: [1] })),
  orderBy: Type.Optional(
    Type.Literal("key", {
      description:
        "Gives each key one partition, which ifVersion requires. The partition count is then fixed, and the topic keeps its records unless `config` has a retention.",
    }),
  ),
  config: Type.Optional(
    configMap(configValue, "Topic configs. A value may have a unit, such as 7d."),
  ),
});
const topicListing = Type.Object({
  name: Type.String(),
  id: Type.String(),
  partitions: Type.Integer(),
  internal: Type.Boolean(),
});
const createdTopic = model("Topic", { ...topicListing.properties, warnings: configWarnings });
const topicSummary = model("TopicListing", {
  ...topicListing.properties,
  replicationFactor: Type.Integer(),
  strategy: Type.String({ description: "The value of pyralog.copyset.strategy." }),
  cleanupPolicy: Type.Array(Type.String(), { description: "The values of cleanup.policy." }),
  stats: topicStats,
});
const topicDescription = model("TopicDescription", {
  ...topicListing.properties,
  config: Type.Record(Type.String(), nullable(Type.String()), {
    description: "Topic-level config overrides.",
  }),
});
const partitionDescription = model("Partition", {
  partition: partitionSchema,
  leader: nullable(nodeSchema),
  leaderEpoch: Type.Integer(),
  replicas: Type.Array(nodeSchema),
  inSync: Type.Array(nodeSchema),
  startOffset: nullable(offsetSchema),
  endOffset: nullable(offsetSchema),
});
const topicStorage = model("TopicStorage", {
  nodes: Type.Array(
    model("NodeStorage", {
      node: nodeSchema,
      topicBytes: Type.Integer({ description: "The topic's retained data on the node." }),
      liveBytes: Type.Integer({
        description: "Retained data of all topics in the node's segments.",
      }),
      reclaimableBytes: Type.Integer({
        description: "Space in those segments that a merge can free.",
      }),
    }),
  ),
  remote: Type.Array(
    model("RemotePartition", {
      partition: partitionSchema,
      logStartOffset: offsetSchema,
      localStartOffset: Type.Integer({
        description: "Offsets below this one are only in the bucket.",
      }),
      remoteEndOffset: Type.Integer({ description: "Offsets below this one are uploaded." }),
      remoteBytes: Type.Integer(),
      objects: Type.Integer(),
      backlogRecords: Type.Integer({ description: "Committed offsets that are not uploaded." }),
      backlogBytes: Type.Integer({ description: "Their estimated size." }),
      error: nullable(Type.String({ description: "Why the last upload failed." })),
    }),
    { description: "Empty unless the topic is tiered." },
  ),
  compaction: Type.Array(
    model("PartitionCompaction", {
      partition: partitionSchema,
      firstDirtyOffset: offsetSchema,
      cleanBytes: Type.Integer({ description: "Size of the compacted records." }),
      dirtyBytes: Type.Integer({ description: "Estimated size of the remaining records." }),
      cleanedAt: nullable(Type.Integer({ description: "End of the last pass, in Unix ms." })),
      progressPercent: nullable(Type.Integer({ description: "Progress of the running pass." })),
      error: nullable(Type.String({ description: "Why the last pass failed." })),
    }),
    { description: "Empty unless the topic is compacted." },
  ),
  keyIndex: Type.Array(
    model("PartitionKeyIndex", {
      partition: partitionSchema,
      unindexedOffsets: Type.Integer({
        description: "The offsets that a read of a key must scan.",
      }),
      bytes: Type.Integer({ description: "Size of one replica of the index." }),
      error: nullable(Type.String({ description: "Why the last attempt to extend it failed." })),
    }),
    { description: "Empty unless the topic has an index of its keys." },
  ),
  problems: Type.Array(
    model("StorageProblem", {
      code: Type.String({ examples: ["leader-offline"] }),
      reason: Type.String(),
      remedy: Type.String(),
      partitions: Type.Array(partitionSchema),
    }),
    { description: "The unavailable partitions by cause." },
  ),
});
export const configEntry = model("ConfigEntry", {
  name: Type.String(),
  value: nullable(Type.String()),
  source: Type.String(),
  readOnly: Type.Boolean(),
  documentation: nullable(Type.String()),
});

const topicResponse = responseSchema(topicDescription, "The topic.");
const configResponse = responseSchema(configEntry, "The config.");
const partitionsResponse = responseSchema(
  model("PartitionList", { items: Type.Array(partitionDescription) }),
  "All partitions. The offsets of a partition whose leader is missing or does not respond are null.",
);
const updateProblems = problems(...bodyErrors, 404, 504);

function withDeletion<P extends TProperties>(
  { title, properties }: TObject<P>,
  description: string,
) {
  return responseSchema(
    model(`Altered${title}`, { ...properties, deletion: deletionSchema, warnings: configWarnings }),
    description,
  );
}

export async function fetchMetadata(session: Session, topic: string) {
  const { topics } = await session.request("Metadata", {
    topics: [{ topicId: noTopicId, name: session.topic(topic).name }],
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
    includeOffsetHistory: false,
    skipsLeaderPings: false,
  });
  return admin.checkResult(session, topics[0]);
}

/** The partitions that have a leader. A request for any other one would wait and then fail. */
export async function listOnlinePartitions(session: Session, topic: Topic): Promise<number[]> {
  const { partitions } = await fetchMetadata(session, topic.name);
  return partitions.filter(({ leaderId }) => leaderId !== none).map((each) => each.partitionIndex);
}

/** Returns end offsets: null if offline, and none for a deleted or hidden topic. */
export async function listEndOffsets(
  session: Session,
  partitions: readonly admin.PartitionId[],
): Promise<admin.PartitionMap<admin.LogEnd>> {
  const result = new admin.PartitionMap<admin.LogEnd>();
  for (const name of new Set(partitions.map(({ topic }) => topic))) {
    const topic = session.findVisibleTopic(name);
    if (topic === undefined) continue;
    session.retain(topic.slots.length * gatewayElementBytes);
    const online = await listOnlinePartitions(session, topic);
    const ends = await offsetsAt(session, topic, latest, "read_uncommitted", online);
    for (const partition of topic.slots.keys())
      result.set(
        { topic: name, partition },
        { end: ends[partition] ?? null, gaps: topic.offsetGapsOf(partition) },
      );
  }
  return result;
}

export function describeConfigs(session: Session, topic: string): Promise<admin.ConfigEntry[]> {
  return admin.describeConfigs(session, { topic: session.topic(topic).name });
}

async function describeConfig(session: Session, topic: string, name: string) {
  const config = (await describeConfigs(session, topic)).find((entry) => entry.name === name);
  if (config !== undefined) return config;
  throw new Problem(
    "unknown-setting",
    `unknown topic config "${name}". GET /v1/topics/${topic}/config lists the configs.`,
  );
}

async function warningsOf(session: Session, changes: admin.ConfigChanges, replicas: number) {
  const configs = admin.configValuesOf(changes).filter(({ value }) => value !== null);
  const nodeCount = configs.some(({ name }) => name === strategyConfig)
    ? (await describeCluster(session)).brokers.filter(({ isFenced }) => !isFenced).length
    : 0;
  const warnings = configs.flatMap(
    ({ name, value }) => topicConfigWarning(name, value ?? "", nodeCount, replicas) ?? [],
  );
  return warnings.length === 0 ? {} : { warnings };
}

async function alterConfigs(
  session: Session,
  topic: string,
  changes: Static<typeof configChanges>,
  validateOnly = false,
  force = false,
) {
  const { name, replicationFactor } = session.topic(topic);
  const owner = { topic: name };
  const warnings = await warningsOf(session, changes, replicationFactor);
  if (Object.keys(changes).length > 0)
    await admin.alterConfigs(session, owner, changes, validateOnly, { force });
  if (!validateOnly) return warnings;
  const notes = await admin.describeKeyChanges(session, name, changes);
  return {
    ...warnings,
    ...(notes.length > 0 && { warnings: [...notes, ...(warnings.warnings ?? [])] }),
    deletion: await admin.previewDeletion(session, owner, changes),
  };
}

function toListing(topic: Topic): Static<typeof topicListing> {
  return {
    name: topic.name,
    id: topic.id,
    partitions: topic.slots.length,
    internal: !isUserTopic(topic),
  };
}

function toSummary(topic: Topic): Static<typeof topicSummary> {
  const { replicationFactor, configs, compacts, deletes } = topic;
  const cleanupPolicy = [...(compacts ? ["compact"] : []), ...(deletes ? ["delete"] : [])];
  return {
    ...toListing(topic),
    replicationFactor,
    strategy: configs.copysetStrategy,
    cleanupPolicy,
  };
}

async function describeTopic(session: Session, name: string) {
  const overrides = (await describeConfigs(session, name)).filter(
    ({ source }) => source === "topic",
  );
  const config = Object.fromEntries(overrides.map((entry) => [entry.name, entry.value]));
  return { ...toListing(session.topic(name)), config };
}

async function createTopic(session: Session, topic: Static<typeof newTopic>, dryRun = false) {
  const { replicationFactor: replicas, config: configs } = topic;
  const created = await admin.createTopic(session, {
    ...topic,
    replicas,
    configs,
    dryRun,
  });
  const { name, topicId, partitions } = created;
  const warnings = await warningsOf(session, configs ?? {}, created.replicas);
  return { name, id: topicId, partitions, internal: isInternal(name, false), ...warnings };
}

async function describePartitions(session: Session, name: string) {
  const topic = session.topic(name);
  const metadata = await fetchMetadata(session, name);
  const online = metadata.partitions.filter(({ leaderId }) => leaderId !== none);
  // One leader that fails must not hide the offsets of the others.
  const byLeader = Map.groupBy(online, ({ leaderId }) => leaderId).values();
  const results = await Promise.allSettled(
    byLeader.map((led) =>
      offsetRanges(
        session,
        topic,
        "read_uncommitted",
        led.map(({ partitionIndex }) => partitionIndex),
      ),
    ),
  );
  const offsets: ({ readonly start: number; readonly end: number } | undefined)[] = [];
  for (const result of results) {
    if (result.status === "fulfilled") Object.assign(offsets, result.value);
    else if (!(result.reason instanceof Problem)) throw result.reason;
  }
  const items = metadata.partitions.map((partition) => ({
    partition: partition.partitionIndex,
    leader: partition.leaderId === none ? null : partition.leaderId,
    leaderEpoch: partition.leaderEpoch,
    replicas: [...partition.replicaNodes],
    inSync: [...partition.isrNodes],
    startOffset: offsets[partition.partitionIndex]?.start ?? null,
    endOffset: offsets[partition.partitionIndex]?.end ?? null,
  }));
  return { items };
}

async function describeStorage(session: Session, name: string) {
  const topic = session.topic(name).name;
  const { brokers } = await describeCluster(session);
  const responses = await Promise.allSettled(
    brokers
      .filter(({ isFenced }) => !isFenced)
      .map(({ brokerId }) => nodeId(brokerId))
      .map(async (node) => ({
        node,
        ...(await session.requestAt(node, "DescribeStorage", { topic })),
      })),
  );
  return admin.combineStorage(
    responses.flatMap((each) => (each.status === "fulfilled" ? [each.value] : [])),
  );
}

async function deleteRecords(session: Session, name: string, partition: number, before: number) {
  const id = { topic: name, partition: partitionOf(session.topic(name), partition) };
  return { partition, startOffset: await admin.deleteRecords(session, id, before) };
}

async function previewTrim(session: Session, name: string, partition: number, before: number) {
  const topic = session.topic(name);
  if (!topic.allowsDeleteRecords) throw admin.untrimmable(session, name);
  const partitions = [partitionOf(topic, partition)];
  const ranges = await offsetRanges(session, topic, "read_uncommitted", partitions);
  const { start = 0, end = 0 } = ranges[partition] ?? {};
  if (before > end)
    throw problemOf(ErrorCode.OFFSET_OUT_OF_RANGE, `${name}/${partition} ends at offset ${end}`);
  const loss = await admin.previewTopicLoss(removalHostOf(session), name, { partitions, before });
  return { partition, startOffset: Math.max(start, before), loss };
}

function previewDeletion(session: Session, name: string, force = false) {
  admin.checkDeletion(session, session.topic(name).name, force);
  return admin.previewTopicLoss(removalHostOf(session), name, null);
}

async function addPartitions(session: Session, name: string, count: number, dryRun?: boolean) {
  await admin
    .addPartitions(session, session.topic(name).name, count, dryRun)
    .catch((error: unknown) => {
      // The Kafka protocol has one code for an invalid name and an internal topic, and this topic exists.
      if (!(error instanceof Problem) || error.slug !== "invalid-topic-name") throw error;
      throw new Problem(
        "internal-topic",
        `topic ${name} is internal, so its partition count cannot change.`,
        error.extra,
      );
    });
}

export function topicRoutes(gateway: Gateway) {
  const parse = jsonParser(gateway);
  return routeGroup(gateway, { tags: ["Topics"] })
    .onTransform(parseIntegers("limit", "partition", "before", "node"))
    .get(
      "/v1/topics",
      async ({ session, query }) => {
        const isWanted = (topic: Topic): boolean => query.internal === true || isUserTopic(topic);
        const topics = await listTopics(session, { limit: httpPageMax, ...query, isWanted });
        const page = paginate(topics, (topic) => topic.name, query);
        const statsOf = await topicStatsOf(session, page.items, query);
        return {
          ...page,
          items: page.items.map((each) => ({ ...toSummary(each), ...statsOf(each) })),
        };
      },
      {
        detail: {
          operationId: "listTopics",
          summary: "List topics",
          description:
            "Returns the topics that the caller may describe, sorted by name. Internal topics, such as _schemas, are listed only on request.",
        },
        query: strictObject({
          ...pageQuery.properties,
          limit: { ...pageQuery.properties.limit, maximum: httpTopicPageMax },
          internal: Type.Optional(Type.Boolean({ description: "Include internal topics." })),
          ...topicStatsQuery,
        }),
        response: pageResponses(topicSummary, "topics"),
      },
    )
    .post(
      "/v1/topics",
      async ({ session, query, body, set, status }) => {
        const topic = await createTopic(session, body, query.dryRun);
        if (query.dryRun === true) return topic;
        set.headers["location"] = `/v1/topics/${topic.name}`;
        return status(201, topic);
      },
      {
        detail: {
          operationId: "createTopic",
          summary: "Create a topic",
          description:
            "A topic is a named log of records, split into partitions that keep their order and can be read in parallel. Only `name` is required. `config` takes Kafka's topic configs, such as retention.ms.",
        },
        query: dryRunQuery,
        parse,
        body: newTopic,
        response: {
          200: responseSchema(createdTopic, "The dry run succeeded."),
          201: responseSchema(createdTopic, "The topic was created."),
          ...problems(...bodyErrors, 409, 504),
        },
      },
    )
    .get("/v1/topics/:topic", async ({ session, params }) => describeTopic(session, params.topic), {
      detail: {
        operationId: "describeTopic",
        summary: "Describe a topic",
        description:
          "Returns the topic's number of partitions, its replication factor and its configs.",
      },
      query: noQuery,
      response: { 200: topicResponse, ...problems(404) },
    })
    .patch(
      "/v1/topics/:topic",
      async ({ session, params, query, body }) => {
        const preview = await alterConfigs(
          session,
          params.topic,
          body.config,
          query.dryRun,
          query.force,
        );
        return { ...(await describeTopic(session, params.topic)), ...preview };
      },
      {
        detail: {
          operationId: "alterTopicConfigs",
          summary: "Alter a topic's configs",
          description:
            "Changes the given configs and leaves the others as they are. A value of null restores the default.",
        },
        query: strictObject({
          ...dryRunQuery.properties,
          force: Type.Optional(
            Type.Boolean({ description: "Needed to start the compaction of a keyed topic." }),
          ),
        }),
        parse,
        body: alterConfigsBody,
        response: { 200: withDeletion(topicDescription, "The topic."), ...updateProblems },
      },
    )
    .delete(
      "/v1/topics/:topic",
      async ({ session, params, query, status }) => {
        if (query.dryRun) return previewDeletion(session, params.topic, query.force);
        await admin.deleteTopic(session, session.topic(params.topic).name, query.force);
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "deleteTopic",
          summary: "Delete a topic and its records",
          description:
            "Also deletes the topic's waiting records and schedules. This cannot be undone. If auto.create.topics.enable is set, the next write creates an empty topic with the same name.",
        },
        query: strictObject({
          force: Type.Optional(
            Type.Boolean({ description: "Needed to delete an internal topic, such as _schemas." }),
          ),
          dryRun: previewParameter,
        }),
        response: {
          200: responseSchema(topicLoss, "What the deletion would remove, after a dry run."),
          204: emptyResponse("The topic was deleted."),
          ...problems(404, 504),
        },
      },
    )
    .get(
      "/v1/topics/:topic/config",
      async ({ session, params, query }) =>
        paginate(await describeConfigs(session, params.topic), ({ name }) => name, query),
      {
        detail: {
          operationId: "listTopicConfigs",
          summary: "List a topic's configs",
          description:
            "Returns each config with its value, the source of that value and its documentation.",
        },
        query: pageQuery,
        response: pageResponses(configEntry, "configs", 404),
      },
    )
    .get(
      "/v1/topics/:topic/config/:setting",
      async ({ session, params }) => describeConfig(session, params.topic, params.setting),
      {
        detail: {
          operationId: "getTopicConfig",
          summary: "Get one config",
          description:
            "Returns the value of a topic config such as retention.ms, with its source and its documentation.",
        },
        query: noQuery,
        response: { 200: configResponse, ...problems(404) },
      },
    )
    .put(
      "/v1/topics/:topic/config/:setting",
      async ({ session, params, query, body }) => {
        const { topic, setting } = params;
        const preview = await alterConfigs(session, topic, { [setting]: body.value }, query.dryRun);
        return { ...(await describeConfig(session, topic, setting)), ...preview };
      },
      {
        detail: {
          operationId: "setTopicConfig",
          summary: "Set one config",
          description:
            "Changes one topic config, such as retention.ms. Use `dryRun` to check the value without applying it.",
        },
        query: dryRunQuery,
        parse,
        body: strictModel("SetConfigRequest", { value: configValue }),
        response: { 200: withDeletion(configEntry, "The config."), ...updateProblems },
      },
    )
    .get(
      "/v1/topics/:topic/storage",
      async ({ session, params }) => describeStorage(session, params.topic),
      {
        detail: {
          operationId: "getTopicStorage",
          summary: "Show a topic's disk usage, compaction and upload state",
          description: "Unreachable nodes and the partitions that they lead are omitted.",
        },
        query: noQuery,
        response: {
          200: responseSchema(topicStorage, "The state of each node and partition."),
          ...problems(404),
        },
      },
    )
    .get(
      "/v1/topics/:topic/partitions",
      async ({ session, params }) => describePartitions(session, params.topic),
      {
        detail: {
          operationId: "listPartitions",
          summary: "List a topic's partitions",
          description:
            "Returns each partition's leader, its replicas, and its start and end offsets.",
        },
        query: noQuery,
        response: { 200: partitionsResponse, ...problems(404) },
      },
    )
    .post(
      "/v1/topics/:topic/partitions",
      async ({ session, params, query, body }) => {
        await addPartitions(session, params.topic, body.count, query.dryRun);
        return describePartitions(session, params.topic);
      },
      {
        detail: {
          operationId: "addPartitions",
          summary: "Add partitions to a topic",
          description: "`count` is the new total.",
        },
        query: dryRunQuery,
        parse,
        body: strictModel("AddPartitionsRequest", {
          count: Type.Integer({ minimum: 1, maximum: 1_000_000 }),
        }),
        response: { 200: partitionsResponse, ...updateProblems },
      },
    )
    .delete(
      "/v1/topics/:topic/records",
      async ({ session, params, query }) =>
        (query.dryRun ? previewTrim : deleteRecords)(
          session,
          params.topic,
          query.partition,
          query.before,
        ),
      {
        detail: {
          operationId: "deleteRecords",
          summary: "Delete a partition's records before an offset",
          description:
            "Moves the start of the partition to `before`. The deleted records cannot be restored, and the others keep their offsets.",
        },
        query: strictObject({
          partition: partitionSchema,
          before: offsetSchema,
          dryRun: previewParameter,
        }),
        response: {
          200: responseSchema(
            model("DeleteRecordsResponse", {
              partition: partitionSchema,
              startOffset: offsetSchema,
              loss: Type.Optional(topicLoss),
            }),
            "The new log start offset. After a dry run, `loss` says what the trim would remove.",
          ),
          ...problems(404, 416, 504),
        },
      },
    );
}
