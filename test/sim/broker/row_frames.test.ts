// The frames that carry a turn's batches and acknowledgments between nodes.

import { expect, spyOn, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { slot } from "../../../src/base/ids.ts";
import { ScriptedCluster } from "../scripted.ts";
import { batchOf, createTopic, produceRequest } from "./data_requests.ts";

const partitions = 20;

/** `led` are the indexes of the partitions that `leader` leads. */
function setUp() {
  const cluster = new ScriptedCluster(3);
  createTopic(cluster.node(1), "t", 3 * partitions);
  cluster.tick(1000);
  const leader = cluster.node(1);
  const slots = [...(cluster.image.topicByName("t")?.slots ?? [])].map(slot);
  const led = slots.flatMap((each, index) => (cluster.image.leaderOf(each) === 1 ? [index] : []));
  /** Produces to each partition within one turn, and does not end it. */
  const produce = (indexes: readonly number[], value = "a") =>
    indexes.map((index) => {
      const call = leader.createCall("Produce", 9, produceRequest(batchOf([value]), { index }), 1);
      leader.step({ kind: "request", call });
      return call;
    });
  return { cluster, leader, led, produce };
}

test("row frames: a turn's batches take one frame to each node and back", () => {
  const { cluster, leader, led, produce } = setUp();
  const spies = [1, 2, 3].map((node) => spyOn(cluster.node(node), "transmit"));
  const calls = produce(led);
  cluster.runUntilIdle();
  expect(calls).toHaveLength(partitions);
  for (const call of calls)
    expect(leader.responseTo(call)).toMatchObject({
      topics: [{ partitions: [{ errorCode: 0 }] }],
    });
  expect(spies.map((spy) => spy.mock.calls.length)).toEqual([2, 1, 1]);
});

test("row frames: a window probe does not overtake the batches before it", () => {
  const { cluster, leader, led, produce } = setUp();
  const transmit = spyOn(leader, "transmit");
  // A probe follows every 2 MiB.
  for (let round = 0; round < 4; round += 1) produce(led, "x".repeat(30_000));
  const sent = transmit.mock.calls.filter(([to]) => to === 2).map(([, parts]) => parts);
  const probeAt = sent.findIndex((parts) => parts.length === 1);
  const batches = sent.slice(0, probeAt).flatMap((parts) => parts.slice(1));
  expect(batches.length * elementAt(batches, 0).byteLength).toBeGreaterThanOrEqual(2 << 20);
  cluster.runUntilIdle();
});

test("row frames: without room in the send buffer, each acknowledgment is small enough for its reserve", () => {
  const { cluster, led, produce } = setUp();
  spyOn(cluster.node(2), "canTransmit").mockReturnValue(false);
  const transmit = spyOn(cluster.node(2), "transmit");
  produce(led);
  cluster.runUntilIdle();
  expect(transmit.mock.calls.map(([, parts]) => parts[0]?.length)).toEqual(led.map(() => 68));
});

/** Fails node 1 over, and returns the size of each frame that nodes 2 and 3 have sent to each other. */
function failOver(cluster: ScriptedCluster): readonly number[] {
  const spies = [2, 3].map((node) => spyOn(cluster.node(node), "transmit"));
  cluster.kill(1);
  cluster.fence(1);
  cluster.runUntilIdle();
  for (const each of cluster.image.topicByName("t")?.partitionSlots() ?? [])
    expect(cluster.image.epochStateOf(each)).toBe("open");
  const calls = spies.flatMap((spy) => spy.mock.calls).filter(([to]) => to !== 1);
  return calls.map(([, parts]) => elementAt(parts, 0).byteLength);
}

test("row frames: the seals of a failover and their responses take one frame each way", () => {
  const rowBytes = 56;
  expect(failOver(setUp().cluster).map((bytes) => Math.floor(bytes / rowBytes))).toEqual(
    Array(4).fill(partitions / 2),
  );
});

test.each([false, true])(
  "seals: an empty tail is not read, unless its stream is corrupt (%p)",
  (isCorrupt) => {
    const { cluster } = setUp();
    cluster.kill(2);
    cluster.node(2).store.isCorrupt = isCorrupt;
    cluster.restart(2);
    cluster.tick(3000);
    const digest = spyOn(cluster.node(2).store, "digest");
    failOver(cluster);
    expect(digest.mock.calls.length > 0).toBe(isCorrupt);
  },
);
