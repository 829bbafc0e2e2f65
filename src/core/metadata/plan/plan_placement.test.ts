import { describe, expect, test } from "bun:test";
import {
  type CopysetStrategy,
  copysetStrategies,
  nodesetOf,
} from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { leaderEpoch, nodeId, noTopicId, offset, partitionIndex } from "../../../base/ids.ts";
import { rebalance } from "./assignment.ts";
import { findLeaderTransfers } from "./plan_partitions.ts";
import { buildImage, snapshotOf, MetadataFixture } from "../fixture.ts";
import {
  fence,
  incarnation,
  leaderCounts,
  replicasOf,
  replicated,
  slotsOf,
  unfence,
} from "./fixture.ts";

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

  test("a dedicated coordinator does not replace a member of the copyset that it leads", () => {
    const { fixture, slot, image } = one("per_partition", 5);
    const members = replicasOf(fixture, slot);
    const [spare = 0, leader = 0] = [1, 2, 3, 4, 5].filter((node) => !members.includes(node));
    // No command leads to this state on purpose.
    const groups = image.assignmentGroups().map((group) => ({ ...group, leader: nodeId(leader) }));
    image.assignmentGroups = () => groups;
    const nodes = [...image.nodes()].map((node) => ({
      ...node,
      isCoordinatorOnly: node.node === leader,
      state: members.includes(node.node) ? ("draining" as const) : node.state,
    }));
    const placed = rebalance(image, nodes).moves[0]?.tables.flatMap((table) => [...table.members]);
    expect(placed).toContain(nodeId(spare));
    expect(placed).not.toContain(nodeId(leader));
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
      wall: 1,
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
      const epoch = image.epochOf(slot);
      const target = image.targetOf(slot);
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
      const { placement, ranges: epochs } = image.epochsOf(slot);
      if (epochs.at(-1)?.placement !== placement)
        fixture.run({ kind: "soft-bumps", bumps: [bump] });
      for (const { node } of image.nodes()) {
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
      for (const { placement } of fixture.image.epochsOf(slot).ranges)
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
    expect(
      findLeaderTransfers(fixture.image, 100, () => true).filter(({ leader }) => leader === 2),
    ).toEqual([]);
    fixture.run({ kind: "repaired", node: nodeId(2), incarnation: incarnation(fixture, 2) });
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
        .ranges.slice(0, 1)
        .flatMap(({ placement }) => nodesetOf(placement.table));
    expect(oldest()).toEqual([leader, second, third] as never);
    catchUp(fixture);
    expect(fixture.image.reassignmentOf(slot)).toBeNull();
    expect(oldest()).toEqual([leader, second, two] as never);
  });
});
