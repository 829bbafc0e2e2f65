// Fetching from followers (KIP-392), with every copyset strategy.

import { describe, expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { type CopysetStrategy, copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { leaderContactTimeoutMs } from "../../../src/limits/limits.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { ScriptedCluster, type ScriptedNode } from "../scripted.ts";
import {
  baseOffsets,
  batchOf,
  createTopic,
  fetchPartition,
  fetchRequest,
  produceBatch,
  produceRequest,
} from "./data_requests.ts";

interface Fixture {
  readonly cluster: ScriptedCluster;
  readonly leader: ScriptedNode;
  /** A replica in rack `rackId`. */
  readonly follower: ScriptedNode;
  readonly rackId: string;
}

function setUp(strategy: CopysetStrategy = "per_partition"): Fixture {
  const cluster = new ScriptedCluster(5, { strategy, hasRacks: true });
  createTopic(cluster.node(1), "t", 1);
  const slot = cluster.image.topicByName("t")?.slotOf(0);
  if (slot === undefined) throw new Error("partition not found");
  const leader = cluster.node(cluster.image.leaderOf(slot));
  const { members } = cluster.image.placementOf(slot).table;
  const followerId = members.find((node) => node !== leader.settings.nodeId) ?? 0;
  return { cluster, leader, follower: cluster.node(followerId), rackId: `r${followerId}` };
}

/** Starts a fetch, advances the clock by `ms`, and returns the response if there is one. */
function poll({ cluster }: Fixture, node: ScriptedNode, at: number, rackId: string, ms: number) {
  const call = node.send("Fetch", 12, fetchRequest(at, { rackId, maxWaitMs: 400 }));
  cluster.runUntilIdle();
  cluster.tick(ms);
  return node.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
}

describe("follower fetch", () => {
  test("the leader redirects to a replica in the client's rack, unless it is in that rack itself", () => {
    const { leader, follower, rackId } = setUp();
    produceBatch(leader, batchOf(["a"]));
    const sent = fetchPartition(leader, 0, { rackId, maxWaitMs: 60_000 });
    expect(sent).toMatchObject({ errorCode: 0, preferredReadReplica: follower.settings.nodeId });
    expect(sent?.records?.byteLength).toBe(0);
    for (const rack of ["", "elsewhere", `r${leader.settings.nodeId}`]) {
      const here = fetchPartition(leader, 0, { rackId: rack });
      expect([here?.preferredReadReplica, baseOffsets(here?.records)]).toEqual([-1, [0]] as never);
    }
  });

  test("an offline replica is never preferred", () => {
    const { cluster, leader, follower, rackId } = setUp();
    produceBatch(leader, batchOf(["a"]));
    cluster.kill(follower.settings.nodeId);
    cluster.fence(follower.settings.nodeId);
    expect(baseOffsets(fetchPartition(leader, 0, { rackId })?.records)).toEqual([0]);
  });

  test.each([...copysetStrategies])(
    "%s: a follower serves every record exactly once",
    (strategy) => {
      const { cluster, leader, follower, rackId } = setUp(strategy);
      for (let i = 0; i < 20; i += 1) {
        // One block per batch, so striped strategies use a different copyset for each.
        produceBatch(leader, batchOf(Array.from({ length: 4096 }, () => "x")));
      }
      cluster.tick(50);
      const found: number[] = [];
      for (let at = 0; at < 20 * 4096;) {
        const some = baseOffsets(
          poll({ cluster, leader, follower, rackId }, follower, at, rackId, 50)?.records,
        );
        expect(some.length).toBeGreaterThan(0);
        found.push(...some);
        at = (some.at(-1) ?? 0) + 4096;
      }
      expect(found).toEqual(Array.from({ length: 20 }, (_, i) => i * 4096));
      expect(leader.node.broker.fetches.leaderBytes).toBe(0);
    },
  );

  test.each([...copysetStrategies])(
    "%s: a follower sees a commit to any copyset within a tick",
    (strategy) => {
      const fixture = setUp(strategy);
      const { leader, follower, rackId } = fixture;
      for (let at = 0; at < 4 * 4096; at += 4096) {
        poll(fixture, follower, at, rackId, 10);
        produceBatch(leader, batchOf(Array.from({ length: 4096 }, () => "x")));
        expect(baseOffsets(poll(fixture, follower, at, rackId, 10)?.records)).toEqual([at]);
      }
    },
  );

  test("idle partitions are probed in turn, and fail together without their leader", () => {
    const cluster = new ScriptedCluster(3);
    createTopic(cluster.node(1), "t", 150);
    cluster.tick(100);
    const follower = cluster.node(1);
    const slots = [...(cluster.image.topicByName("t")?.slots ?? [])] as Slot[];
    const partitions = slots.flatMap((slot, index) =>
      cluster.image.leaderOf(slot) === 2 ? index : [],
    );
    const calls = partitions.map((partition) => {
      const request = fetchRequest(0, { rackId: "elsewhere", maxWaitMs: 2000 });
      const topics = request.topics.map((topic) => ({
        ...topic,
        partitions: topic.partitions.map((each) => ({ ...each, partition })),
      }));
      return follower.send("Fetch", 12, { ...request, topics }, partition + 1);
    });
    cluster.tick(200);
    const transmit = spyOn(follower, "transmit");
    cluster.tick(1000);
    expect(transmit).toHaveBeenCalledTimes(10);
    cluster.partition(1, 2);
    cluster.tick(leaderContactTimeoutMs + 400);
    const responses = calls.map((call) => follower.responseTo<FetchResponse>(call));
    expect(responses.map((each) => each?.responses[0]?.partitions[0]?.errorCode)).toEqual(
      Array(50).fill(ErrorCode.OFFSET_NOT_AVAILABLE),
    );
  });

  test("a broken connection delays no partition until its turn", () => {
    const cluster = new ScriptedCluster(3);
    createTopic(cluster.node(1), "t", 150);
    cluster.tick(100);
    const follower = cluster.node(1);
    const leader = cluster.node(2);
    const slots = [...(cluster.image.topicByName("t")?.slots ?? [])] as Slot[];
    const led = slots.flatMap((slot, index) => (cluster.image.leaderOf(slot) === 2 ? index : []));
    const calls = led.map((partition) => {
      const request = fetchRequest(0, { rackId: "elsewhere", maxWaitMs: 20_000 });
      const topics = request.topics.map((topic) => ({
        ...topic,
        partitions: topic.partitions.map((each) => ({ ...each, partition })),
      }));
      return follower.send("Fetch", 12, { ...request, topics }, partition + 1);
    });
    cluster.tick(200);
    // The batches arrive, and the connection breaks with their high watermarks in flight.
    const transmit = leader.transmit.bind(leader);
    const lossy = spyOn(leader, "transmit").mockImplementation((to, parts) => {
      if (to !== 1 || parts.length > 1) transmit(to, parts);
    });
    for (const index of led)
      leader.request("Produce", 9, produceRequest(batchOf(["a"]), { index }));
    const waiting = () => calls.filter((call) => follower.responseTo(call) === undefined).length;
    expect(waiting()).toBeGreaterThan(40);
    lossy.mockRestore();
    leader.transport.reset(follower.settings.nodeId);
    cluster.tick(250);
    expect(waiting()).toBe(0);
  });

  test("followers whose consumers have left cost the leader nothing", () => {
    const fixture = setUp("per_record_hybrid");
    const { cluster, leader } = fixture;
    for (const node of cluster.nodes.values()) poll(fixture, node, 0, "elsewhere", 10);
    produceBatch(leader, batchOf(["a"]));
    cluster.tick(200);
    const transmit = spyOn(leader, "transmit");
    produceBatch(leader, batchOf(["b"]));
    cluster.tick(1000);
    // The batch and its high watermark, to two followers.
    expect(transmit).toHaveBeenCalledTimes(4);
  });

  test("a long poll at a follower is woken when the leader commits", () => {
    const { cluster, leader, follower, rackId } = setUp();
    produceBatch(leader, batchOf(["a"]));
    cluster.tick(20);
    const call = follower.send("Fetch", 12, fetchRequest(1, { rackId, maxWaitMs: 60_000 }));
    cluster.tick(2_000);
    expect(follower.responseTo(call)).toBeUndefined();
    produceBatch(leader, batchOf(["b"]));
    cluster.tick(20);
    const response = follower.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
    expect(baseOffsets(response?.records)).toEqual([1]);
  });

  test("an offset above a follower's high watermark waits and is never out of range", () => {
    const fixture = setUp();
    const { cluster, leader, follower, rackId } = fixture;
    produceBatch(leader, batchOf(["a"]));
    cluster.tick(20);
    const ahead = poll(fixture, follower, 2, rackId, 300);
    expect(ahead).toBeUndefined();
    expect(poll(fixture, follower, 2, rackId, 450)).toMatchObject({
      errorCode: ErrorCode.OFFSET_NOT_AVAILABLE,
    });
  });

  test("an offset below the log start is out of range at a follower too", () => {
    const fixture = setUp();
    const { cluster, leader, follower, rackId } = fixture;
    for (const value of ["a", "b"]) produceBatch(leader, batchOf([value]));
    const partitions = [{ partitionIndex: 0, offset: 1 }];
    leader.request("DeleteRecords", 2, { topics: [{ name: "t", partitions }], timeoutMs: 1000 });
    cluster.tick(20);
    expect(poll(fixture, follower, 0, rackId, 0)?.errorCode).toBe(ErrorCode.OFFSET_OUT_OF_RANGE);
    expect(baseOffsets(poll(fixture, follower, 1, rackId, 0)?.records)).toEqual([1]);
  });

  test("a follower that cannot reach the leader returns an error until the network heals", () => {
    const fixture = setUp();
    const { cluster, leader, follower, rackId } = fixture;
    produceBatch(leader, batchOf(["a"]));
    cluster.tick(20);
    cluster.partition(leader.settings.nodeId, follower.settings.nodeId);
    expect(produceBatch(leader, batchOf(["b"]))).toMatchObject({ baseOffset: 1 });
    // It keeps serving the records that it knows are committed.
    expect(baseOffsets(poll(fixture, follower, 0, rackId, 0)?.records)).toEqual([0]);
    const call = follower.send("Fetch", 12, fetchRequest(1, { rackId, maxWaitMs: 60_000 }));
    cluster.tick(leaderContactTimeoutMs + 50);
    const response = follower.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
    expect(response?.errorCode).toBe(ErrorCode.OFFSET_NOT_AVAILABLE);
    cluster.heal();
    cluster.tick(1_000);
    poll(fixture, follower, 1, rackId, 200);
    expect(baseOffsets(poll(fixture, follower, 1, rackId, 200)?.records)).toEqual([1]);
  });

  test("a long poll at a follower continues across a failover", () => {
    const { cluster, leader, follower, rackId } = setUp();
    produceBatch(leader, batchOf(["a"]));
    cluster.tick(20);
    const call = follower.send("Fetch", 12, fetchRequest(1, { rackId, maxWaitMs: 60_000 }));
    cluster.tick(20);
    cluster.kill(leader.settings.nodeId);
    cluster.fence(leader.settings.nodeId);
    cluster.tick(300);
    const slot = cluster.image.topicByName("t")?.slotOf(0);
    const next = cluster.node(cluster.image.leaderOf(slot ?? (-1 as never)));
    produceBatch(next, batchOf(["b"]));
    cluster.tick(50);
    const response = follower.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
    expect(baseOffsets(response?.records)).toEqual([1]);
  });

  test("a follower serves a client that sends the current leader epoch", () => {
    const { cluster, leader, follower } = setUp();
    produceBatch(leader, batchOf(["a"]));
    cluster.tick(20);
    expect(baseOffsets(fetchPartition(follower, 0, { epoch: 1 })?.records)).toEqual([0]);
    expect(fetchPartition(follower, 0)?.errorCode).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    expect(fetchPartition(follower, 0, { epoch: 2 })?.errorCode).toBe(
      ErrorCode.UNKNOWN_LEADER_EPOCH,
    );
  });

  test("max_bytes also applies to records read from other nodes", () => {
    const cluster = new ScriptedCluster(5, { strategy: "per_record_coordinator" });
    const count = 12;
    createTopic(cluster.node(1), "t", count);
    const slots = [...(cluster.image.topicByName("t")?.slots ?? [])];
    const batch = batchOf(["x".repeat(1000)]);
    for (const [index, slot] of slots.entries())
      produceBatch(cluster.node(cluster.image.leaderOf(slot as Slot)), batch, { index }); // proof: from the image
    cluster.tick(100);
    const { topics, ...request } = fetchRequest(0, { rackId: "elsewhere", maxBytes: 3000 });
    const partitions = topics.flatMap((topic) =>
      slots.map((_, partition) => ({ ...topic.partitions[0], partition })),
    );
    const node = cluster.node(2);
    const call = node.send("Fetch", 12, { ...request, topics: [{ ...topics[0], partitions }] });
    cluster.tick(300);
    const responses = node.responseTo<FetchResponse>(call)?.responses[0]?.partitions ?? [];
    expect(responses.map(({ errorCode }) => errorCode)).toEqual(slots.map(() => ErrorCode.NONE));
    expect(responses.filter(({ records }) => (records?.byteLength ?? 0) > 0)).toHaveLength(2);
  });
});
