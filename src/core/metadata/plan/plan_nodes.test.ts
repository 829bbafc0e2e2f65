import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { copysetStrategies, nodesetOf } from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { leaderEpoch, nodeId, noTopicId, partitionIndex } from "../../../base/ids.ts";
import { findLeaderTransfers } from "./plan_partitions.ts";
import { buildImage, MetadataFixture } from "../fixture.ts";
import {
  fence,
  incarnation,
  leaderCounts,
  replicasOf,
  replicated,
  slotsOf,
  unfence,
} from "./fixture.ts";
/** Checks the leader and replicas of every partition against the node states. */
function assignmentErrors(fixture: MetadataFixture): string[] {
  const { image } = fixture;
  const of = (state: string) => [...image.nodes()].filter((n) => n.state === state);
  const active = of("active").map(({ node }) => node);
  const fencedNodes = of("fenced").map(({ node }) => node);
  const errors: string[] = [];
  for (const slot of slotsOf(fixture)) {
    const { placement } = image.epochsOf(slot);
    const { table } = placement;
    const nodes = nodesetOf(table);
    const live = nodes.filter((node) => active.includes(node));
    const at = `slot ${slot}, led by ${image.leaderOf(slot)}, on ${nodes.join()}`;
    if (!active.includes(image.leaderOf(slot)) && live.length > 0) errors.push(`no leader: ${at}`);
    if (live.length === 0) continue;
    const spares = active.filter((node) => !nodes.includes(node));
    const isPerPartition = table.strategy === "per_partition";
    // A fenced node may stay in a copyset that has enough live members.
    const reached = isPerPartition ? live.length : table.width - fencedNodes.length;
    const canWait = reached >= Math.max(placement.writeQuorum, (table.width + 1) / 2);
    const remaining = nodes.filter(
      (n) => active.includes(n) || (canWait && fencedNodes.includes(n)),
    );
    const isShort = remaining.length < nodes.length && active.length >= table.width;
    if (isShort && isPerPartition && spares.length > 0) errors.push(`a spare is not used: ${at}`);
    if (isShort && !isPerPartition) errors.push(`offline nodes are used: ${at}`);
    for (let copyset = 0; copyset < table.members.length; copyset += table.width)
      if (new Set(table.members.subarray(copyset, copyset + table.width)).size < table.width)
        errors.push(`a copyset is incomplete: ${at}`);
  }
  return errors;
}

describe("metadata: node membership", () => {
  test("a data directory cannot register under a different node ID", () => {
    const fixture = new MetadataFixture(replicated, 2);
    const before = fixture.log.length;
    fixture.start(7, { diskId: "disk-2" });
    expect(fixture.image.nodeOf(nodeId(7))).toBeUndefined();
    expect(fixture.log.length).toBe(before);
    fixture.start(2);
    fixture.start(7);
    expect(fixture.image.nodeOf(nodeId(7))?.state).toBe("active");
  });

  test("a node failure appends about as much for 9,000 partitions as for 90", () => {
    const bytes = [90, 9000].map((count) => {
      const fixture = new MetadataFixture(replicated, 4);
      fixture.create("t", count);
      const { length } = fixture.log;
      fence(fixture, 1);
      expect(assignmentErrors(fixture)).toEqual([]);
      const leaders = leaderCounts(fixture);
      expect([...leaders.keys()].sort()).toEqual([2, 3, 4]);
      for (const of of leaders.values())
        expect(Math.abs(of - count / 3)).toBeLessThan(count / 50 + 2);
      const records = fixture.log.slice(length);
      expect(records.length).toBe(2);
      return JSON.stringify(records).length;
    });
    expect(bytes[1]).toBeLessThan((bytes[0] ?? 0) * 1.5);
    expect(bytes[1]).toBeLessThan(8000);
  });

  test("without a spare node, copysets stay and other members lead", () => {
    const fixture = new MetadataFixture(replicated, 3);
    fixture.create("t", 30);
    const before = slotsOf(fixture).map((slot) => replicasOf(fixture, slot).join());
    const epochs = slotsOf(fixture).map((slot) => fixture.image.epochOf(slot));
    const leaders = slotsOf(fixture).map((slot) => fixture.image.leaderOf(slot));
    fence(fixture, 2);
    expect(slotsOf(fixture).map((slot) => replicasOf(fixture, slot).join())).toEqual(before);
    expect([...leaderCounts(fixture)].sort()).toEqual([
      [1, 15],
      [3, 15],
    ]);
    for (const [i, slot] of slotsOf(fixture).entries()) {
      const wasLed = leaders[i] === 2;
      expect(fixture.image.epochOf(slot)).toBe(leaderEpoch((epochs[i] ?? 0) + (wasLed ? 1 : 0)));
      expect(fixture.image.epochStateOf(slot)).toBe(wasLed ? "recovering" : "open");
    }
  });

  for (const strategy of copysetStrategies)
    test(`a restarted node keeps its replicas (${strategy})`, () => {
      const fixture = new MetadataFixture(
        { ...replicated, "pyralog.copyset.strategy": strategy },
        5,
      );
      fixture.create("t", 30);
      const copysets = () =>
        slotsOf(fixture).map((slot) => [...replicasOf(fixture, slot)].sort().join());
      const before = strategy === "per_record_coordinator" ? [] : copysets();
      for (const node of [1, 2, 3, 4, 5]) {
        fence(fixture, node);
        fixture.start(node);
      }
      fixture.run({
        kind: "transfer",
        partitions: findLeaderTransfers(fixture.image, 100, () => true),
      });
      if (before.length > 0) expect(copysets()).toEqual(before);
      for (const slot of slotsOf(fixture))
        expect(replicasOf(fixture, slot).length).toBeGreaterThan(2);
      // A copyset of three cannot wait for two fenced members.
      fence(fixture, 1);
      fence(fixture, 2);
      expect(assignmentErrors(fixture)).toEqual([]);
    });

  test("an unreplicated partition stays on its fenced node", () => {
    const fixture = new MetadataFixture({}, 3);
    fixture.create("t", 6);
    const before = [...leaderCounts(fixture)];
    fence(fixture, 2);
    expect([...leaderCounts(fixture)]).toEqual(before);
  });

  test("commands for an old incarnation and duplicate commands change nothing", () => {
    const fixture = new MetadataFixture(replicated, 3);
    fixture.create("t", 6);
    const old = incarnation(fixture, 2);
    fixture.start(2);
    const { length } = fixture.log;
    fixture.run({ kind: "fence", node: nodeId(2), incarnation: old });
    fixture.run({ kind: "repaired", node: nodeId(2), incarnation: old });
    unfence(fixture, 2);
    expect(fixture.log.length).toBe(length);
    fence(fixture, 2);
    expect(fixture.image.nodeOf(nodeId(2))?.state).toBe("fenced");
    const fenced = fixture.log.length;
    fence(fixture, 2);
    expect(fixture.log.length).toBe(fenced);
  });

  test("finds the partitions whose preferred leader has returned", () => {
    const fixture = new MetadataFixture(replicated, 3);
    fixture.create("t", 9);
    expect(findLeaderTransfers(fixture.image, 100, () => true)).toEqual([]);
    fence(fixture, 2);
    expect(findLeaderTransfers(fixture.image, 100, () => true)).toEqual([]);
    unfence(fixture, 2);
    const back = findLeaderTransfers(fixture.image, 100, () => true);
    expect([back.length, findLeaderTransfers(fixture.image, 2, () => true).length]).toEqual([3, 2]);
    expect(findLeaderTransfers(fixture.image, 100, () => false)).toEqual([]);
    fixture.run({ kind: "transfer", partitions: back });
    expect([...leaderCounts(fixture).values()]).toEqual([3, 3, 3]);
    expect(findLeaderTransfers(fixture.image, 100, () => true)).toEqual([]);
  });

  test("an offline partition gets a leader when one replica returns", () => {
    for (const how of ["start", "unfence"]) {
      const fixture = new MetadataFixture(replicated, 3);
      fixture.create("t", 40);
      for (const node of [1, 2, 3]) fence(fixture, node);
      expect([...leaderCounts(fixture)]).toEqual([[3, 40]]);
      if (how === "start") fixture.start(2);
      else unfence(fixture, 2);
      expect([...leaderCounts(fixture)]).toEqual([[2, 40]]);
    }
  });

  test("a new node replaces an unregistered one in the copysets", () => {
    const fixture = new MetadataFixture(replicated, 3);
    fixture.create("t", 9);
    fence(fixture, 1);
    fixture.run({ kind: "unregister", node: nodeId(1), force: true });
    expect(fixture.image.nodeOf(nodeId(1))).toBeUndefined();
    fixture.start(7);
    for (const slot of slotsOf(fixture))
      expect([...replicasOf(fixture, slot)].sort()).toEqual([2, 3, 7]);
  });

  test("internal topics gain replicas when nodes join a single-node cluster", () => {
    const fixture = new MetadataFixture(
      { ...replicated, "offsets.topic.replication.factor": "3" },
      1,
    );
    const name = "__consumer_offsets";
    const one = { name, partitions: 6, replicationFactor: 1, assignments: [], configs: [] };
    fixture.run({
      kind: "create-topics",
      topics: [{ ...one, internal: true }],
      validateOnly: false,
    });
    fixture.start(2);
    expect(fixture.image.topicByName(name)?.replicationFactor).toBe(1);
    fixture.start(3);
    fixture.start(4);
    const preferred = new Set<number>();
    for (const slot of slotsOf(fixture, name)) {
      const { table, writeQuorum } = fixture.image.placementOf(slot);
      const copyset = nodesetOf(table);
      expect([copyset.includes(nodeId(1)), copyset.length, writeQuorum]).toEqual([true, 3, 2]);
      expect([fixture.image.leaderOf(slot), fixture.image.isReassigning(slot)]).toEqual([
        nodeId(1),
        true,
      ]);
      preferred.add(copyset[0] ?? 0);
    }
    expect(preferred.size).toBe(3);
  });

  test("prefers a spare in a rack that the copyset does not cover", () => {
    const fixture = new MetadataFixture(replicated);
    for (const [node, rack] of ["a", "b", "c", "a", "b", "b"].entries())
      fixture.start(node + 1, { rack });
    fixture.run({
      kind: "create-topics",
      topics: [
        {
          name: "t",
          partitions: -1,
          replicationFactor: -1,
          configs: [],
          internal: false,
          assignments: [{ partition: 0, nodes: [2, 3, 4] }],
        },
      ],
      validateOnly: false,
    });
    fence(fixture, 4);
    expect(replicasOf(fixture, fixture.slot("t"))).toEqual([2, 3, 4]);
    fixture.run({ kind: "declare-lost", node: nodeId(4), incarnation: incarnation(fixture, 4) });
    expect(replicasOf(fixture, fixture.slot("t"))).toEqual([2, 3, 1]);
  });

  for (const strategy of copysetStrategies)
    test(`assignments stay valid for any sequence of node events (${strategy})`, async () => {
      const event = fc.record({
        kind: fc.constantFrom("fence", "unfence", "start", "drain", "undrain", "unregister"),
        node: fc.integer({ min: 1, max: 7 }),
      });
      await fc.assert(
        fc.property(fc.array(event, { maxLength: 30 }), (events) => {
          const fixture = new MetadataFixture(
            { ...replicated, "pyralog.copyset.strategy": strategy },
            6,
          );
          fixture.create("t", 12);
          for (const { kind, node } of events) {
            if (kind === "fence") fence(fixture, node);
            else if (kind === "unfence") unfence(fixture, node);
            else if (kind === "start") fixture.start(node);
            else if (kind === "unregister")
              fixture.run({ kind, node: nodeId(node), force: node % 2 === 0 });
            else fixture.run({ kind, node: nodeId(node), isMachine: false });
            expect(assignmentErrors(fixture)).toEqual([]);
          }
          const again = buildImage(fixture.settings, fixture.log);
          for (const slot of slotsOf(fixture))
            expect(again.epochsOf(slot)).toEqual(fixture.image.epochsOf(slot));
        }),
      );
    });

  test("draining nodes lead if no active node can", () => {
    const fixture = new MetadataFixture(replicated, 3);
    const topic = fixture.create("t", 6)?.id ?? noTopicId;
    for (const node of [2, 3]) fixture.run({ kind: "drain", node: nodeId(node), isMachine: false });
    expect([...leaderCounts(fixture).keys()]).toEqual([1]);
    const epoch = fixture.image.epochOf(fixture.slot("t"));
    fixture.run({ kind: "resigns", resigns: [{ topic, partition: partitionIndex(0), epoch }] });
    expect(fixture.image.leaderOf(fixture.slot("t"))).not.toBe(nodeId(1));
    fence(fixture, 1);
    expect([...leaderCounts(fixture).keys()].sort()).toEqual([2, 3]);
  });

  test("the last node that is not drained cannot be drained", () => {
    const fixture = new MetadataFixture(replicated, 3);
    const drain = (node: number) =>
      fixture.run({ kind: "drain", node: nodeId(node), isMachine: false }).result.code;
    expect([2, 3, 1, 3].map(drain)).toEqual([0, 0, ErrorCode.INVALID_REQUEST, 0]);
    expect(fixture.image.nodeOf(nodeId(1))?.state).toBe("active");
  });

  test("the only node cannot be drained", () => {
    const fixture = new MetadataFixture(replicated, 1);
    const rejected = { result: { code: ErrorCode.INVALID_REQUEST } };
    expect(fixture.run({ kind: "drain", node: nodeId(1), isMachine: false })).toMatchObject(
      rejected,
    );
    expect(fixture.image.nodeOf(nodeId(1))?.state).toBe("active");
  });

  test("a draining node gets no leaders or replicas, and can be undrained", () => {
    const fixture = new MetadataFixture(replicated, 5);
    fixture.create("t", 50);
    expect(fixture.run({ kind: "drain", node: nodeId(3), isMachine: false })).toMatchObject({
      result: { code: 0 },
    });
    for (const slot of slotsOf(fixture)) expect(replicasOf(fixture, slot)).not.toContain(3);
    expect(leaderCounts(fixture).has(3)).toBe(false);
    fixture.create("u", 50);
    for (const slot of slotsOf(fixture, "u")) expect(replicasOf(fixture, slot)).not.toContain(3);
    fixture.run({ kind: "undrain", node: nodeId(3), isMachine: false });
    expect(fixture.image.nodeOf(nodeId(3))?.state).toBe("active");
    const unknown = { result: { code: ErrorCode.BROKER_ID_NOT_REGISTERED } };
    expect(fixture.run({ kind: "drain", node: nodeId(9), isMachine: false })).toMatchObject(
      unknown,
    );
    const unregister = { kind: "unregister", force: false } as const;
    expect(fixture.run({ ...unregister, node: nodeId(9) })).toMatchObject(unknown);
    const running = { result: { code: ErrorCode.INVALID_REQUEST } };
    expect(fixture.run({ ...unregister, node: nodeId(3) })).toMatchObject(running);
  });
});

describe("metadata: limbo", () => {
  test("a failed sync counts once, even if the next boots never registered", () => {
    const fixture = new MetadataFixture(replicated, 3);
    fixture.start(2, { failedBoot: 2, bootCount: 9 });
    expect(fixture.image.nodeOf(nodeId(2))).toMatchObject({
      isLimbo: true,
      isSyncedDataIntact: false,
    });
    fixture.run({ kind: "repaired", node: nodeId(2), incarnation: incarnation(fixture, 2) });
    fixture.start(2, { failedBoot: 2, bootCount: 10 });
    expect(fixture.image.nodeOf(nodeId(2))?.isLimbo).toBe(false);
  });

  test("a node that lost data stays in limbo across restarts until it is repaired", () => {
    const fixture = new MetadataFixture(replicated, 3);
    fixture.start(2, { failedBoot: 2 });
    expect(fixture.image.nodeOf(nodeId(2))?.isLimbo).toBe(true);
    fixture.start(2);
    expect(fixture.image.nodeOf(nodeId(2))?.isLimbo).toBe(true);
    fixture.run({ kind: "repaired", node: nodeId(2), incarnation: incarnation(fixture, 2) });
    expect(fixture.image.nodeOf(nodeId(2))?.isLimbo).toBe(false);
  });

  const disks: readonly (readonly [string, { diskId?: string; logPosition?: number }, boolean])[] =
    [
      ["the same disk", {}, false],
      ["a new disk with the same node ID", { diskId: "new" }, true],
      ["a rolled-back disk", { logPosition: 50 }, true],
    ];
  for (const [what, overrides, isLimbo] of disks)
    test(`the state of its disk decides whether a node is in limbo (${what})`, () => {
      const fixture = new MetadataFixture(replicated, 3);
      fixture.start(2, { logPosition: 100 });
      fixture.start(2, { isReplacement: true, logPosition: 100, ...overrides });
      expect(fixture.image.nodeOf(nodeId(2))?.isLimbo).toBe(isLimbo);
    });

  test("a reused node ID that had replicas starts in limbo, but a new ID does not", () => {
    const fixture = new MetadataFixture(replicated, 4);
    fixture.create("t", 20);
    fence(fixture, 2);
    fixture.run({ kind: "unregister", node: nodeId(2), force: true });
    for (const node of [2, 9]) fixture.start(node);
    const limbo = [2, 9].map((node) => fixture.image.nodeOf(nodeId(node))?.isLimbo);
    expect(limbo).toEqual([true, false]);
  });

  test("a node in limbo leads only as a last resort", () => {
    const fixture = new MetadataFixture(replicated, 3);
    fixture.create("t", 30);
    fixture.start(1, { failedBoot: 1 });
    fence(fixture, 2);
    for (const slot of slotsOf(fixture)) expect(fixture.image.leaderOf(slot)).not.toBe(nodeId(2));
    fence(fixture, 3);
    expect([...leaderCounts(fixture)]).toEqual([[1, 30]]);
  });
});

test("nodes: recovered and internal topics expand although a node was fenced when the last one joined", () => {
  const fixture = new MetadataFixture({ "offsets.topic.replication.factor": "3" });
  fixture.create("t");
  for (const topic of fixture.image.topics()) topic.pendingReplicationFactor = 3;
  const offsets = {
    name: "__consumer_offsets",
    partitions: 1,
    replicationFactor: 1,
    assignments: [],
    configs: [],
    internal: true,
  };
  fixture.run({ kind: "create-topics", topics: [offsets], validateOnly: false });
  const factors = () => Array.from(fixture.image.topics(), (topic) => topic.replicationFactor);
  fixture.start(2);
  fence(fixture, 2);
  fixture.start(3);
  expect(factors()).toEqual([1, 1]);
  unfence(fixture, 2);
  expect(factors()).toEqual([3, 3]);
});
