// Topic administration and metadata, and the topic helpers that other families share.

import * as fc from "fast-check";
import { command, type Family, mostly, versionOf, weighted } from "../family.ts";
import { awaitMetadata } from "../metadata_barrier.ts";
import type { Session } from "../session.ts";

export const timeoutMs = 60_000;
const unknownTopicId = "dW5rbm93bi10b3BpYy1pZA";

class TopicIds extends Map<string, string> {}

/** Names a topic of the sequence in all the ways that requests do. An unknown topic gets a fake ID. */
export function topicRef(
  session: Session,
  suffix = "t",
): Record<"name" | "topic" | "topicId", string> {
  const name =
    suffix === "" ? "" : session.prefix + (suffix === "too-long" ? "x".repeat(238) : suffix);
  return { name, topic: name, topicId: session.state(TopicIds).get(name) ?? unknownTopicId };
}

/** Creates the default topic of the sequence with two partitions. A null config is left unset. */
export async function createTopic(
  session: Session,
  configs: Record<string, string | null> = {},
): Promise<void> {
  const { name } = topicRef(session);
  const entries = Object.entries(configs).flatMap(([key, value]) =>
    value === null ? [] : [{ name: key, value }],
  );
  const topics = [{ name, numPartitions: 2, replicationFactor: 1, configs: entries }];
  const response = await session.send("CreateTopics", 7, { topics, timeoutMs });
  session.state(TopicIds).set(name, response?.topics[0]?.topicId ?? unknownTopicId);
  await awaitMetadata(session);
}

export function deleteTopics(session: Session): Promise<unknown> {
  return session.query("DeleteTopics", 5, {
    topicNames: [...session.state(TopicIds).keys()],
    timeoutMs,
  });
}

/** "a.b" and "a_b" collide, because Kafka's metric names do not distinguish them. */
const suffixes = weighted<string>(
  [6, fc.constantFrom("t", "a.b", "a_b")],
  [1, fc.constantFrom("", "a b", "é", "too-long")],
);
const suffixLists = fc.array(suffixes, { minLength: 1, maxLength: 2 });

const create = command(
  "CreateTopics",
  {
    version: versionOf("CreateTopics"),
    suffix: suffixes,
    times: mostly(1, 2),
    numPartitions: weighted<number>([1, fc.constant(-1)], [1, mostly(2, 0, -2)]),
    replicationFactor: mostly(-1, 1, 0, 2, -2),
    assignment: mostly([], [[1]], [[1], [1]], [[1, 1]], [[2]], [[]]),
    firstPartition: mostly(0, 1),
    configs: mostly(
      [],
      [{ name: "retention.ms", value: " 5" }],
      [{ name: "retention.ms", value: null }],
      [{ name: "nope", value: "1" }],
    ),
    validateOnly: mostly(false, true),
  },
  async (session, args) => {
    const { name } = topicRef(session, args.suffix);
    const assignments = args.assignment.map((brokerIds, i) => ({
      partitionIndex: args.firstPartition + i,
      brokerIds,
    }));
    const topics = Array.from({ length: args.times }, () => ({ ...args, name, assignments }));
    const response = await session.send("CreateTopics", args.version, {
      ...args,
      topics,
      timeoutMs,
    });
    if (response?.topics[0]?.errorCode !== 0 || args.validateOnly) return;
    await awaitMetadata(session);
    const metadata = await session.send("Metadata", 12, {
      topics: [{ name }],
      allowAutoTopicCreation: false,
    });
    session.state(TopicIds).set(name, metadata?.topics[0]?.topicId ?? unknownTopicId);
  },
);

const remove = command(
  "DeleteTopics",
  {
    version: versionOf("DeleteTopics"),
    names: suffixLists,
    by: fc.constantFrom("name", "id", "both"),
  },
  async (session, { version, names, by }) => {
    const refs = names.map((suffix) => topicRef(session, suffix));
    const topics = refs.map(({ name, topicId }) => ({
      name: by === "id" ? null : name,
      topicId: by === "name" ? undefined : topicId,
    }));
    const response = await session.send("DeleteTopics", version, {
      topics,
      topicNames: refs.map(({ name }) => name),
      timeoutMs,
    });
    if (response?.responses.some(({ errorCode }) => errorCode === 0)) await awaitMetadata(session);
  },
);

const createPartitions = command(
  "CreatePartitions",
  {
    version: versionOf("CreatePartitions"),
    names: suffixLists,
    count: fc.integer({ min: -1, max: 4 }),
    assignment: mostly(null, [], [[1]], [[1], [1]], [[2]], [[1, 1]]),
    validateOnly: mostly(false, true),
  },
  async (session, { version, names, count, assignment, validateOnly }) => {
    const assignments = assignment?.map((brokerIds) => ({ brokerIds }));
    const topics = names.map((suffix) => ({ ...topicRef(session, suffix), count, assignments }));
    const response = await session.send("CreatePartitions", version, {
      topics,
      validateOnly,
      timeoutMs,
    });
    if (response?.results.some(({ errorCode }) => errorCode === 0)) await awaitMetadata(session);
  },
);

// Versions below 4 always create missing topics, which Kafka does in the background.
const metadata = command(
  "Metadata",
  {
    version: versionOf("Metadata", 4),
    names: suffixLists,
    byId: fc.boolean(),
    includeTopicAuthorizedOperations: fc.boolean(),
    includeClusterAuthorizedOperations: fc.boolean(),
  },
  (session, args) => {
    const refs = args.names.map((suffix) => topicRef(session, suffix));
    const topics = refs.map(({ name, topicId }) =>
      args.byId && args.version >= 12 ? { topicId } : { name },
    );
    return session.send("Metadata", args.version, {
      ...args,
      topics,
      allowAutoTopicCreation: false,
    });
  },
);

const describePartitions = command(
  "DescribeTopicPartitions",
  {
    names: suffixLists,
    responsePartitionLimit: fc.constantFrom(2000, 1, 2, 3),
    from: mostly(null, 0, 1, 9, -1),
  },
  (session, { names, responsePartitionLimit, from }) =>
    session.send("DescribeTopicPartitions", 0, {
      topics: names.map((suffix) => topicRef(session, suffix)),
      responsePartitionLimit,
      cursor: from === null ? null : { topicName: topicRef(session).name, partitionIndex: from },
    }),
);

export const topicFamily: Family = {
  name: "topics",
  description:
    "Creating, growing, describing and deleting topics, by name and by ID, with invalid names, counts and assignments",
  weight: 2,
  setup: command("CreateTopic", {}, (session) => createTopic(session)),
  commands: weighted(
    [3, create],
    [1, remove],
    [2, createPartitions],
    [2, metadata],
    [1, describePartitions],
  ),
  cleanUp: deleteTopics,
};
