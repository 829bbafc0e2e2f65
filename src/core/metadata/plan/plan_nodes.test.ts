import { describe, expect, test } from "bun:test";
import fc from "fast-check";
import {
  type CopysetStrategy,
  copysetStrategies,
  nodesetOf,
} from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  leaderEpoch,
  nodeId,
  noTopicId,
  offset,
  partitionIndex,
  type Slot,
} from "../../../base/ids.ts";
import { findLeaderTransfers } from "./plan_partitions.ts";
import { buildImage, snapshotOf, MetadataFixture } from "../fixture.ts";

const replicated = { "default.replication.factor": "3", "min.insync.replicas": "2" };

function incarnation(fixture: MetadataFixture, node: number): number {
  return fixture.image.nodeOf(nodeId(node))?.incarnation ?? 0;
}

function fence(fixture: MetadataFixture, node: number): void {
  fixture.run({ kind: "fence", node: nodeId(node), incarnation: incarnation(fixture, node) });
}

function unfence(fixture: MetadataFixture, node: number): void {
  fixture.run({ kind: "unfence", node: nodeId(node), incarnation: incarnation(fixture, node) });
}

function slotsOf(fixture: MetadataFixture, name = "t"): Slot[] {
  return [...(fixture.image.topicByName(name)?.slots ?? [])] as Slot[]; // proof: the image stores only valid slots
}

function replicasOf(fixture: MetadataFixture, slot: Slot): readonly number[] {
  return nodesetOf(fixture.image.epochsOf(slot).placement.table);
}

function leaderCounts(fixture: MetadataFixture): Map<number, number> {
  const counts = new Map<number, number>();
  for (const slot of slotsOf(fixture)) {
    const leader = fixture.image.leaderOf(slot);
    counts.set(leader, (counts.get(leader) ?? 0) + 1);
  }
  return counts;
}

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
          ...{ name: "t", partitions: -1, replicationFactor: -1, configs: [], internal: false },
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
    test(`assignments stay valid for any sequence of node events (${strategy})`, () => {
      const event = fc.record({
        kind: fc.constantFrom("fence", "unfence", "start", "drain", "undrain", "unregister"),
        node: fc.integer({ min: 1, max: 7 }),
      });
      fc.assert(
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
      fixture.start(2, { logPosition: 100, ...overrides });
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

describe("metadata: leader and placement changes", () => {
  function one(strategy: CopysetStrategy = "per_partition", nodes = 4) {
    const fixture = new MetadataFixture(
      { ...replicated, "pyralog.copyset.strategy": strategy },
      nodes,
    );
    const topic = fixture.create("t")?.id ?? noTopicId;
    const slot = fixture.slot("t");
    return {
      fixture,
      slot,
      image: fixture.image,
      partitionName: { topic, partition: partitionIndex(0) },
    };
  }

  for (const strategy of copysetStrategies)
    test(`resignations rotate through all eligible leaders (${strategy})`, () => {
      const { fixture, slot, image, partitionName } = one(strategy);
      const members = strategy === "per_partition" ? 3 : 4;
      const seen = new Set([image.leaderOf(slot)]);
      for (let i = 1; i < members; i += 1) {
        const epoch = image.epochOf(slot);
        fixture.run({ kind: "resigns", resigns: [{ ...partitionName, epoch }] });
        const after = image.leaderOf(slot);
        fixture.run({ kind: "resigns", resigns: [{ ...partitionName, epoch }] });
        expect([image.leaderOf(slot), image.epochOf(slot)]).toEqual([after, epoch + 1] as never);
        seen.add(after);
      }
      expect(seen.size).toBe(members);
    });

  test("a sole leader cannot resign, but a sole recovery gets a new epoch", () => {
    const fixture = new MetadataFixture({}, 2);
    const topic = fixture.create("t")?.id ?? noTopicId;
    const slot = fixture.slot("t");
    const resign = (): void => {
      const epoch = fixture.image.epochOf(slot);
      const resigns = [{ topic, partition: partitionIndex(0), epoch }];
      fixture.run({ kind: "resigns", resigns });
    };
    resign();
    expect(fixture.image.epochOf(slot)).toBe(leaderEpoch(1));
    fixture.start(fixture.image.leaderOf(slot));
    resign();
    expect(fixture.image.epochOf(slot)).toBe(leaderEpoch(3));
  });

  test("transfers leadership to the preferred leader or a specified one", () => {
    const { fixture, slot, image, partitionName } = one();
    const [first, second] = replicasOf(fixture, slot);
    const to = (leader: number | null) =>
      fixture.run({
        kind: "transfer",
        partitions: [{ ...partitionName, leader: leader === null ? null : nodeId(leader) }],
      });
    const code = (of: number) => ({ partitions: [{ code: of }] });
    expect(to(null)).toMatchObject(code(ErrorCode.ELECTION_NOT_NEEDED));
    expect(to(second ?? 0)).toMatchObject(code(0));
    expect(image.leaderOf(slot)).toBe(nodeId(second ?? 0));
    expect(image.epochStateOf(slot)).toBe("recovering");
    const outside = [1, 2, 3, 4].find((node) => !replicasOf(fixture, slot).includes(node)) ?? 0;
    expect(to(outside)).toMatchObject(code(ErrorCode.INVALID_REQUEST));
    expect(to(null)).toMatchObject(code(0));
    expect(image.leaderOf(slot)).toBe(nodeId(first ?? 0));
  });

  test("a reassignment to offline nodes must not stop the writes", () => {
    const { fixture, slot, image, partitionName } = one("per_partition", 6);
    const leader = image.leaderOf(slot);
    const others = [1, 2, 3, 4, 5, 6].filter((node) => !replicasOf(fixture, slot).includes(node));
    const [first = 0, second = 0, online = 0] = others;
    for (const node of [first, second]) fence(fixture, node);
    const place = (nodes: readonly number[]) =>
      fixture.run({ kind: "reassign", partitions: [{ ...partitionName, nodes }] });
    expect(place([leader, first, second])).toMatchObject({
      partitions: [{ code: ErrorCode.INVALID_REPLICA_ASSIGNMENT }],
    });
    expect(image.isReassigning(slot)).toBe(false);
    expect(place([leader, first, online])).toMatchObject({ partitions: [{ code: 0 }] });
  });

  test("canceling a reassignment must not stop the writes", () => {
    const { fixture, slot, image, partitionName } = one("per_partition", 6);
    const [leader = 0, first = 0, second = 0] = replicasOf(fixture, slot);
    const others = [1, 2, 3, 4, 5, 6].filter((node) => ![leader, first, second].includes(node));
    const place = (nodes: readonly number[] | null) =>
      fixture.run({ kind: "reassign", partitions: [{ ...partitionName, nodes }] });
    place([leader, ...others]);
    for (const node of [first, second]) fence(fixture, node);
    expect(place(null)).toMatchObject({
      partitions: [{ code: ErrorCode.INVALID_REPLICA_ASSIGNMENT }],
    });
    expect(nodesetOf(image.placementOf(slot).table)).toEqual([leader, ...others] as never);
    unfence(fixture, first);
    expect(place(null)).toMatchObject({ partitions: [{ code: 0 }] });
  });

  /** Returns steps that change partition 0, whose leader stays among the replicas. */
  function moving() {
    const { fixture, slot, image, partitionName } = one("per_partition", 6);
    const before = replicasOf(fixture, slot);
    const spare = [1, 2, 3, 4].find((node) => !before.includes(node)) ?? 0;
    const operations = [{ name: "min.insync.replicas", operation: "set", value: "3" }] as const;
    const change = { resource: "topic", name: "t", replace: false, operations } as const;
    return {
      fixture,
      slot,
      before,
      after: [...before.slice(0, 2), spare],
      place: (nodes: readonly number[] | null) =>
        fixture.run({ kind: "reassign", partitions: [{ ...partitionName, nodes }] }),
      raiseQuorum: () =>
        fixture.run({ kind: "alter-configs", changes: [change], validateOnly: false }),
      bump: (): void => {
        const epoch = image.epochOf(slot);
        const of = { epoch, incarnation: incarnation(fixture, image.leaderOf(slot)) };
        const bump = { ...partitionName, ...of, isTransactional: false, end: offset(10 * epoch) };
        fixture.run({ kind: "soft-bumps", bumps: [bump] });
      },
    };
  }

  test.each([0, 1, 2])(
    "canceling a reassignment reverts it, and keeps a new write quorum (%d new epochs)",
    (count) => {
      const { fixture, slot, before, after, place, raiseQuorum, bump } = moving();
      place(after);
      if (count > 0) bump();
      raiseQuorum();
      if (count > 1) bump();
      expect(place(null)).toMatchObject({ partitions: [{ code: 0 }] });
      const { table, writeQuorum } = fixture.image.placementOf(slot);
      expect([nodesetOf(table), writeQuorum]).toEqual([before, 3] as never);
    },
  );

  test("a snapshot keeps a reassignment that a failover has left with nothing to move", () => {
    const { fixture, slot, before, after, place } = moving();
    const { image } = fixture;
    const first = image.leaderOf(slot);
    place(after);
    fence(fixture, first);
    unfence(fixture, first);
    place(before);
    // The epoch that is recovering on the new replicas is replaced before it has opened.
    fence(fixture, image.leaderOf(slot));
    expect([replicasOf(fixture, slot), image.isReassigning(slot)]).toEqual([before, true]);
    const snapshot = snapshotOf(image);
    expect(snapshotOf(buildImage(fixture.settings, snapshot))).toEqual(snapshot);
  });

  test("canceling does not return to the replicas of an old epoch without a reassignment", () => {
    const { fixture, slot, before, place, raiseQuorum, bump } = moving();
    const failed = before.slice(1);
    for (const node of failed) fence(fixture, node);
    bump();
    for (const node of failed) unfence(fixture, node);
    const current = replicasOf(fixture, slot);
    expect([current, fixture.image.isReassigning(slot)]).toEqual([
      expect.not.arrayContaining(before),
      false,
    ]);
    raiseQuorum();
    place(null);
    expect(replicasOf(fixture, slot)).toEqual(current);
  });

  test("a reassignment applies from the next epoch and can be canceled until then", () => {
    const { fixture, slot, image, partitionName } = one("per_partition", 6);
    const leader = image.leaderOf(slot);
    const others = [1, 2, 3, 4, 5, 6].filter((node) => !replicasOf(fixture, slot).includes(node));
    const before = replicasOf(fixture, slot);
    const place = (nodes: readonly number[] | null) =>
      fixture.run({ kind: "reassign", partitions: [{ ...partitionName, nodes }] });
    const code = (of: number) => ({ partitions: [{ code: of }] });
    expect(place(null)).toMatchObject(code(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS));
    expect(place([9])).toMatchObject(code(ErrorCode.INVALID_REPLICA_ASSIGNMENT));
    expect(place([leader, ...others])).toMatchObject(code(0));
    expect([image.isReassigning(slot), image.epochOf(slot)]).toEqual([true, 1] as never);
    expect(place(null)).toMatchObject(code(0));
    expect([image.isReassigning(slot), replicasOf(fixture, slot)]).toEqual([false, before]);
    place([leader, ...others]);
    const bump = {
      isTransactional: false,
      ...partitionName,
      epoch: leaderEpoch(1),
      incarnation: incarnation(fixture, leader),
    };
    fixture.run({ kind: "soft-bumps", bumps: [{ ...bump, end: 0 as never }] });
    expect([image.isReassigning(slot), replicasOf(fixture, slot)]).toEqual([
      false,
      [leader, ...others],
    ]);
    // A leader that is not among the new replicas is replaced.
    place(others);
    expect(others).toContain(image.leaderOf(slot));
    expect(image.epochStateOf(slot)).toBe("recovering");
  });

  test("changing the strategy or write quorum changes the placement", () => {
    const { fixture, slot, image } = one("per_partition", 5);
    const set = (name: string, value: string): void => {
      const operations = [{ name, operation: "set", value }] as const;
      const change = { resource: "topic", name: "t", replace: false, operations } as const;
      fixture.run({ kind: "alter-configs", changes: [change], validateOnly: false });
    };
    const placement = () => image.epochsOf(slot).placement;
    set("pyralog.copyset.strategy", "per_record_coordinator");
    expect(placement().table.strategy).toBe("per_record_coordinator");
    expect(nodesetOf(placement().table)).not.toContain(image.leaderOf(slot));
    const operations = [{ name: "min.insync.replicas", operation: "set", value: "1" }] as const;
    const nodes = { resource: "broker", name: "", replace: false, operations } as const;
    fixture.run({ kind: "alter-configs", changes: [nodes], validateOnly: false });
    expect(placement().writeQuorum).toBe(2);
    set("pyralog.write.quorum.floor", "none");
    expect([placement().writeQuorum, image.isReassigning(slot)]).toEqual([1, true]);
    set("min.insync.replicas", "3");
    expect([placement().writeQuorum, image.isReassigning(slot)]).toEqual([3, true]);
    set("cleanup.policy", "compact");
    expect(placement().table.strategy).toBe("per_record_coordinator");
    set("pyralog.copyset.strategy", "per_partition");
    expect(placement().table.strategy).toBe("per_partition");
    expect(replicasOf(fixture, slot)).toContain(image.leaderOf(slot));
  });

  test("a replication factor changed by reassignment applies to later operations", () => {
    const { fixture, slot, image } = one("per_partition", 5);
    const topic = image.topicByName("t");
    const place = (nodes: readonly number[]): void => {
      const of = { topic: topic?.id ?? noTopicId, partition: partitionIndex(0) };
      fixture.run({ kind: "reassign", partitions: [{ ...of, nodes }] });
    };
    const placement = () => image.placementOf(slot);
    place([1]);
    expect([topic?.replicationFactor, placement().writeQuorum]).toEqual([1, 1]);
    place([1, 2, 3]);
    expect([topic?.replicationFactor, placement().writeQuorum]).toEqual([3, 2]);
    const operations = [
      { name: "pyralog.copyset.strategy", operation: "set", value: "per_record_hybrid" },
    ] as const;
    const change = { resource: "topic", name: "t", replace: false, operations } as const;
    fixture.run({ kind: "alter-configs", changes: [change], validateOnly: false });
    expect([placement().table.width, placement().writeQuorum]).toEqual([3, 2]);
    fixture.run({
      kind: "create-partitions",
      topics: [{ name: "t", count: 2, assignments: null }],
      validateOnly: false,
    });
    expect(image.placementOf(fixture.slot("t", 1)).table.width).toBe(3);
    expect(
      buildImage(fixture.settings, snapshotOf(image)).topicByName("t")?.replicationFactor,
    ).toBe(3);
  });

  test("the default min.insync.replicas is capped at the replication factor", () => {
    const fixture = new MetadataFixture(replicated, 3);
    const create = (name: string, configs: readonly { name: string; value: string }[]) => {
      const counts = { partitions: 1, replicationFactor: 1, assignments: [], internal: false };
      const topics = [{ name, configs, ...counts }];
      fixture.run({ kind: "create-topics", topics, validateOnly: false });
      return fixture.image.topicByName(name)?.minInsyncReplicas(1);
    };
    expect(create("one", [])).toBe(1);
    expect(create("sure", [{ name: "min.insync.replicas", value: "2" }])).toBe(2);
  });

  test("a retried registration is applied once", () => {
    const fixture = new MetadataFixture();
    fixture.start(1, { bootId: 7 });
    const { index } = fixture.image;
    fixture.start(1, { bootId: 7 });
    expect(fixture.image.index).toBe(index);
    fixture.start(1, { bootId: 8 });
    expect(fixture.image.index).toBeGreaterThan(index);
  });
});

describe("metadata: reassignment of sealed epochs", () => {
  /** Acts as the data nodes: opens epochs on the desired placement and reports catching up. */
  function catchUp(
    fixture: MetadataFixture,
    shouldReport: (node: number) => boolean = () => true,
  ): void {
    const { image } = fixture;
    for (const slot of slotsOf(fixture)) {
      const topic = image.slotTopic(slot)?.id ?? noTopicId;
      const partitionName = { topic, partition: image.slotPartition(slot) };
      const end = () => offset(image.targetStartOf(slot) + 5);
      const [epoch, target] = [image.epochOf(slot), image.targetOf(slot)];
      const seal = { ...partitionName, target, epoch, end: end(), lossPossible: false };
      fixture.run({
        kind: "commit-seals",
        seals: [{ ...seal, spares: [], sparesFrom: 0, writeQuorum: 0 }],
      });
      const bootId = incarnation(fixture, image.leaderOf(slot));
      const bump = {
        isTransactional: false,
        ...partitionName,
        epoch,
        incarnation: bootId,
        end: end(),
      };
      const { placement, epochs } = image.epochsOf(slot);
      if (epochs.at(-1)?.placement !== placement)
        fixture.run({ kind: "soft-bumps", bumps: [bump] });
      for (const node of nodesetOf(placement.table)) {
        const since = image.reassignmentOf(slot)?.since;
        if (since === undefined || !shouldReport(node)) continue;
        const of = { node, incarnation: incarnation(fixture, node) };
        fixture.run({ kind: "caught-up", ...of, partitions: [{ ...partitionName, since }] });
      }
    }
  }

  for (const strategy of copysetStrategies)
    for (const factor of ["1", "3"])
      test(`a node cannot be removed until its data is reassigned (${strategy}, RF ${factor})`, () => {
        const settings = { "pyralog.copyset.strategy": strategy, "min.insync.replicas": "1" };
        const fixture = new MetadataFixture(
          { ...settings, "default.replication.factor": factor },
          5,
        );
        fixture.create("t", 40);
        catchUp(fixture);
        const node = nodeId(3);
        const { length } = fixture.log;
        fixture.run({ kind: "drain", node, isMachine: false });
        // Independent of the number of partitions.
        expect(fixture.log.length - length).toBeLessThan(4);
        const unregister = () => fixture.run({ kind: "unregister", node, force: false });
        expect(unregister()).toMatchObject({ result: { code: ErrorCode.INVALID_REQUEST } });
        catchUp(fixture, (each) => each !== 4);
        const isWaiting = fixture.image.slotsOn(node).length > 0;
        expect(isWaiting).toBe(true);
        fence(fixture, 3);
        expect(unregister()).toMatchObject({ result: { code: ErrorCode.INVALID_REQUEST } });
        catchUp(fixture);
        expect(fixture.image.slotsOn(node)).toEqual([]);
        expect(unregister()).toMatchObject({ result: { code: 0 } });
        const again = buildImage(fixture.settings, fixture.log);
        expect(snapshotOf(again)).toEqual(snapshotOf(fixture.image));
      });

  test("a replacement node gets its share of leaders once it has caught up", () => {
    const fixture = new MetadataFixture(replicated, 3);
    fixture.create("t", 30);
    catchUp(fixture);
    fixture.start(4);
    fixture.run({ kind: "drain", node: nodeId(1), isMachine: false });
    expect(findLeaderTransfers(fixture.image, 100, () => true)).toEqual([]);
    catchUp(fixture);
    const partitions = findLeaderTransfers(fixture.image, 100, () => true);
    fixture.run({ kind: "transfer", partitions });
    expect(leaderCounts(fixture)).toEqual(new Map([2, 3, 4].map((node) => [node, 10])));
  });

  test("leadership never moves to a node that lacks older epochs", () => {
    const fixture = new MetadataFixture(replicated, 5);
    fixture.create("t", 60);
    catchUp(fixture);
    for (const node of [1, 2]) fence(fixture, node);
    catchUp(fixture);
    for (const { topic, partition, leader } of findLeaderTransfers(
      fixture.image,
      100,
      () => true,
    )) {
      const slot = fixture.image.topicById(topic)?.slotOf(partition);
      if (slot === undefined) throw new Error("a partition without a slot");
      for (const { placement } of fixture.image.epochsOf(slot).epochs)
        expect(nodesetOf(placement.table)).toContain(leader);
    }
  });

  test("a returned node regains leadership while other nodes are still catching up", () => {
    const fixture = new MetadataFixture(replicated, 4);
    fixture.create("t", 60);
    catchUp(fixture);
    fixture.run({ kind: "drain", node: nodeId(4), isMachine: false });
    const live = (node: number) => node !== 3;
    fence(fixture, 3);
    fixture.run({ kind: "declare-lost", node: nodeId(3), incarnation: incarnation(fixture, 3) });
    catchUp(fixture, live);
    fence(fixture, 2);
    fixture.start(2);
    catchUp(fixture, live);
    fixture.run({
      kind: "transfer",
      partitions: findLeaderTransfers(fixture.image, 100, () => true),
    });
    expect(slotsOf(fixture).some((slot) => fixture.image.reassignmentOf(slot) !== null)).toBe(true);
    expect(leaderCounts(fixture).get(2)).toBeGreaterThan(15);
  });

  test("a drain survives restarts and can be undone while the node is offline", () => {
    const fixture = new MetadataFixture(replicated, 4);
    const state = () => fixture.image.nodeOf(nodeId(2))?.state;
    fixture.run({ kind: "drain", node: nodeId(2), isMachine: false });
    fixture.start(2);
    expect(state()).toBe("draining");
    fence(fixture, 2);
    expect(state()).toBe("retired");
    unfence(fixture, 2);
    expect(state()).toBe("draining");
    fence(fixture, 2);
    fixture.run({ kind: "undrain", node: nodeId(2), isMachine: false });
    expect(state()).toBe("fenced");
    fixture.run({ kind: "drain", node: nodeId(2), isMachine: false });
    expect(state()).toBe("retired");
  });

  test("a catch-up report is valid for one incarnation and one placement", () => {
    const fixture = new MetadataFixture(replicated, 6);
    fixture.create("t", 1);
    catchUp(fixture);
    const slot = fixture.slot("t");
    const [leader = 0, second = 0, third = 0] = replicasOf(fixture, slot);
    const spares = [1, 2, 3, 4, 5, 6].filter((node) => !replicasOf(fixture, slot).includes(node));
    const [one = 0, two = 0] = spares;
    const topic = fixture.image.slotTopic(slot)?.id ?? noTopicId;
    const place = (nodes: readonly number[]) => {
      const partitionName = { topic, partition: partitionIndex(0), nodes };
      fixture.run({ kind: "reassign", partitions: [partitionName] });
    };
    place([leader, second, one]);
    catchUp(fixture, (node) => node !== second);
    expect(fixture.image.reassignmentOf(slot)?.caughtUp).toEqual([leader, one] as never);
    fixture.start(one);
    expect(fixture.image.reassignmentOf(slot)?.caughtUp).toEqual([leader] as never);
    place([leader, second, two]);
    expect(fixture.image.reassignmentOf(slot)?.caughtUp).toEqual([]);
    const oldest = () =>
      fixture.image
        .epochsOf(slot)
        .epochs.slice(0, 1)
        .flatMap(({ placement }) => nodesetOf(placement.table));
    expect(oldest()).toEqual([leader, second, third] as never);
    catchUp(fixture);
    expect(fixture.image.reassignmentOf(slot)).toBeNull();
    expect(oldest()).toEqual([leader, second, two] as never);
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
