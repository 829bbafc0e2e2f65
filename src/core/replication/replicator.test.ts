// A few replicators connected in memory. Fault injection is the simulator's job.

import { describe, expect, test } from "bun:test";
import { ModelStore } from "../../../test/sim/component/replication/store.ts";
import type { Placement } from "../../contracts/log/copyset.ts";
import {
  metadataIndex,
  nodeId,
  type NodeId,
  type Offset,
  slot as slotOf,
  toLogPosition,
} from "../../base/ids.ts";
import { batchOverheadBytes } from "../../limits/limits.ts";
import type { Proposal, ReplicationEffects } from "./effects.ts";
import { epochsOf, Fixture, placementOf, slot } from "./fixture.ts";
import type { PeerMessage } from "./messages.ts";
import { Replicator } from "./replicator.ts";
import { replicationLimits } from "./settings.ts";

const bytes = new Uint8Array(100);

/** Nodes whose messages are queued until `deliver` is called. */
class Cluster {
  readonly replicators: Replicator[] = [];
  readonly stores: ModelStore[] = [];
  readonly waiting: { from: NodeId; to: NodeId; message: PeerMessage }[] = [];
  readonly proposals: Proposal[] = [];
  readonly committed: number[] = [];
  failed = 0;
  readonly unreachable = new Set<number>();
  readonly #sinks: ReplicationEffects[] = [];
  #now = 0;

  constructor(count: number, placement: Placement, limits = replicationLimits) {
    for (let node = 0; node < count; node += 1) {
      const record = {
        node: nodeId(node),
        incarnation: metadataIndex(1),
        state: "active",
        isLimbo: false,
      } as const;
      this.replicators.push(new Replicator(record, limits, []));
      this.stores.push(new ModelStore());
      this.#sinks.push(this.#sink(node));
    }
    this.replicators.forEach((replicator, node) => {
      const sink = this.sink(node);
      for (let other = 0; other < count; other += 1)
        replicator.applyNode(
          { node: nodeId(other), incarnation: 1, state: "active", isLimbo: false },
          sink,
        );
      replicator.applyRegistration(slot, epochsOf({ placement, leader: 0 }), sink);
    });
  }

  sink(node: number): ReplicationEffects {
    const sink = this.#sinks[node];
    if (sink === undefined) throw new Error("unknown node");
    return sink;
  }

  of(node: number): { readonly replicator: Replicator; readonly store: ModelStore } {
    const replicator = this.replicators[node];
    const store = this.stores[node];
    if (replicator === undefined || store === undefined) throw new Error("unknown node");
    return { replicator, store };
  }

  #sink(node: number): ReplicationEffects {
    const store = this.stores[node];
    if (store === undefined) throw new Error("unknown node");
    return {
      setVerified: () => {},
      machineOf: (node) => node,
      watch: () => null,
      canSend: () => true,
      send: (to, message) => this.waiting.push({ from: nodeId(node), to, message }),
      append: (...args) => store.append(...args),
      fence: (...fence) => store.fence(...fence),
      readDigest: () => {},
      readBatch: () => {},
      readBatches: () => {},
      truncate: (...orphans) => store.drop(...orphans),
      trim: (...trimmed) => store.trim(...trimmed),
      propose: (proposal) => this.proposals.push(proposal),
      reportGap: () => {},
      isGapRecorded: () => true,
      splitBatches: (_, run) => [run],
      pullMetadata: () => {},
    };
  }

  produce(checksum: number): string {
    const { replicator } = this.of(0);
    const waiter = {
      committed: (_: unknown, base: Offset) => this.committed.push(base),
      failed: () => {
        this.failed += 1;
      },
    };
    return replicator.produce(slot, 1, checksum, bytes, waiter, this.sink(0));
  }

  /** Ticks the leader after `ms`, when `intervalMs` was scheduled. */
  tick(ms: number, intervalMs = ms): void {
    this.#now += ms;
    this.of(0).replicator.tick(this.#now, this.sink(0), intervalMs);
  }

  /** Delivers messages and syncs disks until no message is left. */
  deliver(): void {
    for (let next = this.waiting.shift(); next !== undefined; next = this.waiting.shift()) {
      const { from, to, message } = next;
      if (this.unreachable.has(to)) continue;
      const { replicator, store } = this.of(to);
      replicator.receive(from, message, this.sink(to));
      store.write();
      store.sync(store.written);
      replicator.onDiskProgress(
        toLogPosition(store.written),
        toLogPosition(store.durable),
        this.sink(to),
      );
    }
  }
}

describe("replication: many nodes", () => {
  test("replication: a leader outside its copysets store no records", () => {
    const cluster = new Cluster(4, placementOf([[1, 2, 3]], 2));
    for (let i = 0; i < 10; i += 1) {
      expect(cluster.produce(i)).toBe("accepted");
      cluster.deliver();
    }
    expect(cluster.committed).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    expect(cluster.stores.map((store) => store.bytes)).toEqual([0, 1000, 1000, 1000]);
  });

  test("replication: a single node commits through a copyset of one", () => {
    const cluster = new Cluster(1, placementOf([[0]], 1));
    cluster.produce(1);
    expect(cluster.committed).toEqual([]);
    cluster.deliver();
    expect(cluster.committed).toEqual([0]);
  });

  for (const [writeQuorum, dead] of [
    [1, 2],
    [2, 1],
    [3, 0],
  ] as const)
    test(`replication: W replicas commit a batch and fewer do not (W ${writeQuorum})`, () => {
      const cluster = new Cluster(4, placementOf([[1, 2, 3]], writeQuorum));
      for (let node = 1; node <= dead; node += 1) cluster.unreachable.add(node);
      cluster.produce(1);
      cluster.deliver();
      expect(cluster.committed).toEqual([0]);
      cluster.unreachable.add(dead + 1);
      cluster.produce(2);
      cluster.deliver();
      expect(cluster.committed).toEqual([0]);
    });

  test("replication: a slow copyset delays later batches, which commit in order", () => {
    const copysets = [
      [1, 2, 3],
      [4, 5, 6],
    ];
    const cluster = new Cluster(7, placementOf(copysets, 2));
    for (const node of [1, 2]) cluster.unreachable.add(node);
    cluster.produce(1);
    cluster.produce(2);
    cluster.deliver();
    expect(cluster.committed).toEqual([]);
    cluster.unreachable.clear();
    for (const ms of [replicationLimits.probeMs, replicationLimits.resendMs]) {
      cluster.tick(ms);
      cluster.deliver();
    }
    expect(cluster.committed).toEqual([0, 1]);
  });

  test("replication: the buffer for a lagging member is bounded, and the member can rejoin", () => {
    const limits = { ...replicationLimits, laggingBytesMax: 300 };
    const cluster = new Cluster(4, placementOf([[1, 2, 3]], 2), limits);
    cluster.unreachable.add(3);
    for (let i = 0; i < 20; i += 1) {
      cluster.produce(i);
      cluster.deliver();
      expect(cluster.of(0).replicator.leaderOf(slot)?.bytesHeld).toBeLessThanOrEqual(300);
    }
    expect(cluster.committed).toHaveLength(20);
    expect(cluster.of(0).replicator.leaderOf(slot)?.laggingCount).toBe(1);
    cluster.unreachable.clear();
    cluster.produce(20);
    cluster.deliver();
    expect(cluster.of(0).replicator.leaderOf(slot)?.laggingCount).toBe(0);
  });

  test("replication: the node's memory limit also bounds the buffer for a lagging member", () => {
    const cluster = new Cluster(4, placementOf([[1, 2, 3]], 2));
    cluster.unreachable.add(3);
    for (let i = 0; i < 20; i += 1) cluster.produce(i);
    cluster.deliver();
    const { replicator } = cluster.of(0);
    const effects = cluster.sink(0);
    const leader = replicator.leaderOf(slot);
    const held = (leader?.bytesHeld ?? 0) + 20 * batchOverheadBytes;
    replicator.tick(1, effects, 1, held);
    expect([leader?.heldSize, leader?.laggingCount]).toEqual([held, 0]);
    replicator.tick(2, effects, 1, held - 1);
    expect([leader?.bytesHeld, leader?.laggingCount]).toEqual([0, 1]);
  });

  test("replication: a leader without a quorum resigns, not counting its own pauses", () => {
    const cluster = new Cluster(4, placementOf([[1, 2, 3]], 2));
    for (const node of [2, 3]) cluster.unreachable.add(node);
    cluster.produce(1);
    cluster.deliver();
    const kinds = (): readonly string[] => cluster.proposals.map(({ kind }) => kind);
    cluster.tick(10 * replicationLimits.leaderResignAfterMs, 100);
    expect(kinds()).not.toContain("resign");
    cluster.tick(replicationLimits.leaderResignAfterMs);
    expect(kinds()).toContain("resign");
  });

  test("replication: a full window queues batches, and commits them in order", () => {
    const limits = { ...replicationLimits, batchesInFlightMax: 1 };
    const cluster = new Cluster(4, placementOf([[1, 2, 3]], 2), limits);
    expect([cluster.produce(1), cluster.produce(2), cluster.produce(3)]).toEqual([
      ...["accepted", "accepted", "accepted"],
    ]);
    cluster.deliver();
    expect(cluster.committed).toEqual([0, 1, 2]);
  });

  test("replication: a follower rejects produced batches", () => {
    const cluster = new Cluster(4, placementOf([[1, 2, 3]], 2));
    const { replicator } = cluster.of(1);
    expect(replicator.produce(slot, 1, 1, bytes, null, cluster.sink(1))).toBe("not-leader");
  });
});

test("replication: a tick skips a slot that was reset, and reaches the next leader", () => {
  const node = new Fixture(epochsOf({ leader: 0 }));
  node.apply(epochsOf({ leader: 0 }), slotOf(1));
  node.replicator.remove(slot);
  node.replicator.reset(slot);
  node.tick();
  expect(node.takeSent("release")).toMatchObject(Array(3).fill({ slot: 1 }));
});

test("replication: unused slots and removed partitions do not keep a node in limbo", () => {
  const { effects, proposals } = new Fixture(null);
  const self = { node: nodeId(0), incarnation: 1, state: "active", isLimbo: true } as const;
  const replicator = new Replicator(self, replicationLimits, []);
  replicator.applyRegistration(slotOf(1), epochsOf(), effects);
  replicator.tick(1, effects);
  expect(proposals).toEqual([]);
  replicator.remove(slotOf(1));
  replicator.tick(1 + replicationLimits.retryIntervalMs, effects);
  expect(proposals).toMatchObject([{ kind: "repaired", node: 0 }]);
});

test("a leader rejects batches while its write quorum is offline", () => {
  const node = new Fixture(epochsOf({ leader: 0 }));
  for (const peer of [1, 2]) node.register(peer, 1, "fenced");
  const produce = () => node.replicator.produce(slot, 1, 7, bytes, null, node.effects);
  expect(produce()).toBe("accepted");
  for (let i = 0; i < 10; i += 1) node.tick();
  expect(produce()).toBe("no-quorum");
});
