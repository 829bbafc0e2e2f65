// Fetch on an in-memory node: returned records, long polls, sessions and their limits.

import { describe, expect, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import {
  fetchSessionIdleMs,
  fetchSessionPartitionsMax,
  fetchWaitMsMax,
  topicNameMax,
} from "../../../src/limits/limits.ts";
import type { ScriptedNode } from "../scripted.ts";
import {
  baseOffsets,
  batchOf,
  fetchPartition,
  fetchRequest,
  produceBatch,
  produceRequest,
  withTopic,
} from "./data_requests.ts";

describe("fetch", () => {
  test("an offset inside a batch returns the whole batch", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a", "b", "c"]));
    produceBatch(node, batchOf(["d"]));
    expect(baseOffsets(fetchPartition(node, 1)?.records)).toEqual([0, 3]);
    expect(baseOffsets(fetchPartition(node, 3)?.records)).toEqual([3]);
  });

  test("the first batch is returned even if it exceeds max_bytes", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["x".repeat(500)]));
    produceBatch(node, batchOf(["y"]));
    expect(baseOffsets(fetchPartition(node, 0, { maxBytes: 10 })?.records)).toEqual([0]);
  });

  test("offsets below the log start or above the end are out of range, the end itself is empty", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a", "b"]));
    expect(fetchPartition(node, 3)?.errorCode).toBe(ErrorCode.OFFSET_OUT_OF_RANGE);
    expect(fetchPartition(node, 2)).toMatchObject({ errorCode: 0, highWatermark: 2 });
    expect(fetchPartition(node, 2)?.records?.byteLength).toBe(0);
    expect(fetchPartition(node, 0, { index: 9 })?.errorCode).toBe(
      ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    );
  });

  test("a long poll is woken by the high watermark, not by the append", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const poll = node.send("Fetch", 12, fetchRequest(1, { maxWaitMs: 60_000 }));
    node.runUntilIdle();
    expect(node.responseTo(poll)).toBeUndefined();
    node.autoSync = false;
    node.send("Produce", 9, produceRequest(batchOf(["b"])));
    node.runUntilIdle();
    expect(node.responseTo(poll)).toBeUndefined();
    node.sync();
    node.runUntilIdle();
    expect(
      baseOffsets(node.responseTo<FetchResponse>(poll)?.responses[0]?.partitions[0]?.records),
    ).toEqual([1]);
  });

  test("a long poll completes at max_wait_ms with all its partitions", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const poll = node.send("Fetch", 12, fetchRequest(1, { maxWaitMs: 100 }));
    node.runUntilIdle();
    node.tick(90);
    expect(node.responseTo(poll)).toBeUndefined();
    node.tick(20);
    expect(node.responseTo<FetchResponse>(poll)?.responses[0]?.partitions).toHaveLength(1);
  });

  test("a long poll is released on disconnect, and its wait is capped", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const abandoned = node.send("Fetch", 12, fetchRequest(1, { maxWaitMs: 0x7fffffff }), 41);
    node.runUntilIdle();
    expect(node.node.broker.fetches.busyConnections).toBe(1);
    node.disconnect(41);
    expect(node.node.broker.fetches.busyConnections).toBe(0);
    produceBatch(node, batchOf(["b"]));
    expect(node.responses.some((response) => response.call === abandoned)).toBe(false);
    const long = node.send("Fetch", 12, fetchRequest(2, { maxWaitMs: 0x7fffffff }));
    node.runUntilIdle();
    node.tick(fetchWaitMsMax - 100);
    expect(node.responseTo(long)).toBeUndefined();
    node.tick(200);
    expect(node.responseTo(long)).toBeDefined();
  });

  test("min_bytes waits for that many bytes", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const size = batchOf(["b"]).byteLength;
    const poll = node.send("Fetch", 12, fetchRequest(1, { maxWaitMs: 60_000, minBytes: size * 2 }));
    produceBatch(node, batchOf(["b"]));
    expect(node.responseTo(poll)).toBeUndefined();
    produceBatch(node, batchOf(["c"]));
    expect(
      baseOffsets(node.responseTo<FetchResponse>(poll)?.responses[0]?.partitions[0]?.records),
    ).toEqual([1, 2]);
  });

  test("an incremental response lists only changes (KIP-227)", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const full = node.request<FetchResponse>("Fetch", 12, fetchRequest(0, { sessionEpoch: 0 }));
    expect(full?.sessionId).toBeGreaterThan(0);
    const next = (epoch: number, offset: number | null) =>
      node.request<FetchResponse>("Fetch", 12, {
        ...fetchRequest(offset ?? 0, { sessionId: full?.sessionId ?? 0, sessionEpoch: epoch }),
        ...(offset === null ? { topics: [] } : {}),
      });
    expect(next(1, 1)?.responses).toEqual([]);
    produceBatch(node, batchOf(["b"]));
    expect(baseOffsets(next(2, null)?.responses[0]?.partitions[0]?.records)).toEqual([1]);
    expect(next(2, null)?.errorCode).toBe(ErrorCode.INVALID_FETCH_SESSION_EPOCH);
    expect(
      node.request<FetchResponse>(
        "Fetch",
        12,
        fetchRequest(0, { sessionId: 12345, sessionEpoch: 4 }),
      )?.errorCode,
    ).toBe(ErrorCode.FETCH_SESSION_ID_NOT_FOUND);
  });

  test("leader epochs: newer is unknown, one before the restart is fenced", () => {
    let node = withTopic();
    produceBatch(node, batchOf(["a"]));
    expect(fetchPartition(node, 0, { epoch: 1 })?.errorCode).toBe(0);
    expect(fetchPartition(node, 0, { epoch: 2 })?.errorCode).toBe(ErrorCode.UNKNOWN_LEADER_EPOCH);
    node = node.powerCut();
    expect(fetchPartition(node, 0, { epoch: 1 })?.errorCode).toBe(ErrorCode.FENCED_LEADER_EPOCH);
    expect(fetchPartition(node, 0, { epoch: 2 })?.errorCode).toBe(0);
  });

  test("a long poll completes when its topic is deleted", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const poll = node.send("Fetch", 12, fetchRequest(1, { maxWaitMs: 60_000 }));
    node.runUntilIdle();
    node.request("DeleteTopics", 4, { topics: [], topicNames: ["t"], timeoutMs: 1000 });
    expect(node.responseTo<FetchResponse>(poll)?.responses[0]?.partitions[0]?.errorCode).toBe(
      ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    );
  });
});

describe("fetch: response contents", () => {
  test("min_bytes is capped at max_bytes", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const poll = fetchRequest(0, { minBytes: 1 << 20, maxBytes: 50, maxWaitMs: 60_000 });
    const response = node.request<FetchResponse>("Fetch", 12, poll);
    expect(baseOffsets(response?.responses[0]?.partitions[0]?.records)).toEqual([0]);
  });

  test("fetch.max.bytes overrides a larger max_bytes", () => {
    const node = withTopic({ "fetch.max.bytes": "1024" });
    for (const value of ["a", "b", "c"]) produceBatch(node, batchOf([value.repeat(400)]));
    expect(baseOffsets(fetchPartition(node, 0)?.records)).toEqual([0, 1]);
  });

  test("for a repeated partition, the last entry wins", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    produceBatch(node, batchOf(["b"]));
    const once = fetchRequest(0);
    const twice = { ...once, topics: [...once.topics, ...fetchRequest(1).topics] };
    const response = node.request<FetchResponse>("Fetch", 12, twice);
    expect(response?.responses).toHaveLength(1);
    expect(response?.responses[0]?.partitions).toHaveLength(1);
    expect(baseOffsets(response?.responses[0]?.partitions[0]?.records)).toEqual([1]);
  });

  test("records missing below the high watermark return an error and are logged once", () => {
    const node = withTopic();
    for (const value of ["a", "b", "c"]) produceBatch(node, batchOf([value]));
    const slot = node.node.broker.image.topicByName("t")?.slotOf(0);
    if (slot === undefined) throw new Error("partition not found");
    node.store.lose(slot, 1);
    expect(fetchPartition(node, 0)?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
    expect(baseOffsets(fetchPartition(node, 1)?.records)).toEqual([1, 2]);
    node.store.lose(slot, 3);
    for (const offset of [0, 2])
      expect(fetchPartition(node, offset)?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
    expect(node.logs.filter((line) => line.event === "records-missing")).toHaveLength(1);
    expect(fetchPartition(node, 3)?.errorCode).toBe(0);
  });

  test("a trim during the read returns OFFSET_OUT_OF_RANGE and logs no error", () => {
    const node = withTopic();
    for (const value of ["a", "b"]) produceBatch(node, batchOf([value]));
    const slot = node.node.broker.image.topicByName("t")?.slotOf(0);
    if (slot === undefined) throw new Error("partition not found");
    node.autoSync = false;
    const partitions = [{ partitionIndex: 0, offset: 2 }];
    node.send("DeleteRecords", 2, { topics: [{ name: "t", partitions }], timeoutMs: 1000 });
    node.runUntilIdle();
    node.store.lose(slot, 2);
    node.heldReads = [];
    const fetch = node.send("Fetch", 12, fetchRequest(0));
    node.sync();
    node.releaseReads();
    expect(node.responseTo<FetchResponse>(fetch)?.responses[0]?.partitions[0]?.errorCode).toBe(
      ErrorCode.OFFSET_OUT_OF_RANGE,
    );
    expect(node.logs.filter((line) => line.level === "error")).toEqual([]);
  });
});

describe("limits of fetch sessions", () => {
  /** A request for `count` partitions of an unknown topic, starting at `from`. */
  function wide(count: number, sessionId: number, sessionEpoch: number, from = 0, name = "none") {
    const base = fetchRequest(0, { sessionId, sessionEpoch, name });
    const [first] = base.topics[0]?.partitions ?? [];
    if (first === undefined) throw new Error("the fetch has no partition");
    const partitions = Array.from({ length: count }, (_, i) => ({ ...first, partition: from + i }));
    return { ...base, topics: [{ topic: name, topicId: noTopicId, partitions }] };
  }
  const openSession = (node: ScriptedNode, request: ReturnType<typeof wide>) =>
    node.request<FetchResponse>("Fetch", 12, request)?.sessionId ?? -1;

  test("max.incremental.fetch.session.cache.slots is enforced, and idle sessions are evicted", () => {
    const node = withTopic({ "max.incremental.fetch.session.cache.slots": "1" });
    const first = openSession(node, wide(1, 0, 0));
    expect(first).toBeGreaterThan(0);
    expect(openSession(node, wide(1, 0, 0))).toBe(0);
    node.tick(fetchSessionIdleMs);
    expect(openSession(node, wide(1, 0, 0))).toBeGreaterThan(0);
    expect(node.request<FetchResponse>("Fetch", 12, wide(0, first, 1))?.errorCode).toBe(
      ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    );
    const none = withTopic({ "max.incremental.fetch.session.cache.slots": "0" });
    expect(openSession(none, wide(1, 0, 0))).toBe(0);
  });

  test("a session with too many partitions is not created, or dropped when it grows", () => {
    const node = withTopic();
    Object.defineProperty(node.image, "partitionCount", { value: 2 * fetchSessionPartitionsMax });
    const { sessions } = node.node.broker.fetches;
    expect(openSession(node, wide(fetchSessionPartitionsMax + 1, 0, 0))).toBe(0);
    const id = openSession(node, wide(fetchSessionPartitionsMax, 0, 0));
    expect(id).toBeGreaterThan(0);
    expect(sessions.get(id)?.parts.size).toBe(fetchSessionPartitionsMax);
    const grown = node.request<FetchResponse>(
      "Fetch",
      12,
      wide(1, id, 1, fetchSessionPartitionsMax),
    );
    expect(grown?.errorCode).toBe(ErrorCode.FETCH_SESSION_ID_NOT_FOUND);
    expect(grown?.responses).toEqual([]);
    expect(node.node.broker.budgets.state.used).toBe(0);
    expect(sessions.get(id)).toBeUndefined();
  });

  test("a request with far more partitions than the cluster gets no session, or ends it", () => {
    const node = withTopic();
    expect(openSession(node, wide(2000, 0, 0))).toBe(0);
    const id = openSession(node, wide(1000, 0, 0));
    expect(id).toBeGreaterThan(0);
    expect(node.request("Fetch", 12, wide(2000, id, 1))).toMatchObject({
      errorCode: ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    });
  });

  function openAs(node: ScriptedNode, user: string, request: ReturnType<typeof wide>): number {
    const call = { ...node.createCall("Fetch", 12, request, 1), principal: `User:${user}` };
    node.post({ kind: "request", call });
    node.runUntilIdle();
    return node.responseTo<FetchResponse>(call)?.sessionId ?? -1;
  }

  test("sessions are charged with their names, and forgetting or closing releases them", () => {
    const node = withTopic();
    const pool = node.node.broker.budgets.state;
    const name = "n".repeat(topicNameMax);
    const id = openSession(node, wide(100, 0, 0, 0, name));
    const used = pool.used;
    expect(used).toBeGreaterThan(100 * (400 + 2 * topicNameMax));
    const forgottenTopicsData = [{ topic: name, topicId: noTopicId, partitions: [0] }];
    node.request("Fetch", 12, { ...wide(0, id, 1), forgottenTopicsData });
    expect(pool.used).toBeLessThan(used);
    pool.capacity = 2 * used;
    expect(node.request<FetchResponse>("Fetch", 12, wide(100, id, 2, 100, name))?.errorCode).toBe(
      ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    );
    expect(pool.used).toBe(0);
  });

  test("a user without room for a session fetches without one, and another user gets one", () => {
    const node = withTopic();
    node.node.broker.budgets.state.capacity = 100_000;
    const ids = Array.from({ length: 30 }, () => openAs(node, "greedy", wide(10, 0, 0)));
    expect([ids[0] === 0, ids.at(-1)]).toEqual([false, 0]);
    expect(openAs(node, "other", wide(10, 0, 0))).toBeGreaterThan(0);
  });

  test("a long poll ends when its session is closed", () => {
    const node = withTopic();
    const sessionId =
      node.request<FetchResponse>("Fetch", 12, fetchRequest(0, { sessionEpoch: 0 }))?.sessionId ??
      0;
    const poll = node.send(
      "Fetch",
      12,
      fetchRequest(0, { sessionId, sessionEpoch: 1, maxWaitMs: 60_000 }),
    );
    node.tick(100);
    expect(node.responseTo(poll)).toBeUndefined();
    node.node.broker.fetches.sessions.close(sessionId);
    node.tick(100);
    expect(node.responseTo(poll)).toBeDefined();
  });

  test("an overlong topic name is not cached", () => {
    const node = withTopic();
    const long = "n".repeat(topicNameMax + 1);
    expect(openSession(node, wide(1, 0, 0, 0, long))).toBe(0);
    const id = openSession(node, wide(1, 0, 0));
    expect(node.request<FetchResponse>("Fetch", 12, wide(1, id, 1, 0, long))?.errorCode).toBe(
      ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    );
    expect(node.node.broker.budgets.state.used).toBe(0);
  });

  test("a session rejects a second fetch while the first is in flight", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const sessionId =
      node.request<FetchResponse>("Fetch", 12, fetchRequest(1, { sessionEpoch: 0 }))?.sessionId ??
      0;
    const at = (offset: number, sessionEpoch: number) =>
      fetchRequest(offset, { sessionId, sessionEpoch, maxWaitMs: 60_000 });
    const first = node.send("Fetch", 12, at(1, 1), 1);
    node.runUntilIdle();
    const second = node.request<FetchResponse>("Fetch", 12, at(0, 2), 2);
    expect(second?.errorCode).toBe(ErrorCode.INVALID_FETCH_SESSION_EPOCH);
    produceBatch(node, batchOf(["b"]));
    const found = node.responseTo<FetchResponse>(first)?.responses[0]?.partitions[0];
    expect(baseOffsets(found?.records)).toEqual([1]);
    // Closing the connection releases the session.
    node.send("Fetch", 12, at(2, 2), 1);
    node.runUntilIdle();
    node.disconnect(1);
    const next = node.send("Fetch", 12, at(1, 3), 2);
    node.runUntilIdle();
    expect(
      baseOffsets(node.responseTo<FetchResponse>(next)?.responses[0]?.partitions[0]?.records),
    ).toEqual([1]);
  });

  test("a parked fetch holds no records", () => {
    const node = withTopic();
    produceBatch(node, batchOf(["a"]));
    const sessionId =
      node.request<FetchResponse>("Fetch", 12, fetchRequest(1, { sessionEpoch: 0 }))?.sessionId ??
      0;
    node.send(
      "Fetch",
      12,
      fetchRequest(0, { sessionId, sessionEpoch: 1, minBytes: 10_000, maxWaitMs: 60_000 }),
    );
    node.runUntilIdle();
    expect(node.node.broker.fetches.busyConnections).toBe(1);
    const parts = [...(node.node.broker.fetches.sessions.get(sessionId)?.parts.values() ?? [])];
    expect(parts.map((part) => part.records)).toEqual([null]);
  });
});

describe("fetch: min_bytes", () => {
  const batch = batchOf(["x".repeat(1000)]);
  const size = batch.byteLength;

  function poll(node: ScriptedNode, minBytes: number, partitionMaxBytes: number) {
    const request = fetchRequest(0, { minBytes, maxWaitMs: 60_000 });
    for (const { partitions } of request.topics)
      for (const partition of partitions) Object.assign(partition, { partitionMaxBytes });
    const call = node.send("Fetch", 12, request);
    node.runUntilIdle();
    return () => node.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
  }

  test("a backlog satisfies it even when whole batches add up to less", () => {
    const node = withTopic();
    for (let i = 0; i < 5; i += 1) produceBatch(node, batch);
    expect(baseOffsets(poll(node, 2 * size + 1, 2 * size + 1)()?.records)).toEqual([0, 1]);
  });

  test("a parked fetch completes when a new batch crosses partition_max_bytes", () => {
    const node = withTopic();
    const response = poll(node, size + 1, size + 1);
    produceBatch(node, batch);
    expect(response()).toBeUndefined();
    produceBatch(node, batch);
    expect(baseOffsets(response()?.records)).toEqual([0]);
  });

  test("a partition counts for at most partition_max_bytes", () => {
    const node = withTopic();
    const response = poll(node, 3 * size, 2 * size);
    for (let i = 0; i < 5; i += 1) produceBatch(node, batch);
    expect(response()).toBeUndefined();
    node.tick(60_010);
    expect(baseOffsets(response()?.records)).toEqual([0, 1]);
  });

  test("a batch that commits during the read counts", () => {
    const node = withTopic();
    produceBatch(node, batch);
    const read = node.read.bind(node);
    const delayed: Parameters<typeof read>[] = [];
    node.read = (...request) => void delayed.push(request);
    const response = poll(node, 2 * size, 10 * size);
    produceBatch(node, batch);
    node.read = read;
    for (const request of delayed) read(...request);
    node.runUntilIdle();
    expect(baseOffsets(response()?.records)).toEqual([0, 1]);
  });

  test("a fetch without partitions does not wait", () => {
    const request = fetchRequest(0, { topics: [], maxWaitMs: 60_000 });
    expect(withTopic().request<FetchResponse>("Fetch", 12, request)?.responses).toEqual([]);
  });
});

test("fetch: a fetch is released when it fails, completes or loses its connection", () => {
  const node = withTopic();
  const { fetches } = node.node.broker;
  for (const [i, target] of [{ name: "unknown" }, { index: 0 }, { index: 1 }].entries())
    node.send("Fetch", 12, fetchRequest(0, { ...target, maxWaitMs: 60_000 }), 10 + i);
  node.runUntilIdle();
  expect(fetches.parkedCount).toBe(2);
  produceBatch(node, batchOf(["a"]));
  node.disconnect(12);
  expect([fetches.parkedCount, fetches.busyConnections]).toEqual([0, 0]);
});
