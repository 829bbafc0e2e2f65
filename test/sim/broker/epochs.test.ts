// InitProducerId, OffsetForLeaderEpoch and DeleteRecords on an in-memory node.

import { describe, expect, spyOn, test } from "bun:test";
import type { DeleteRecordsResponse } from "../../../proto/kafka/21_delete_records.ts";
import type { InitProducerIdResponse } from "../../../proto/kafka/22_init_producer_id.ts";
import type { OffsetForLeaderEpochResponse } from "../../../proto/kafka/23_offset_for_leader_epoch.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId, offset as toOffset } from "../../../src/base/ids.ts";
import {
  partitionsPerCommandMax,
  retryIntervalMs,
  proposalWaitMs,
} from "../../../src/limits/limits.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";
import { roundTrip, versionsOf, create, withTopics, produce } from "./admin_requests.ts";
import { batchOf, produceRequest } from "./data_requests.ts";

describe("producer ids, epochs and deleted records", () => {
  function init(
    node: ScriptedNode,
    version: number,
    overrides: Record<string, unknown> = {},
  ): InitProducerIdResponse {
    return roundTrip(node, "InitProducerId", version, {
      transactionalId: null,
      transactionTimeoutMs: 1000,
      producerId: -1,
      producerEpoch: -1,
      ...overrides,
    });
  }

  for (const version of versionsOf("InitProducerId")) {
    test(`each producer gets a new id with epoch 0 (v${version})`, () => {
      const node = startNode();
      const ids = [0, 1, 2].map(() => init(node, version));
      expect(ids.map((each) => [each.errorCode, each.producerId, each.producerEpoch])).toEqual([
        [0, 0, 0],
        [0, 1, 0],
        [0, 2, 0],
      ] as never);
    });
  }

  test("ids are allocated in blocks of 1000 and not reused after a power failure", () => {
    const node = startNode();
    const seen = new Set<number>();
    for (let i = 0; i < 1500; i += 1) seen.add(Number(init(node, 4).producerId));
    expect(seen.size).toBe(1500);
    expect(init(node.powerCut(), 4).producerId).toBe(2000 as never);
  });

  test("concurrent requests share blocks and get distinct ids", () => {
    const node = startNode();
    node.autoSync = false;
    const request = {
      transactionalId: null,
      transactionTimeoutMs: 0,
      producerId: -1,
      producerEpoch: -1,
    };
    const calls = Array.from({ length: 1200 }, () => node.send("InitProducerId", 4, request));
    node.runUntilIdle();
    for (let i = 0; i < 2; i += 1) {
      node.sync();
      node.runUntilIdle();
    }
    const ids = calls.map((call) => node.responseTo<InitProducerIdResponse>(call)?.producerId);
    expect(new Set(ids).size).toBe(1200);
    expect(ids.includes(undefined)).toBe(false);
  });

  const rejected: readonly (readonly [string, Record<string, unknown>, number])[] = [
    ["an empty transactional id", { transactionalId: "" }, ErrorCode.INVALID_REQUEST],
    ["an id without epoch", { producerId: 5 }, ErrorCode.INVALID_REQUEST],
    ["an epoch without id", { producerEpoch: 5 }, ErrorCode.INVALID_REQUEST],
  ];
  for (const [reason, overrides, code] of rejected) {
    test(`InitProducerId fails (${reason})`, () => {
      expect(init(startNode(), 4, overrides)).toMatchObject({ errorCode: code, producerId: -1 });
    });
  }

  test("an id with its epoch gets a new id, as in Kafka", () => {
    expect(init(startNode(), 3, { producerId: 5, producerEpoch: 2 })).toMatchObject({
      errorCode: 0,
      producerId: 0,
      producerEpoch: 0,
    });
  });

  function epochEnd(
    node: ScriptedNode,
    epoch: number,
    version = 4,
    current = -1,
    topic = "t",
    partition = 0,
  ) {
    const request = {
      replicaId: -1,
      topics: [
        { topic, partitions: [{ partition, currentLeaderEpoch: current, leaderEpoch: epoch }] },
      ],
    };
    const [response] =
      roundTrip<OffsetForLeaderEpochResponse>(node, "OffsetForLeaderEpoch", version, request)
        .topics[0]?.partitions ?? [];
    return [response?.errorCode, response?.leaderEpoch, response?.endOffset];
  }

  for (const version of versionsOf("OffsetForLeaderEpoch")) {
    test(`an epoch ends where the next one starts; the open one at the log end (v${version})`, () => {
      let node = withTopics();
      produce(node, "t", 0, 3);
      node = node.powerCut();
      produce(node, "t", 0, 2);
      node = node.powerCut().powerCut();
      expect(epochEnd(node, 1, version)).toEqual([0, 1, 3] as never);
      expect(epochEnd(node, 2, version)).toEqual([0, 2, 5] as never);
      expect(epochEnd(node, 3, version)).toEqual([0, 2, 5] as never);
      expect(epochEnd(node, 4, version)).toEqual([0, 4, 5] as never);
      expect(epochEnd(node, 9, version)).toEqual([0, -1, -1] as never);
    });
  }

  test("stale and future leader epochs and unknown partitions are rejected", () => {
    const node = withTopics().powerCut();
    expect(epochEnd(node, 1, 4, 1)).toEqual([ErrorCode.FENCED_LEADER_EPOCH, -1, -1] as never);
    expect(epochEnd(node, 1, 4, 3)).toEqual([ErrorCode.UNKNOWN_LEADER_EPOCH, -1, -1] as never);
    expect(epochEnd(node, 1, 4, 2)).toEqual([0, 1, 0] as never);
    expect(epochEnd(node, 1, 4, -1, "t", 3)).toEqual([
      ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
      -1,
      -1,
    ] as never);
    expect(epochEnd(node, 1, 4, -1, "none")).toEqual([
      ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
      -1,
      -1,
    ] as never);
  });

  test("a partition opens after the metadata log was temporarily full", () => {
    const before = withTopics();
    produce(before, "t", 0, 5);
    const node = before.powerCut();
    Object.defineProperty(node.machine.drive.metadata, "credit", { value: 0, configurable: true });
    node.tick(1);
    const call = node.send("Produce", 9, produceRequest(batchOf(["a"])));
    node.runUntilIdle();
    node.tick(proposalWaitMs);
    const retriable = [{ errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER }];
    expect(node.responseTo(call)).toMatchObject({ topics: [{ partitions: retriable }] });
    Reflect.deleteProperty(node.machine.drive.metadata, "credit");
    for (let i = 0; i < 3; i += 1) node.tick(retryIntervalMs);
    const taken = [{ errorCode: 0, baseOffset: 5 }];
    expect(node.request("Produce", 9, produceRequest(batchOf(["a"])))).toMatchObject({
      topics: [{ partitions: taken }],
    });
  });

  test("a trim that arrives before the epoch opens is applied", () => {
    const before = withTopics();
    produce(before, "t", 0, 5);
    const node = before.powerCut();
    const slot = node.node.broker.image.topicByName("t")?.slotOf(0);
    if (slot === undefined) throw new Error("partition not found");
    const trims: number[] = [];
    node.trim = (_slot, at) => void trims.push(at);
    const seals: number[] = [];
    node.propose = (request) => void seals.push(request);
    node.tick(1);
    Reflect.deleteProperty(node, "propose");
    const topic = node.image.slotTopic(slot)?.id ?? noTopicId;
    const trim = { topic, partition: node.image.slotPartition(slot), offset: toOffset(3) };
    node.cluster.commit({ kind: "trim", trims: [{ ...trim, intoBatch: 0, target: 0 }] });
    node.runUntilIdle();
    expect(trims).toEqual([3]);
    const result = { code: ErrorCode.REQUEST_TIMED_OUT, message: null };
    for (const request of seals)
      node.node.step({ kind: "proposed", request, outcome: { kind: "rejected", result } }, node);
    node.tick(retryIntervalMs);
    expect(deleteRecords(node, "t", { 0: 0 })).toEqual([[0, 3]]);
  });

  function deleteRecords(
    node: ScriptedNode,
    topic: string,
    offsets: Record<number, number>,
    version = 2,
  ): unknown[] {
    const partitions = Object.entries(offsets).map(([index, offset]) => ({
      partitionIndex: Number(index),
      offset,
    }));
    const request = { topics: [{ name: topic, partitions }], timeoutMs: 1000 };
    const responses =
      roundTrip<DeleteRecordsResponse>(node, "DeleteRecords", version, request).topics[0]
        ?.partitions ?? [];
    return responses.map((each) => [each.errorCode, each.lowWatermark]);
  }

  for (const version of versionsOf("DeleteRecords")) {
    test(`the log start advances to the offset, or to the high watermark for -1 (v${version})`, () => {
      const node = withTopics();
      for (const index of [0, 1]) produce(node, "t", index, 5);
      expect(deleteRecords(node, "t", { 0: 3, 1: -1, 2: -1 }, version)).toEqual([
        [0, 3],
        [0, 5],
        [0, 0],
      ]);
      expect(deleteRecords(node, "t", { 0: 2 }, version)).toEqual([[0, 3]]);
      const again = node.powerCut();
      expect(deleteRecords(again, "t", { 0: 0, 1: 0 }, version)).toEqual([
        [0, 3],
        [0, 5],
      ]);
    });
  }

  test("the log start survives a power loss before the store has synced the trim", () => {
    const node = withTopics();
    produce(node, "t", 0, 5);
    node.trim = () => {};
    deleteRecords(node, "t", { 0: 3 });
    const [, logStart] = deleteRecords(node.powerCut(), "t", { 0: 0 }).flat();
    expect(logStart).toBe(3);
  });

  test.each([
    ["a rejected command fails only its own and later ones", false],
    ["a shutdown fails those that it has not proposed", true],
  ])("DeleteRecords splits its trims, and %s", (_name, isStopping) => {
    const node = startNode();
    const { clientProposals, partitions } = node.node.broker;
    node.cluster.createTopic("t", partitionsPerCommandMax);
    node.cluster.createTopic("u", 1);
    // Producing to every partition would take seconds.
    spyOn(partitions, "whenOpen").mockImplementation((_, done) => done(ErrorCode.NONE));
    spyOn(partitions.trimBarrier, "wait").mockImplementation((_, __, done) => done(ErrorCode.NONE));
    spyOn(partitions, "highWatermarkOf").mockReturnValue(toOffset(1));
    const counts: number[] = [];
    spyOn(partitions, "logStartOf").mockImplementation((slot) =>
      toOffset(Number(counts.length > 0 && slot < partitionsPerCommandMax)),
    );
    const result = { code: ErrorCode.THROTTLING_QUOTA_EXCEEDED, message: null };
    spyOn(clientProposals, "propose").mockImplementation((_, command, done) => {
      if (command.kind === "trim") counts.push(command.trims.length);
      clientProposals.isStopping = isStopping;
      done((counts.length === 1 ? { kind: "trim" } : { kind: "rejected", result }) as never);
    });
    const topics = Object.entries({ t: partitionsPerCommandMax, u: 1 }).map(([name, length]) => ({
      name,
      partitions: Array.from({ length }, (_, partitionIndex) => ({ partitionIndex, offset: -1 })),
    }));
    const response = node.request<DeleteRecordsResponse>("DeleteRecords", 2, { topics });
    const codes = response?.topics.map((each) => each.partitions.at(-1)?.errorCode);
    expect(counts).toEqual([partitionsPerCommandMax, ...(isStopping ? [] : [1])]);
    expect(codes).toEqual([ErrorCode.NONE, result.code]);
  });

  test("DeleteRecords rejects bad offsets, unknown partitions and compacted topics", () => {
    const node = withTopics();
    create(node, [{ name: "keys", configs: [{ name: "cleanup.policy", value: "compact" }] }]);
    produce(node, "t", 0, 5);
    const { OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION, POLICY_VIOLATION } = ErrorCode;
    expect(deleteRecords(node, "t", { 0: 6 })).toEqual([[OFFSET_OUT_OF_RANGE, -1]]);
    expect(deleteRecords(node, "t", { 0: -2 })).toEqual([[OFFSET_OUT_OF_RANGE, -1]]);
    expect(deleteRecords(node, "t", { 3: 0 })).toEqual([[UNKNOWN_TOPIC_OR_PARTITION, -1]]);
    expect(deleteRecords(node, "none", { 0: 0 })).toEqual([[UNKNOWN_TOPIC_OR_PARTITION, -1]]);
    expect(deleteRecords(node, "keys", { 0: 0 })).toEqual([[POLICY_VIOLATION, -1]]);
  });
});
