// Compaction with failed, lagging and corrupt replicas.

import { describe, expect, spyOn, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { run } from "../../../src/base/steps.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { ScriptedNode } from "../scripted.ts";
import { createTopic, fetchPartition, produceBatch } from "./data_requests.ts";
import { slot, Table, filesOf, mediumValue, steppedTable } from "./compaction_fixture.ts";

describe("compaction: faults", () => {
  for (const strategy of copysetStrategies)
    test(`a replica that missed a tombstone does not bring the key back (${strategy})`, () => {
      const table = new Table({ "delete.retention.ms": "0" }, 4, { strategy });
      table.write("a=1 b=1");
      table.wait();
      const { id } = elementAt(
        table.followers.filter((node) => filesOf(node).length > 0),
        0,
      ).machine;
      table.cluster.kill(id);
      table.cluster.fence(id);
      table.write("a b=2");
      table.wait(3000);
      expect([table.read(), table.read(table.cluster.restart(id))]).toEqual(["3:b", "3:b"]);
    });

  test("a replica with stale metadata stops serving a key before its tombstone expires", () => {
    const table = new Table({ "delete.retention.ms": "0" }, 3);
    table.write("a=1 b=1");
    table.wait();
    const stale = table.freezeFollowerMetadata();
    table.write("a b=2");
    table.wait(3000);
    expect(table.read()).toBe("3:b");
    expect(table.awaitFetchError(stale)).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
  });

  test("a replica with stale metadata does not report a compacted offset as out of range", () => {
    const table = new Table({ "min.compaction.lag.ms": "1000" }, 3);
    table.write("a=1 a=2");
    table.wait();
    const stale = table.freezeFollowerMetadata();
    stale.store.lose(slot, 2);
    table.wait(3000);
    expect(table.read()).toBe("1:a");
    expect(table.awaitFetchError(stale)).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
  });

  test("a corrupt chunk is replaced after a restart, without another read", () => {
    const table = new Table({}, 3);
    table.write("a=1 a=2");
    table.wait();
    const follower = elementAt(table.followers, 0);
    const intact = structuredClone(filesOf(follower));
    elementAt(filesOf(follower), 0).fill(7, 30, 40);
    spyOn(follower.node.broker.partitions.chunks, "tick").mockImplementation(() => {});
    expect(table.read(follower)).toBe("1:a");
    table.cluster.kill(follower.machine.id);
    table.cluster.fence(follower.machine.id);
    const restarted = table.cluster.restart(follower.machine.id);
    table.wait(3000);
    expect(filesOf(restarted)).toEqual(intact);
  });

  test("a corrupt chunk is read from another replica and replaced", () => {
    const table = new Table({}, 3);
    table.write("a=1 a=2");
    table.wait();
    const intact = structuredClone(filesOf(table.leader));
    const corrupt = (node: ScriptedNode) => elementAt(filesOf(node), 0).fill(7, 30, 40);
    corrupt(table.leader);
    expect(table.read()).toBe("1:a");
    table.wait();
    expect(filesOf(table.leader)).toEqual(intact);

    // Only the scrubber reads this one.
    const follower = elementAt(table.followers, 0);
    corrupt(follower);
    table.wait(70_000);
    expect(filesOf(follower)).toEqual(intact);

    for (const node of table.cluster.nodes.values()) corrupt(node);
    expect(fetchPartition(table.leader, 0)?.errorCode).toBe(ErrorCode.CORRUPT_MESSAGE);
    table.write("b=1");
    table.wait();
    expect(table.prefix.end).toBe(2);
  });

  test("a chunk is repaired although another topic keeps the replica busy with new chunks", () => {
    const table = new Table({}, 3);
    const { cluster } = table;
    const configs = {
      "cleanup.policy": "compact",
      "segment.ms": "1",
      "max.compaction.lag.ms": "1",
    };
    createTopic(
      cluster.node(1),
      "busy",
      9,
      Object.entries(configs).map(([name, value]) => ({ name, value })),
    );
    table.write("a=1");
    table.wait();
    const replica = table.leader;
    const batch = buildBatch([{ key: Buffer.from("k"), value: null, timestamp: cluster.wall }]);
    const load = (ticks: number): void => {
      for (let i = 0; i < ticks; i += 1) {
        for (const [index, each] of cluster.image.topicByName("busy")?.slots.entries() ?? [])
          produceBatch(cluster.node(cluster.image.leaderOf(each as Slot)), batch, {
            name: "busy",
            index,
          });
        // The replica's disk completes one task per tick.
        const task = replica.heldReads?.shift();
        if (task !== undefined) replica.step(task());
        table.wait(100);
      }
    };
    const intact = structuredClone(elementAt(filesOf(replica), 0));
    replica.machine.drive.chunks.files.clear();
    replica.heldReads = [];
    load(8);
    fetchPartition(replica, 0);
    load(32);
    expect(filesOf(replica)).toContainEqual(intact);
  });

  test.each([
    ["succeed", 100_000],
    ["fail", 200],
  ])("a partition that keeps missing chunks does not block repair (pulls %s)", (_, pageBytes) => {
    const table = new Table({}, 3, { kafka: { "log.cleaner.io.buffer.size": "1" } });
    const { cluster } = table;
    createTopic(cluster.node(1), "quiet", 1, [
      { name: "cleanup.policy", value: "compact" },
      { name: "segment.ms", value: "1" },
    ]);
    const quiet = elementAt([...(cluster.image.topicByName("quiet")?.partitionSlots() ?? [])], 0);
    const quietLeader = cluster.node(cluster.image.leaderOf(quiet));
    const replica = elementAt(
      table.followers.filter((node) => node !== quietLeader),
      0,
    );
    // The replica misses all offers, as if its jobs for them were in use.
    for (const leader of new Set([table.leader, quietLeader])) {
      const { cleaner, peers } = leader.node.broker.partitions;
      cleaner.limits = { chunkBytes: 1000, replicaTimeoutMs: 100 };
      const send = peers.send.bind(peers);
      peers.send = (to, message) => {
        if (to !== replica.machine.id || message.kind !== "chunk-offer") send(to, message);
      };
    }
    const { chunks } = replica.node.broker.partitions;
    chunks.pageBytes = pageBytes;
    replica.heldReads = [];
    const load = (ticks: number): void => {
      for (let i = 0; i < ticks; i += 1) {
        if (i % 2 === 0) for (const key of "abcd") table.write(`${key}=${"v".repeat(1000)}`);
        // The replica's disk completes one task per tick.
        const task = replica.heldReads?.shift();
        if (task !== undefined) replica.step(task());
        table.wait(100);
      }
    };
    load(6);
    const batch = buildBatch([{ key: Buffer.from("k"), value: null, timestamp: cluster.wall }]);
    produceBatch(quietLeader, batch, { name: "quiet" });
    load(40);
    expect([chunks.isComplete(slot), chunks.bytesOf(quiet) > 0]).toEqual([false, true]);
  });

  test("the scrubber begins with another file after a restart", () => {
    const table = steppedTable();
    const firstFiles = new Set<unknown>();
    for (let i = 0; i < 5; i += 1) {
      const node = table.cluster.restart(table.leader.settings.nodeId);
      const tasks = spyOn(node.node.broker.partitions.chunks.io, "run");
      table.wait(61_000);
      const first = tasks.mock.calls.map(([task]) => task).find(({ kind }) => kind === "verify");
      expect(first).toBeDefined();
      firstFiles.add(JSON.stringify(first));
    }
    expect(firstFiles.size).toBeGreaterThan(1);
  });

  test.each(["before", "after"])(
    "a failed read that a pull overtakes does not discard the new file (started %s the loss was known)",
    (start) => {
      const table = new Table({}, 3);
      table.write("a=1 a=2");
      table.wait();
      const { leader } = table;
      leader.machine.drive.chunks.files.clear();
      if (start === "after") table.read();
      leader.heldReads = [];
      fetchPartition(leader, 0);
      const lateFailure = elementAt(leader.heldReads, 0)();
      leader.heldReads = null;
      expect(filesOf(leader)).toHaveLength(0);
      table.read();
      table.wait();
      expect(filesOf(leader)).toHaveLength(1);
      leader.step(lateFailure);
      expect(leader.logs.filter(({ event }) => event === "chunk-unreadable")).toHaveLength(1);
    },
  );

  test("a replica keeps replaced data until it has the new chunk, unless it cannot write that", () => {
    const table = new Table({}, 3);
    const follower = elementAt(table.followers, 0);
    const { id, drive } = follower.machine;
    const stored = () => ({
      chunks: filesOf(follower).length,
      batches: follower.store.streamOf(slot).batches.length,
    });
    table.write("a=1");
    table.wait();
    // The second round shows that a successful write restores the protection.
    for (const round of [1, 2]) {
      table.write("a=2");
      for (const peer of table.cluster.nodes.keys()) table.cluster.partition(id, peer);
      table.wait(15_000);
      expect([table.prefix.end, stored()]).toEqual([round + 1, { chunks: 1, batches: 1 }]);

      drive.chunks.isFull = true;
      table.cluster.heal();
      table.wait(15_000);
      expect(stored()).toEqual({ chunks: 0, batches: 0 });
      expect(table.cluster.image.gaps.find(slot, id)).toBeDefined();
      expect(table.read(follower)).toBe(`${round}:a`);

      drive.chunks.isFull = false;
      table.wait(5000);
      expect(filesOf(follower)).toEqual(filesOf(table.leader));
      expect(table.cluster.image.gaps.find(slot, id)).toBeUndefined();
    }
  });

  test("passes that fail on full replicas are reported, and leave no files behind", () => {
    const table = new Table({}, 3);
    const { cleaner } = table.leader.node.broker.partitions;
    for (const { machine } of table.followers) machine.drive.chunks.isFull = true;
    table.write("a=1 a=2");
    table.wait(40_000);
    expect(cleaner.stats.failedPasses).toBe(3);
    expect(cleaner.describe(slot)?.error).toContain("too few replicas");
    expect([table.read(), filesOf(table.leader).length]).toEqual(["0:a 1:a", 1]);
    elementAt(table.followers, 0).machine.drive.chunks.isFull = false;
    table.wait(15_000);
    expect([table.read(), cleaner.backlog()]).toEqual([
      "1:a",
      { dirtyBytes: 0, uncleanablePartitions: 0 },
    ]);
  });
});

test.each([
  [3500, "ok"],
  [6000, "failed"],
])("compaction: a chunk read waits for a send buffer that is full for %d ms", (fullMs, status) => {
  const table = new Table({}, 3);
  table.write(`a=${mediumValue}`);
  table.wait();
  const source = table.leader;
  const reader = elementAt(table.followers, 0);
  const transmit = source.transmit.bind(source);
  const full = [
    spyOn(source, "canTransmit").mockReturnValue(false),
    spyOn(source, "transmit").mockImplementation((to, parts) => {
      if (parts.slice(1).every(({ byteLength }) => byteLength < mediumValue.length))
        transmit(to, parts);
    }),
  ];
  const { broker } = reader.node;
  const query = { kind: "batches", from: 0, bytesMax: 100_000 } as const;
  const chunk = elementAt(table.prefix.chunks, 0);
  const statuses: string[] = [];
  broker.begin(reader);
  run(broker.partitions.chunks.io.read(source.machine.id, slot, chunk, query), (read) =>
    statuses.push(read.status),
  );
  broker.end();
  table.wait(fullMs);
  for (const spy of full) spy.mockRestore();
  table.wait(200);
  expect(statuses).toEqual([status]);
});

test("compaction: a drain waits until the new replica has stored the chunks", () => {
  const table = new Table({}, 2, { replicationFactor: 1, writeQuorum: 1 });
  const { cluster, leader } = table;
  table.write("a=1 b=1");
  table.wait();
  expect(table.prefix.end).toBe(2);
  const { chunks } = cluster.node(3 - leader.machine.id).machine.drive;
  chunks.isFull = true;
  cluster.commit({ kind: "drain", node: leader.machine.id, isMachine: false });
  table.wait(5000);
  expect(cluster.image.slotsOn(leader.machine.id)).toEqual([slot]);
  chunks.isFull = false;
  table.wait(30_000);
  expect([cluster.image.slotsOn(leader.machine.id), table.read()]).toEqual([[], "0:a 1:b"]);
});

test("compaction: a chunk that moves while a read asks its replicas does not count as absent", () => {
  const table = new Table({}, 2, { replicationFactor: 1, writeQuorum: 1 });
  const { cluster, leader: from } = table;
  table.write("a=1 b=1");
  table.wait();
  const to = cluster.node(3 - from.machine.id);
  to.machine.drive.chunks.isFull = true;
  cluster.commit({ kind: "drain", node: from.machine.id, isMachine: false });
  table.wait(5000);

  // The new replica finds no chunk on its own disk, and its request to the old replica is delayed.
  const { peers, reads } = to.node.broker.partitions;
  const send = peers.send.bind(peers);
  const late: Parameters<typeof send>[] = [];
  const spy = spyOn(peers, "send").mockImplementation((node, message) => {
    if (message.kind === "chunk-request" && message.query.kind === "producers")
      late.push([node, message]);
    else send(node, message);
  });
  const statuses: string[] = [];
  to.node.broker.begin(to);
  run(reads.prefix.readProducers(slot), ({ status }) => statuses.push(status));
  to.node.broker.end();
  table.wait(100);
  to.machine.drive.chunks.isFull = false;
  table.wait(3000);
  expect([filesOf(from), filesOf(to).length, statuses]).toEqual([[], 1, []]);

  spy.mockRestore();
  to.node.broker.begin(to);
  for (const [node, message] of late) send(node, message);
  to.node.broker.end();
  table.wait();
  expect(statuses).toEqual(["failed"]);
});
