// Reading from another copy than the leader's (KIP-392), in all copyset strategies.

import { describe, expect, test } from "bun:test";
import type { FetchResponse } from "../../proto/kafka/01_fetch.ts";
import { type CopysetStrategy, copysetStrategies } from "../../src/base/copyset.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { leaderSilentMsMax } from "../../src/base/limits.ts";
import type { Slot } from "../../src/base/ids.ts";
import { ScriptedCluster, type ScriptedNode } from "../sim/scripted.ts";
import { bases, batchOf, createTopic, fetched, fetchRequest, produced } from "./data_asks.ts";

interface Trial {
  readonly cluster: ScriptedCluster;
  readonly leader: ScriptedNode;
  /** Keeps copies, and stands in this rack. */
  readonly follower: ScriptedNode;
  readonly rackId: string;
}

function trial(strategy: CopysetStrategy = "per_partition"): Trial {
  const cluster = new ScriptedCluster(5, { strategy, hasRacks: true });
  createTopic(cluster.node(1), "t", 1);
  const slot = cluster.image.topicByName("t")?.slotOf(0);
  if (slot === undefined) throw new Error("the topic has a partition");
  const leader = cluster.node(cluster.image.leaderOf(slot));
  const { members } = cluster.image.placementOf(slot).table;
  const near = members.find((node) => node !== leader.settings.nodeId) ?? 0;
  return { cluster, leader, follower: cluster.node(near), rackId: `r${near}` };
}

/** Begins a fetch and lets so much time pass. */
function polled({ cluster }: Trial, node: ScriptedNode, at: number, rackId: string, ms: number) {
  const call = node.send("Fetch", 12, fetchRequest(at, { rackId, maxWaitMs: 400 }));
  cluster.settle();
  cluster.tick(ms);
  return node.answerTo<FetchResponse>(call)?.responses[0]?.partitions[0];
}

describe("broker: reading from a near copy", () => {
  test("the leader names the node in the reader's rack, and none where it stands there itself", () => {
    const { leader, follower, rackId } = trial();
    produced(leader, batchOf(["a"]));
    const sent = fetched(leader, 0, { rackId, maxWaitMs: 60_000 });
    expect(sent).toMatchObject({ errorCode: 0, preferredReadReplica: follower.settings.nodeId });
    expect(sent?.records?.byteLength).toBe(0);
    for (const stays of ["", "elsewhere", `r${leader.settings.nodeId}`]) {
      const here = fetched(leader, 0, { rackId: stays });
      expect([here?.preferredReadReplica, bases(here?.records)]).toEqual([-1, [0]] as never);
    }
  });

  test("a node that is away is not named", () => {
    const { cluster, leader, follower, rackId } = trial();
    produced(leader, batchOf(["a"]));
    cluster.kill(follower.settings.nodeId);
    cluster.fence(follower.settings.nodeId);
    expect(bases(fetched(leader, 0, { rackId })?.records)).toEqual([0]);
  });

  test.each([...copysetStrategies])("%s: a follower has every record, once", (strategy) => {
    const { cluster, leader, follower, rackId } = trial(strategy);
    for (let i = 0; i < 20; i += 1) {
      // A block each: where copies change along the log, every batch lies on another row.
      produced(leader, batchOf(Array.from({ length: 4096 }, () => "x")));
    }
    cluster.tick(50);
    const found: number[] = [];
    for (let at = 0; at < 20 * 4096; ) {
      const some = bases(
        polled({ cluster, leader, follower, rackId }, follower, at, rackId, 50)?.records,
      );
      expect(some.length).toBeGreaterThan(0);
      found.push(...some);
      at = (some.at(-1) ?? 0) + 4096;
    }
    expect(found).toEqual(Array.from({ length: 20 }, (_, i) => i * 4096));
    expect(leader.node.broker.fetches.ledBytes).toBe(0);
  });

  test("a long poll at a follower is woken by what the leader commits", () => {
    const { cluster, leader, follower, rackId } = trial();
    produced(leader, batchOf(["a"]));
    cluster.tick(20);
    const call = follower.send("Fetch", 12, fetchRequest(1, { rackId, maxWaitMs: 60_000 }));
    cluster.tick(2_000);
    expect(follower.answerTo(call)).toBeUndefined();
    produced(leader, batchOf(["b"]));
    cluster.tick(20);
    const answer = follower.answerTo<FetchResponse>(call)?.responses[0]?.partitions[0];
    expect(bases(answer?.records)).toEqual([1]);
  });

  test("an offset that a follower does not know of is waited for, and never out of range", () => {
    const all = trial();
    const { cluster, leader, follower, rackId } = all;
    produced(leader, batchOf(["a"]));
    cluster.tick(20);
    const ahead = polled(all, follower, 2, rackId, 300);
    expect(ahead).toBeUndefined();
    expect(polled(all, follower, 2, rackId, 450)).toMatchObject({
      errorCode: ErrorCode.OFFSET_NOT_AVAILABLE,
    });
  });

  test("below the log start it is out of range at a follower as well", () => {
    const all = trial();
    const { cluster, leader, follower, rackId } = all;
    for (const value of ["a", "b"]) produced(leader, batchOf([value]));
    const partitions = [{ partitionIndex: 0, offset: 1 }];
    leader.ask("DeleteRecords", 2, { topics: [{ name: "t", partitions }], timeoutMs: 1000 });
    cluster.tick(20);
    expect(polled(all, follower, 0, rackId, 0)?.errorCode).toBe(ErrorCode.OFFSET_OUT_OF_RANGE);
    expect(bases(polled(all, follower, 1, rackId, 0)?.records)).toEqual([1]);
  });

  test("a follower that the leader is cut off from sends its readers away, and serves again", () => {
    const all = trial();
    const { cluster, leader, follower, rackId } = all;
    produced(leader, batchOf(["a"]));
    cluster.tick(20);
    cluster.cut(leader.settings.nodeId, follower.settings.nodeId);
    expect(produced(leader, batchOf(["b"]))).toMatchObject({ baseOffset: 1 });
    // What it knows to be committed it goes on to serve.
    expect(bases(polled(all, follower, 0, rackId, 0)?.records)).toEqual([0]);
    const call = follower.send("Fetch", 12, fetchRequest(1, { rackId, maxWaitMs: 60_000 }));
    cluster.tick(leaderSilentMsMax + 50);
    const answer = follower.answerTo<FetchResponse>(call)?.responses[0]?.partitions[0];
    expect(answer?.errorCode).toBe(ErrorCode.OFFSET_NOT_AVAILABLE);
    cluster.heal();
    cluster.tick(1_000);
    polled(all, follower, 1, rackId, 200);
    expect(bases(polled(all, follower, 1, rackId, 200)?.records)).toEqual([1]);
  });

  test("a long poll is answered when its follower comes to lead", () => {
    const { cluster, leader, follower, rackId } = trial();
    produced(leader, batchOf(["a"]));
    cluster.tick(20);
    const call = follower.send("Fetch", 12, fetchRequest(1, { rackId, maxWaitMs: 60_000 }));
    cluster.tick(20);
    cluster.kill(leader.settings.nodeId);
    cluster.fence(leader.settings.nodeId);
    cluster.tick(300);
    const slot = cluster.image.topicByName("t")?.slotOf(0);
    const next = cluster.node(cluster.image.leaderOf(slot ?? (-1 as never)));
    produced(next, batchOf(["b"]));
    cluster.tick(50);
    const answer = follower.answerTo<FetchResponse>(call)?.responses[0]?.partitions[0];
    expect(bases(answer?.records)).toEqual([1]);
  });

  test("whoever names the leader's epoch may read at a follower, whoever names an old one may not", () => {
    const { cluster, leader, follower } = trial();
    produced(leader, batchOf(["a"]));
    cluster.tick(20);
    expect(bases(fetched(follower, 0, { epoch: 1 })?.records)).toEqual([0]);
    expect(fetched(follower, 0)?.errorCode).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    expect(fetched(follower, 0, { epoch: 2 })?.errorCode).toBe(ErrorCode.UNKNOWN_LEADER_EPOCH);
  });

  test("max_bytes holds for what other nodes have as well", () => {
    const cluster = new ScriptedCluster(5, { strategy: "per_record_coordinator" });
    const count = 12;
    createTopic(cluster.node(1), "t", count);
    const slots = [...(cluster.image.topicByName("t")?.slots ?? [])];
    const batch = batchOf(["x".repeat(1000)]);
    for (const [index, slot] of slots.entries())
      produced(cluster.node(cluster.image.leaderOf(slot as Slot)), batch, { index }); // proof: from the image
    cluster.tick(100);
    const { topics, ...request } = fetchRequest(0, { rackId: "elsewhere", maxBytes: 3000 });
    const partitions = topics.flatMap((topic) =>
      slots.map((_, partition) => ({ ...topic.partitions[0], partition })),
    );
    const node = cluster.node(2);
    const call = node.send("Fetch", 12, { ...request, topics: [{ ...topics[0], partitions }] });
    cluster.tick(300);
    const answers = node.answerTo<FetchResponse>(call)?.responses[0]?.partitions ?? [];
    expect(answers.map(({ errorCode }) => errorCode)).toEqual(slots.map(() => ErrorCode.NONE));
    expect(answers.filter(({ records }) => (records?.byteLength ?? 0) > 0)).toHaveLength(2);
  });
});
