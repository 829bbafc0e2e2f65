// CreateTopics, DeleteTopics and CreatePartitions on an in-memory node.

import { describe, expect, test } from "bun:test";
import type { CreatePartitionsResponse } from "../../../proto/kafka/37_create_partitions.ts";
import type { DeleteTopicsResponse } from "../../../proto/kafka/20_delete_topics.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import { ConfigSource, topicConfigs } from "../../../src/core/metadata/metadata.ts";
import { startNode } from "../scripted.ts";
import {
  roundTrip,
  versionsOf,
  create,
  withTopics,
  idOf,
  produce,
  metadata,
  byName,
  byId,
  unknownId,
} from "./admin_requests.ts";

describe("create and delete topics", () => {
  for (const version of versionsOf("CreateTopics")) {
    test(`the response includes counts and configs in v5+ (v${version})`, () => {
      const [topic] = create(
        startNode(),
        [{ numPartitions: 2, configs: [{ name: "retention.ms", value: "5" }] }],
        version,
      );
      expect(topic).toMatchObject({ name: "t", errorCode: 0 });
      if (version < 5) return;
      expect(topic).toMatchObject({
        numPartitions: 2,
        replicationFactor: 1,
        topicConfigErrorCode: 0,
      });
      expect(topic?.configs?.map((each) => each.name)).toEqual(
        topicConfigs.map((spec) => spec.name),
      );
      expect(topic?.configs?.find((each) => each.name === "retention.ms")).toMatchObject({
        value: "5",
        configSource: ConfigSource.topic,
      });
    });
  }

  test("each topic gets its own error code and message", () => {
    const node = withTopics();
    const topics = create(node, [
      { name: "t" },
      { name: "ok" },
      { name: "twice" },
      { name: "twice" },
      { name: "__cluster_metadata" },
      { name: "bad", numPartitions: 0 },
    ]);
    const codes = new Map(topics.map((topic) => [topic.name, topic.errorCode]));
    expect(Object.fromEntries(codes)).toEqual({
      t: ErrorCode.TOPIC_ALREADY_EXISTS,
      ok: 0,
      twice: ErrorCode.INVALID_REQUEST,
      __cluster_metadata: ErrorCode.INVALID_REQUEST,
      bad: ErrorCode.INVALID_PARTITIONS,
    });
    for (const topic of topics) expect(topic.errorMessage === null).toBe(topic.errorCode === 0);
    expect(node.node.broker.image.topicByName("twice")).toBeUndefined();
  });

  test.each(["__consumer_offsets", "__transaction_state"])(
    "%s is created only as its coordinator would",
    (name) => {
      const node = startNode();
      const standard = { name, numPartitions: -1, replicationFactor: 1 };
      const configs = [{ name: "cleanup.policy", value: "delete" }];
      for (const fields of [{ numPartitions: 7 }, { replicationFactor: 2 }, { configs }])
        expect(create(node, [{ ...standard, ...fields }])[0]?.errorCode).toBe(
          ErrorCode.INVALID_TOPIC_EXCEPTION,
        );
      for (const code of [ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS])
        expect(create(node, [standard])[0]?.errorCode).toBe(code);
      const topic = node.node.broker.image.topicByName(name);
      expect([topic?.internal, topic?.compacts]).toEqual([true, true]);
    },
  );

  test("very long names and configs are rejected", () => {
    const name = "x".repeat(32_000);
    expect(create(startNode(), [{ name }])[0]?.errorCode).toBe(ErrorCode.INVALID_TOPIC_EXCEPTION);
    const configs = Array.from({ length: 20 }, (_, i) => ({
      name: `${i}${"y".repeat(30_000)}`,
      value: i % 2 === 0 ? null : "v".repeat(30_000),
    }));
    expect(create(startNode(), [{ configs }])[0]?.errorCode).toBe(ErrorCode.INVALID_CONFIG);
  });

  test("creation is acknowledged only once it would survive a power failure", () => {
    for (const isSynced of [false, true]) {
      const node = startNode();
      node.autoSync = false;
      const call = node.send("CreateTopics", 7, {
        topics: [
          { name: "t", numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] },
        ],
        timeoutMs: 1,
        validateOnly: false,
      });
      node.runUntilIdle();
      expect(node.responseTo(call)).toBeUndefined();
      if (isSynced) node.sync();
      node.runUntilIdle();
      expect(node.responseTo(call) !== undefined).toBe(isSynced);
      expect(node.powerCut().image.topicByName("t") !== undefined).toBe(isSynced);
    }
  });

  for (const version of versionsOf("DeleteTopics")) {
    test(`topics are deleted by name (v${version})`, () => {
      const node = withTopics();
      const request =
        version >= 6
          ? { topics: byName("t", "none"), topicNames: [], timeoutMs: 1, force: false }
          : { topics: [], topicNames: ["t", "none"], timeoutMs: 1, force: false };
      const { responses } = roundTrip<DeleteTopicsResponse>(node, "DeleteTopics", version, request);
      expect(responses.map((each) => [each.name, each.errorCode])).toEqual([
        ["t", 0],
        ["none", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
      ]);
      expect(node.node.broker.image.topicByName("t")).toBeUndefined();
      expect(metadata(node, 1).topics.map((topic) => topic.name)).toEqual(["other"]);
    });
  }

  test("topics are deleted by id, and ambiguous or duplicate entries are rejected", () => {
    const node = withTopics();
    const topics = [
      ...byId(idOf(node, "other"), unknownId),
      { name: "x", topicId: unknownId },
      { name: null, topicId: noTopicId },
      ...byName("t"),
      ...byId(idOf(node, "t")),
    ];
    const { responses } = roundTrip<DeleteTopicsResponse>(node, "DeleteTopics", 6, {
      topics,
      topicNames: [],
      timeoutMs: 1,
      force: false,
    });
    const { INVALID_REQUEST, UNKNOWN_TOPIC_ID } = ErrorCode;
    expect(responses.map((each) => each.errorCode)).toEqual([
      0,
      UNKNOWN_TOPIC_ID,
      INVALID_REQUEST,
      INVALID_REQUEST,
      INVALID_REQUEST,
      INVALID_REQUEST,
    ]);
    expect(responses[0]).toMatchObject({ name: "other" });
  });

  for (const version of [2, 3]) {
    test(`delete.topic.enable=false prevents deletion (v${version})`, () => {
      const node = withTopics({ "delete.topic.enable": "false" });
      const { responses } = roundTrip<DeleteTopicsResponse>(node, "DeleteTopics", version, {
        topics: [],
        topicNames: ["t"],
        timeoutMs: 1,
      });
      expect(responses[0]?.errorCode).toBe(
        version < 3 ? ErrorCode.INVALID_REQUEST : ErrorCode.TOPIC_DELETION_DISABLED,
      );
    });
  }

  for (const version of versionsOf("CreatePartitions")) {
    test(`CreatePartitions returns a result for every topic (v${version})`, () => {
      const node = withTopics();
      const topics = [
        { name: "t", count: 5, assignments: null },
        { name: "other", count: 1, assignments: null },
        { name: "none", count: 2, assignments: null },
        { name: "twice", count: 2, assignments: null },
        { name: "twice", count: 3, assignments: [{ brokerIds: [1] }] },
      ];
      const { results } = roundTrip<CreatePartitionsResponse>(node, "CreatePartitions", version, {
        topics,
        timeoutMs: 1,
        validateOnly: false,
      });
      const { INVALID_PARTITIONS, UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST } = ErrorCode;
      expect(results.map((each) => each.errorCode)).toEqual([
        0,
        INVALID_PARTITIONS,
        UNKNOWN_TOPIC_OR_PARTITION,
        INVALID_REQUEST,
      ]);
      expect(metadata(node, 1, { topics: byName("t") }).topics[0]?.partitions.length).toBe(5);
      produce(node, "t", 4, 1);
    });
  }
});
