// The Metadata API on an in-memory node.

import { describe, expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { planForMetadata } from "../../harness/metadata_limit.ts";
import {
  versionsOf,
  create,
  withTopics,
  idOf,
  metadata,
  byName,
  byId,
  unknownId,
} from "./admin_requests.ts";

describe("metadata", () => {
  for (const version of versionsOf("Metadata")) {
    test(`all topics with leader, epoch and this connection's address (v${version})`, () => {
      const node = withTopics();
      const response = metadata(node, version, { topics: version === 0 ? [] : null });
      expect(response.brokers).toMatchObject([{ nodeId: 1, host: "127.0.0.1", port: 9092 }]);
      expect(response.topics.map((topic) => [topic.name, topic.partitions.length])).toEqual([
        ["t", 3],
        ["other", 1],
      ]);
      expect(response.topics[0]?.partitions[2]).toMatchObject({
        errorCode: 0,
        partitionIndex: 2,
        leaderId: 1,
        replicaNodes: [1],
        isrNodes: [1],
      });
      if (version >= 1) expect(response.controllerId).toBe(1 as never);
      if (version >= 2) expect(response.clusterId).toBe("AAAAAAAAAAAAAAAAAAAAAQ");
      if (version >= 7) expect(response.topics[0]?.partitions[0]?.leaderEpoch).toBe(1 as never);
      if (version >= 10) expect(response.topics[0]?.topicId).toBe(idOf(node, "t"));
    });
  }

  test("an empty topic list returns no topics in v1+", () => {
    expect(metadata(withTopics(), 1, { topics: [] }).topics).toEqual([]);
  });

  test("an unknown topic is auto-created with the defaults and included in the response", () => {
    const node = withTopics({ "num.partitions": "4" });
    const response = metadata(node, 4, { topics: byName("new", "new", "t") });
    expect(
      response.topics.map((topic) => [topic.errorCode, topic.name, topic.partitions.length]),
    ).toEqual([
      [0, "new", 4],
      [0, "t", 3],
    ]);
    expect(metadata(node, 0, { topics: byName("old-client") }).topics[0]?.errorCode).toBe(0);
  });

  test("an automatic creation that times out is audited, because it may still commit", () => {
    const node = withTopics();
    const { broker } = node.node;
    const request = { topics: byName("late"), allowAutoTopicCreation: true };
    const audit = spyOn(node, "recordAudit");
    const propose = spyOn(broker.proposals, "add");
    node.step({ kind: "request", call: node.createCall("Metadata", 4, request, 1) });
    const result = { code: ErrorCode.REQUEST_TIMED_OUT, message: null };
    const id = propose.mock.results[0]?.value as number;
    node.step({ kind: "proposed", request: id, outcome: { kind: "rejected", result } });
    expect(JSON.stringify(audit.mock.calls)).toMatch(/admin-change.*late.*REQUEST_TIMED_OUT/);
  });

  test("an automatic creation that fails is audited with its reason", () => {
    const node = withTopics();
    Object.assign(node.node.broker.image.settings, { memory: planForMetadata(40_000) });
    const audit = spyOn(node, "recordAudit");
    const [topic] = metadata(node, 9, { topics: byName("new") }).topics;
    expect(topic?.errorCode).toBe(ErrorCode.POLICY_VIOLATION);
    const reason = expect.stringContaining("raise server.memory_limit");
    expect<unknown>(audit.mock.calls).toMatchObject([
      ["admin-change-failed", {}, { createdTopic: "new", result: "POLICY_VIOLATION", reason }],
    ]);
  });

  const rejected: readonly (readonly [string, Record<string, string>, boolean, string, number])[] =
    [
      ["request forbids it", {}, false, "new", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
      [
        "node forbids it",
        { "auto.create.topics.enable": "false" },
        true,
        "new",
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
      ],
      ["bad name", {}, true, "a/b", ErrorCode.INVALID_TOPIC_EXCEPTION],
      ["bad name without auto-creation", {}, false, "a/b", ErrorCode.INVALID_TOPIC_EXCEPTION],
      ["internal name", {}, true, "__transaction_state", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
      [
        "more replicas than nodes",
        { "default.replication.factor": "3" },
        true,
        "new",
        ErrorCode.INVALID_REPLICATION_FACTOR,
      ],
      ["collision", {}, true, "o.ther_", ErrorCode.INVALID_TOPIC_EXCEPTION],
    ];
  for (const [reason, kafka, allowAutoTopicCreation, name, code] of rejected) {
    test(`an unknown topic is not created (${reason})`, () => {
      const node = withTopics(kafka);
      create(node, [{ name: "o_ther." }]);
      const [topic] = metadata(node, 9, { topics: byName(name), allowAutoTopicCreation }).topics;
      expect(topic).toMatchObject({ errorCode: code, name, partitions: [] });
      expect(node.node.broker.image.topicByName(name)).toBeUndefined();
    });
  }

  test("topics by id from v12 on, an unknown id has no name", () => {
    const node = withTopics();
    const topics = metadata(node, 12, { topics: byId(idOf(node, "t"), unknownId) }).topics;
    expect(topics).toMatchObject([
      { errorCode: 0, name: "t" },
      { errorCode: ErrorCode.UNKNOWN_TOPIC_ID, name: null, topicId: unknownId, partitions: [] },
    ]);
    expect(metadata(node, 10, { topics: byId(idOf(node, "t")) }).topics).toMatchObject([
      { errorCode: ErrorCode.INVALID_REQUEST },
    ]);
  });

  test("authorized operations are returned only on request", () => {
    const node = withTopics();
    const with_ = metadata(node, 10, {
      includeClusterAuthorizedOperations: true,
      includeTopicAuthorizedOperations: true,
    });
    expect([with_.clusterAuthorizedOperations, with_.topics[0]?.topicAuthorizedOperations]).toEqual(
      [8096, 3576],
    );
    const without = metadata(node, 10);
    expect([
      without.clusterAuthorizedOperations,
      without.topics[0]?.topicAuthorizedOperations,
    ]).toEqual([-2147483648, -2147483648]);
  });

  test("a restart bumps the leader epoch", () => {
    const node = withTopics().powerCut();
    expect(metadata(node, 9).topics[0]?.partitions[0]).toMatchObject({
      errorCode: 0,
      leaderId: 1,
      leaderEpoch: 2,
    });
  });
});
