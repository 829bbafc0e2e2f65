// Produce on an in-memory node: batch validation, error codes and idempotence across restarts.

import { offset } from "../../../src/base/ids.ts";
import { describe, expect, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { stampCrc } from "../../../src/wire/batch.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import {
  baseOffsets,
  batchOf,
  createTopic,
  fetchPartition,
  produceBatch,
  produceRequest,
  record,
  withTopic,
} from "./data_requests.ts";

describe("produce", () => {
  test("batches get consecutive offsets and are acknowledged once durable", () => {
    const node = withTopic();
    node.autoSync = false;
    const call = node.send("Produce", 9, produceRequest(batchOf(["a", "b"])));
    node.runUntilIdle();
    node.sync();
    node.runUntilIdle();
    expect(node.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0]).toMatchObject({
      errorCode: 0,
      baseOffset: 0,
    });
    const second = node.send("Produce", 9, produceRequest(batchOf(["c"])));
    node.runUntilIdle();
    expect(node.responseTo(second)).toBeUndefined();
    node.sync();
    node.runUntilIdle();
    expect(node.responseTo<ProduceResponse>(second)?.topics[0]?.partitions[0]?.baseOffset).toBe(
      2 as never,
    );
  });

  const flip = (batch: Uint8Array, at: number, value: number, crc = true): Uint8Array => {
    batch[at] = value;
    if (crc) stampCrc(batch, new DataView(batch.buffer), 0);
    return batch;
  };

  const cases: readonly (readonly [
    string,
    () => Uint8Array | null,
    Parameters<typeof produceRequest>[1] & { version?: number },
    number,
  ])[] = [
    ["no batch", () => null, {}, ErrorCode.INVALID_RECORD],
    ["an empty batch", () => new Uint8Array(0), {}, ErrorCode.INVALID_RECORD],
    ["magic 1", () => flip(batchOf(["a"]), 16, 1), {}, ErrorCode.INVALID_RECORD],
    [
      "two batches",
      () => new Uint8Array(Buffer.concat([batchOf(["a"]), batchOf(["b"])])),
      {},
      ErrorCode.INVALID_RECORD,
    ],
    [
      "zstd below v7",
      () => flip(batchOf(["a"]), 22, 4),
      { version: 6 },
      ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
    ],
    [
      "a transactional batch without transactional id",
      () => batchOf(["a"], { attributes: 16 }),
      {},
      ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ],
    ["acks 2", () => batchOf(["a"]), { acks: 2 }, ErrorCode.INVALID_REQUIRED_ACKS],
    [
      "an unknown topic",
      () => batchOf(["a"]),
      { name: "nope" },
      ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ],
    [
      "an unknown partition",
      () => batchOf(["a"]),
      { index: 2 },
      ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ],
    ["base offset 5", () => batchOf(["a"], { baseOffset: 5 }), {}, ErrorCode.INVALID_RECORD],
    ["a wrong CRC", () => flip(batchOf(["aaaa"]), 70, 0x55, false), {}, ErrorCode.CORRUPT_MESSAGE],
    ["a wrong batch length", () => flip(batchOf(["a"]), 11, 200), {}, ErrorCode.CORRUPT_MESSAGE],
    ["invalid gzip data", () => flip(batchOf(["a"]), 22, 1), {}, ErrorCode.INVALID_RECORD],
    ["codec 7", () => flip(batchOf(["a"]), 22, 7), {}, ErrorCode.INVALID_RECORD],
    ["a control batch", () => batchOf(["a"], { attributes: 32 }), {}, ErrorCode.INVALID_RECORD],
    [
      "a producer id without sequence",
      () => batchOf(["a"], { producerId: 4, producerEpoch: 0, baseSequence: -1 }),
      {},
      ErrorCode.INVALID_RECORD,
    ],
    ["a wrong record count", () => flip(batchOf(["a", "b"]), 60, 3), {}, ErrorCode.INVALID_RECORD],
    [
      "timestamp type LogAppendTime",
      () => batchOf(["a"], { attributes: 8 }),
      {},
      ErrorCode.INVALID_TIMESTAMP,
    ],
    [
      "a timestamp two hours ahead",
      () => batchOf(["a"], {}, 1_700_000_000_000 + 7_200_000),
      {},
      ErrorCode.INVALID_TIMESTAMP,
    ],
  ];
  for (const [what, batch, overrides, code] of cases) {
    test(`is rejected with Kafka's error code and not appended (${what} -> ${code})`, () => {
      const node = withTopic();
      expect(produceBatch(node, batch(), overrides)?.errorCode).toBe(code);
      expect(produceBatch(node, batchOf(["good"]))).toMatchObject({ errorCode: 0, baseOffset: 0 });
    });
  }

  test("a partition that has run out of offsets returns an error", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    node.node.broker.partitions.endOf = () => offset(Number.MAX_SAFE_INTEGER);
    expect(produceBatch(node, batchOf(["b"]))?.errorCode).toBe(ErrorCode.INVALID_RECORD);
  });

  test("topic limits are enforced (max.message.bytes, min.insync.replicas)", () => {
    const node = withTopic({}, [{ name: "max.message.bytes", value: "100" }]);
    expect(produceBatch(node, batchOf(["x".repeat(200)]))?.errorCode).toBe(
      ErrorCode.MESSAGE_TOO_LARGE,
    );
    createTopic(node, "insync", 1, [{ name: "min.insync.replicas", value: "2" }]);
    expect(produceBatch(node, batchOf(["x"]), { name: "insync" })?.errorCode).toBe(
      ErrorCode.NOT_ENOUGH_REPLICAS,
    );
    expect(produceBatch(node, batchOf(["x"]), { name: "insync", acks: 1 })?.errorCode).toBe(0);
  });

  test("min.insync.replicas above the replication factor is logged and counted", () => {
    const node = withTopic();
    const counted = () => node.node.broker.clusterHealth.census().counts.underMinIsr;
    expect(counted()).toBe(0);
    createTopic(node, "insync", 2, [{ name: "min.insync.replicas", value: "2" }]);
    expect(counted()).toBe(2);
    expect(node.logs.filter(({ event }) => event === "config-warning")).toHaveLength(1);
  });

  test("a compacted topic rejects a batch with null keys and lists those records", () => {
    const node = withTopic({}, [{ name: "cleanup.policy", value: "compact" }]);
    const batch = new Uint8Array(
      buildBatch([record("a"), record("b", 1, null), record("c"), record("d", 1, null)]),
    );
    const result = produceBatch(node, batch);
    expect(result?.errorCode).toBe(ErrorCode.INVALID_RECORD);
    expect(result?.recordErrors.map((each) => each.batchIndex)).toEqual([1, 3]);
    expect(result?.errorMessage).not.toBeNull();
  });

  test("the batches of a request share the limit on record errors", () => {
    const node = withTopic({}, [{ name: "cleanup.policy", value: "compact" }]);
    const records = new Uint8Array(buildBatch(new Array(6000).fill(record("", 1, null))));
    const request = produceRequest(records);
    const topics = new Array(3).fill(request.topics[0]);
    const response = node.request<ProduceResponse>("Produce", 9, { ...request, topics });
    const counts = response?.topics.map(({ partitions }) => partitions[0]?.recordErrors.length);
    expect(counts).toEqual([6000, 4000, 1]);
  });

  test("LogAppendTime is set in the stored batch and the response", () => {
    const node = withTopic({}, [{ name: "message.timestamp.type", value: "LogAppendTime" }]);
    expect(produceBatch(node, batchOf(["a"], {}, 5))?.logAppendTimeMs).toBe(node.wall);
    const stored = fetchPartition(node, 0)?.records;
    expect(stored?.byteLength).toBeGreaterThan(0);
  });

  test("acks=0 gets no response, and an error closes the connection", () => {
    const node = withTopic();
    const call = node.send("Produce", 9, produceRequest(batchOf(["a"]), { acks: 0 }));
    node.runUntilIdle();
    expect(node.responses.find((response) => response.call === call)?.response).toBeNull();
    node.send("Produce", 9, produceRequest(batchOf(["a"]), { acks: 0, name: "nope" }), 77);
    node.runUntilIdle();
    expect(node.closed.map((each) => each.connection)).toEqual([77]);
  });

  test("an idempotent retry gets its original offset and a gap is rejected, also after a restart", () => {
    let node = withTopic();
    const send = (sequence: number, epoch = 0) =>
      produceBatch(
        node,
        batchOf(["a", "b"], { producerId: 9, producerEpoch: epoch, baseSequence: sequence }),
      );
    expect(send(0)?.baseOffset).toBe(0 as never);
    expect(send(2)?.baseOffset).toBe(2 as never);
    expect(send(0)).toMatchObject({ errorCode: 0, baseOffset: 0 });
    expect(send(9)?.errorCode).toBe(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER);
    node = node.powerCut();
    expect(send(2)).toMatchObject({ errorCode: 0, baseOffset: 2 });
    expect(send(4)?.baseOffset).toBe(4 as never);
    expect(send(0, 1)?.baseOffset).toBe(6 as never);
    expect(send(6, 0)?.errorCode).toBe(ErrorCode.INVALID_PRODUCER_EPOCH);
  });

  test("a duplicate of an in-flight batch waits for the original to commit", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["open"]));
    node.autoSync = false;
    const batch = () => batchOf(["a"], { producerId: 3, producerEpoch: 0, baseSequence: 0 });
    const first = node.send("Produce", 9, produceRequest(batch()));
    const again = node.send("Produce", 9, produceRequest(batch()));
    node.runUntilIdle();
    expect(node.responseTo(first)).toBeUndefined();
    expect(node.responseTo(again)).toBeUndefined();
    node.sync();
    node.runUntilIdle();
    expect(node.responseTo<ProduceResponse>(first)?.topics[0]?.partitions[0]?.baseOffset).toBe(
      1 as never,
    );
    expect(node.responseTo<ProduceResponse>(again)?.topics[0]?.partitions[0]?.baseOffset).toBe(
      1 as never,
    );
  });

  test("a power failure keeps acknowledged batches and may lose the others", () => {
    let node = withTopic();
    produceBatch(node, batchOf(["kept"]));
    node.autoSync = false;
    const lost = node.send("Produce", 9, produceRequest(batchOf(["lost"])));
    node.runUntilIdle();
    expect(node.responseTo(lost)).toBeUndefined();
    node = node.powerCut();
    expect(baseOffsets(fetchPartition(node, 0)?.records)).toEqual([0]);
    expect(produceBatch(node, batchOf(["next"]))?.baseOffset).toBe(1 as never);
  });
});
