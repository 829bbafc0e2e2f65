import { describe, expect, test } from "bun:test";
import fc from "fast-check";
import { type CopysetStrategy, copysetStrategies, nodesetOf } from "../../../base/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  leaderEpoch,
  nodeId,
  noTopicId,
  offset,
  partitionIndex,
  type Slot,
} from "../../../base/ids.ts";
import { misled } from "./plan_partitions.ts";
import { built, saidBy, Trial } from "../fixture.ts";

const replicated = { "default.replication.factor": "3", "min.insync.replicas": "2" };

function incarnation(trial: Trial, node: number): number {
  return trial.image.nodeOf(nodeId(node))?.incarnation ?? 0;
}

function fence(trial: Trial, node: number): void {
  trial.run({ kind: "fence", node: nodeId(node), incarnation: incarnation(trial, node) });
}

function unfence(trial: Trial, node: number): void {
  trial.run({ kind: "unfence", node: nodeId(node), incarnation: incarnation(trial, node) });
}

function slotsOf(trial: Trial, name = "t"): Slot[] {
  return [...(trial.image.topicByName(name)?.slots ?? [])] as Slot[]; // proof: slots of the image
}

function rowOf(trial: Trial, slot: Slot): readonly number[] {
  return nodesetOf(trial.image.epochsOf(slot).placement.table);
}

function leads(trial: Trial): Map<number, number> {
  const counts = new Map<number, number>();
  for (const slot of slotsOf(trial)) {
    const leader = trial.image.leaderOf(slot);
    counts.set(leader, (counts.get(leader) ?? 0) + 1);
  }
  return counts;
}

/** What is wrong with the homes of all partitions, given who is active. */
function homeless(trial: Trial): string[] {
  const { image } = trial;
  const of = (state: string) => [...image.nodes()].filter((n) => n.state === state);
  const active = of("active").map(({ node }) => node);
  const awaited = of("fenced").map(({ node }) => node);
  const wrong: string[] = [];
  for (const slot of slotsOf(trial)) {
    const { placement } = image.epochsOf(slot);
    const { table } = placement;
    const nodes = nodesetOf(table);
    const live = nodes.filter((node) => active.includes(node));
    const at = `slot ${slot}, led by ${image.leaderOf(slot)}, on ${nodes.join()}`;
    if (!active.includes(image.leaderOf(slot)) && live.length > 0) wrong.push(`no leader: ${at}`);
    if (live.length === 0) continue;
    const spares = active.filter((node) => !nodes.includes(node));
    const isRow = table.strategy === "per_partition";
    // Who is fenced may keep his place where enough others have theirs.
    const reached = isRow ? live.length : table.width - awaited.length;
    const mayWait = reached >= Math.max(placement.writeQuorum, (table.width + 1) / 2);
    const staying = nodes.filter((n) => active.includes(n) || (mayWait && awaited.includes(n)));
    const isShort = staying.length < nodes.length && active.length >= table.width;
    if (isShort && isRow && spares.length > 0) wrong.push(`a spare is not used: ${at}`);
    if (isShort && !isRow) wrong.push(`away nodes are used: ${at}`);
    for (let row = 0; row < table.members.length; row += table.width)
      if (new Set(table.members.subarray(row, row + table.width)).size < table.width)
        wrong.push(`a row is short: ${at}`);
  }
  return wrong;
}

describe("cluster: nodes come and go", () => {
  test("a data directory keeps the number under which it was given its partitions", () => {
    const trial = new Trial(replicated, 2);
    const before = trial.log.length;
    trial.start(7, { diskId: "disk-2" });
    expect(trial.image.nodeOf(nodeId(7))).toBeUndefined();
    expect(trial.log.length).toBe(before);
    trial.start(2);
    trial.start(7);
    expect(trial.image.nodeOf(nodeId(7))?.state).toBe("active");
  });

  test("a node that dies costs as much for 9,000 partitions as for 90", () => {
    const bytes = [90, 9000].map((count) => {
      const trial = new Trial(replicated, 4);
      trial.create("t", count);
      const { length } = trial.log;
      fence(trial, 1);
      expect(homeless(trial)).toEqual([]);
      const led = leads(trial);
      expect([...led.keys()].sort()).toEqual([2, 3, 4]);
      for (const of of led.values()) expect(Math.abs(of - count / 3)).toBeLessThan(count / 50 + 2);
      const records = trial.log.slice(length);
      expect(records.length).toBe(2);
      return JSON.stringify(records).length;
    });
    expect(bytes[1]).toBeLessThan((bytes[0] ?? 0) * 1.5);
    expect(bytes[1]).toBeLessThan(8000);
  });

  test("without a spare the rows stay, and the others lead", () => {
    const trial = new Trial(replicated, 3);
    trial.create("t", 30);
    const before = slotsOf(trial).map((slot) => rowOf(trial, slot).join());
    const epochs = slotsOf(trial).map((slot) => trial.image.epochOf(slot));
    const led = slotsOf(trial).map((slot) => trial.image.leaderOf(slot));
    fence(trial, 2);
    expect(slotsOf(trial).map((slot) => rowOf(trial, slot).join())).toEqual(before);
    expect([...leads(trial)].sort()).toEqual([
      [1, 15],
      [3, 15],
    ]);
    for (const [i, slot] of slotsOf(trial).entries()) {
      const wasLed = led[i] === 2;
      expect(trial.image.epochOf(slot)).toBe(leaderEpoch((epochs[i] ?? 0) + (wasLed ? 1 : 0)));
      expect(trial.image.epochStateOf(slot)).toBe(wasLed ? "recovering" : "open");
    }
  });

  for (const strategy of copysetStrategies)
    test(`a node that is restarted has its places again (${strategy})`, () => {
      const trial = new Trial({ ...replicated, "pyralog.copyset.strategy": strategy }, 5);
      trial.create("t", 30);
      const rows = () => slotsOf(trial).map((slot) => [...rowOf(trial, slot)].sort().join());
      const before = strategy === "per_record_coordinator" ? [] : rows();
      for (const node of [1, 2, 3, 4, 5]) {
        fence(trial, node);
        trial.start(node);
      }
      trial.run({ kind: "transfer", partitions: misled(trial.image, 100, () => true) });
      if (before.length > 0) expect(rows()).toEqual(before);
      for (const slot of slotsOf(trial)) expect(rowOf(trial, slot).length).toBeGreaterThan(2);
      // A second node away is more than a row of three can wait for.
      fence(trial, 1);
      fence(trial, 2);
      expect(homeless(trial)).toEqual([]);
    });

  test("partitions with one copy stay with the node that has it", () => {
    const trial = new Trial({}, 3);
    trial.create("t", 6);
    const before = [...leads(trial)];
    fence(trial, 2);
    expect([...leads(trial)]).toEqual(before);
  });

  test("what is said of a former life of a node, or said twice, changes nothing", () => {
    const trial = new Trial(replicated, 3);
    trial.create("t", 6);
    const old = incarnation(trial, 2);
    trial.start(2);
    const { length } = trial.log;
    trial.run({ kind: "fence", node: nodeId(2), incarnation: old });
    trial.run({ kind: "repaired", node: nodeId(2), incarnation: old });
    unfence(trial, 2);
    expect(trial.log.length).toBe(length);
    fence(trial, 2);
    expect(trial.image.nodeOf(nodeId(2))?.state).toBe("fenced");
    const fenced = trial.log.length;
    fence(trial, 2);
    expect(trial.log.length).toBe(fenced);
  });

  test("partitions are told apart whose preferred leader is back", () => {
    const trial = new Trial(replicated, 3);
    trial.create("t", 9);
    expect(misled(trial.image, 100, () => true)).toEqual([]);
    fence(trial, 2);
    expect(misled(trial.image, 100, () => true)).toEqual([]);
    unfence(trial, 2);
    const back = misled(trial.image, 100, () => true);
    expect([back.length, misled(trial.image, 2, () => true).length]).toEqual([3, 2]);
    expect(misled(trial.image, 100, () => false)).toEqual([]);
    trial.run({ kind: "transfer", partitions: back });
    expect([...leads(trial).values()]).toEqual([3, 3, 3]);
    expect(misled(trial.image, 100, () => true)).toEqual([]);
  });

  for (const strategy of ["per_record_hybrid", "per_record_coordinator"])
    test(`leaderships are spread again where copies are striped (${strategy})`, () => {
      const trial = new Trial({ ...replicated, "pyralog.copyset.strategy": strategy }, 4);
      trial.create("t", 8);
      for (let i = 0; i < 6; i += 1) trial.create(`one-${i}`, 1);
      for (const away of [2, 3, 4]) fence(trial, away);
      for (const back of [2, 3, 4]) unfence(trial, back);
      expect([...leads(trial)]).toEqual([[1, 8]]);
      const partitions = misled(trial.image, 100, () => true);
      trial.run({ kind: "transfer", partitions });
      expect([...leads(trial).values()]).toEqual([2, 2, 2, 2]);
      const ofAll = new Map<number, number>();
      for (let i = 0; i < 6; i += 1)
        for (const slot of slotsOf(trial, `one-${i}`)) {
          const leader = trial.image.leaderOf(slot);
          ofAll.set(leader, (ofAll.get(leader) ?? 0) + 1);
        }
      expect([...ofAll.values()].sort()).toEqual([1, 1, 2, 2]);
      expect(misled(trial.image, 100, () => true)).toEqual([]);
    });

  test("partitions whose nodes were all away get a leader when one of them returns", () => {
    for (const how of ["start", "unfence"]) {
      const trial = new Trial(replicated, 3);
      trial.create("t", 40);
      for (const node of [1, 2, 3]) fence(trial, node);
      expect([...leads(trial)]).toEqual([[3, 40]]);
      if (how === "start") trial.start(2);
      else unfence(trial, 2);
      expect([...leads(trial)]).toEqual([[2, 40]]);
    }
  });

  test("a node that replaces one that is gone is taken into the rows", () => {
    const trial = new Trial(replicated, 3);
    trial.create("t", 9);
    fence(trial, 1);
    trial.run({ kind: "unregister", node: nodeId(1), force: true });
    expect(trial.image.nodeOf(nodeId(1))).toBeUndefined();
    trial.start(7);
    for (const slot of slotsOf(trial)) expect([...rowOf(trial, slot)].sort()).toEqual([2, 3, 7]);
  });

  test("internal topics of a node that was alone get their copies when others join", () => {
    const trial = new Trial({ ...replicated, "offsets.topic.replication.factor": "3" }, 1);
    const name = "__consumer_offsets";
    const one = { name, partitions: 6, replicationFactor: 1, assignments: [], configs: [] };
    trial.run({
      kind: "create-topics",
      topics: [{ ...one, internal: true }],
      validateOnly: false,
    });
    trial.start(2);
    expect(trial.image.topicByName(name)?.replicationFactor).toBe(1);
    trial.start(3);
    trial.start(4);
    const preferred = new Set<number>();
    for (const slot of slotsOf(trial, name)) {
      const { table, writeQuorum } = trial.image.placementOf(slot);
      const row = nodesetOf(table);
      expect([row.includes(nodeId(1)), row.length, writeQuorum]).toEqual([true, 3, 2]);
      expect([trial.image.leaderOf(slot), trial.image.isMoving(slot)]).toEqual([nodeId(1), true]);
      preferred.add(row[0] ?? 0);
    }
    expect(preferred.size).toBe(3);
  });

  test("the rack of a spare is another one where it can be", () => {
    const trial = new Trial(replicated);
    for (const [node, rack] of ["a", "b", "c", "a", "b", "b"].entries())
      trial.start(node + 1, { rack });
    trial.run({
      kind: "create-topics",
      topics: [
        {
          ...{ name: "t", partitions: -1, replicationFactor: -1, configs: [], internal: false },
          assignments: [{ partition: 0, nodes: [2, 3, 4] }],
        },
      ],
      validateOnly: false,
    });
    fence(trial, 4);
    expect(rowOf(trial, trial.slot("t"))).toEqual([2, 3, 4]);
    trial.run({ kind: "give-up", node: nodeId(4), incarnation: incarnation(trial, 4) });
    expect(rowOf(trial, trial.slot("t"))).toEqual([2, 3, 1]);
  });

  for (const strategy of copysetStrategies)
    test(`every partition has the best home there is (any history, ${strategy})`, () => {
      const event = fc.record({
        kind: fc.constantFrom("fence", "unfence", "start", "drain", "undrain", "unregister"),
        node: fc.integer({ min: 1, max: 7 }),
      });
      fc.assert(
        fc.property(fc.array(event, { maxLength: 30 }), (events) => {
          const trial = new Trial({ ...replicated, "pyralog.copyset.strategy": strategy }, 6);
          trial.create("t", 12);
          for (const { kind, node } of events) {
            if (kind === "fence") fence(trial, node);
            else if (kind === "unfence") unfence(trial, node);
            else if (kind === "start") trial.start(node);
            else if (kind === "unregister")
              trial.run({ kind, node: nodeId(node), force: node % 2 === 0 });
            else trial.run({ kind, node: nodeId(node) });
            expect(homeless(trial)).toEqual([]);
          }
          const again = built(trial.settings, trial.log);
          for (const slot of slotsOf(trial))
            expect(again.epochsOf(slot)).toEqual(trial.image.epochsOf(slot));
        }),
      );
    });

  test("drained nodes lead where all others are gone", () => {
    const trial = new Trial(replicated, 3);
    const topic = trial.create("t", 6)?.id ?? noTopicId;
    for (const node of [2, 3]) trial.run({ kind: "drain", node: nodeId(node) });
    expect([...leads(trial).keys()]).toEqual([1]);
    const epoch = trial.image.epochOf(trial.slot("t"));
    trial.run({ kind: "resigns", resigns: [{ topic, partition: partitionIndex(0), epoch }] });
    expect(trial.image.leaderOf(trial.slot("t"))).not.toBe(nodeId(1));
    fence(trial, 1);
    expect([...leads(trial).keys()].sort()).toEqual([2, 3]);
  });

  test("the only node cannot be drained", () => {
    const trial = new Trial(replicated, 1);
    const refused = { verdict: { code: ErrorCode.INVALID_REQUEST } };
    expect(trial.run({ kind: "drain", node: nodeId(1) })).toMatchObject(refused);
    expect(trial.image.nodeOf(nodeId(1))?.state).toBe("active");
  });

  test("a drained node has nothing to do, and gets to do something again", () => {
    const trial = new Trial(replicated, 5);
    trial.create("t", 50);
    expect(trial.run({ kind: "drain", node: nodeId(3) })).toMatchObject({ verdict: { code: 0 } });
    for (const slot of slotsOf(trial)) expect(rowOf(trial, slot)).not.toContain(3);
    expect(leads(trial).has(3)).toBe(false);
    trial.create("u", 50);
    for (const slot of slotsOf(trial, "u")) expect(rowOf(trial, slot)).not.toContain(3);
    trial.run({ kind: "undrain", node: nodeId(3) });
    expect(trial.image.nodeOf(nodeId(3))?.state).toBe("active");
    const unknown = { verdict: { code: ErrorCode.BROKER_ID_NOT_REGISTERED } };
    expect(trial.run({ kind: "drain", node: nodeId(9) })).toMatchObject(unknown);
    const forget = { kind: "unregister", force: false } as const;
    expect(trial.run({ ...forget, node: nodeId(9) })).toMatchObject(unknown);
    const running = { verdict: { code: ErrorCode.INVALID_REQUEST } };
    expect(trial.run({ ...forget, node: nodeId(3) })).toMatchObject(running);
  });
});

describe("cluster: nodes that may have lost copies", () => {
  test("are in limbo until they have pulled them, also through restarts", () => {
    const trial = new Trial(replicated, 3);
    trial.start(2, { isLossy: true });
    expect(trial.image.nodeOf(nodeId(2))?.isLimbo).toBe(true);
    trial.start(2);
    expect(trial.image.nodeOf(nodeId(2))?.isLimbo).toBe(true);
    trial.run({ kind: "repaired", node: nodeId(2), incarnation: incarnation(trial, 2) });
    expect(trial.image.nodeOf(nodeId(2))?.isLimbo).toBe(false);
  });

  const disks: readonly (readonly [string, { diskId?: string; ticket?: number }, boolean])[] = [
    ["the same disk", {}, false],
    ["another disk under the same number", { diskId: "new" }, true],
    ["a disk that was put back", { ticket: 50 }, true],
  ];
  for (const [what, over, isLimbo] of disks)
    test(`a node is trusted with what its disk says (${what})`, () => {
      const trial = new Trial(replicated, 3);
      trial.start(2, { ticket: 100 });
      trial.start(2, { ticket: 100, ...over });
      expect(trial.image.nodeOf(nodeId(2))?.isLimbo).toBe(isLimbo);
    });

  test("a number that was in rows comes back in limbo, a new one does not", () => {
    const trial = new Trial(replicated, 4);
    trial.create("t", 20);
    fence(trial, 2);
    trial.run({ kind: "unregister", node: nodeId(2), force: true });
    for (const node of [2, 9]) trial.start(node);
    const limbo = [2, 9].map((node) => trial.image.nodeOf(nodeId(node))?.isLimbo);
    expect(limbo).toEqual([true, false]);
  });

  test("lead only where nobody else can", () => {
    const trial = new Trial(replicated, 3);
    trial.create("t", 30);
    trial.start(1, { isLossy: true });
    fence(trial, 2);
    for (const slot of slotsOf(trial)) expect(trial.image.leaderOf(slot)).not.toBe(nodeId(2));
    fence(trial, 3);
    expect([...leads(trial)]).toEqual([[1, 30]]);
  });
});

describe("cluster: partitions that move", () => {
  function one(strategy: CopysetStrategy = "per_partition", nodes = 4) {
    const trial = new Trial({ ...replicated, "pyralog.copyset.strategy": strategy }, nodes);
    const topic = trial.create("t")?.id ?? noTopicId;
    const slot = trial.slot("t");
    return { trial, slot, image: trial.image, named: { topic, partition: partitionIndex(0) } };
  }

  for (const strategy of copysetStrategies)
    test(`who resigns is followed by each of the others in turn (${strategy})`, () => {
      const { trial, slot, image, named } = one(strategy);
      const members = strategy === "per_partition" ? 3 : 4;
      const seen = new Set([image.leaderOf(slot)]);
      for (let i = 1; i < members; i += 1) {
        const epoch = image.epochOf(slot);
        trial.run({ kind: "resigns", resigns: [{ ...named, epoch }] });
        const after = image.leaderOf(slot);
        trial.run({ kind: "resigns", resigns: [{ ...named, epoch }] });
        expect([image.leaderOf(slot), image.epochOf(slot)]).toEqual([after, epoch + 1] as never);
        seen.add(after);
      }
      expect(seen.size).toBe(members);
    });

  test("a leader that is alone stays, a recovery that is alone gets another epoch", () => {
    const trial = new Trial({}, 2);
    const topic = trial.create("t")?.id ?? noTopicId;
    const slot = trial.slot("t");
    const resign = (): void => {
      const epoch = trial.image.epochOf(slot);
      const resigns = [{ topic, partition: partitionIndex(0), epoch }];
      trial.run({ kind: "resigns", resigns });
    };
    resign();
    expect(trial.image.epochOf(slot)).toBe(leaderEpoch(1));
    trial.start(trial.image.leaderOf(slot));
    resign();
    expect(trial.image.epochOf(slot)).toBe(leaderEpoch(3));
  });

  test("leadership goes to the preferred node, or to one that is named", () => {
    const { trial, slot, image, named } = one();
    const [first, second] = rowOf(trial, slot);
    const to = (leader: number | null) =>
      trial.run({
        kind: "transfer",
        partitions: [{ ...named, leader: leader === null ? null : nodeId(leader) }],
      });
    const code = (of: number) => ({ partitions: [{ code: of }] });
    expect(to(null)).toMatchObject(code(ErrorCode.ELECTION_NOT_NEEDED));
    expect(to(second ?? 0)).toMatchObject(code(0));
    expect(image.leaderOf(slot)).toBe(nodeId(second ?? 0));
    expect(image.epochStateOf(slot)).toBe("recovering");
    const outside = [1, 2, 3, 4].find((node) => !rowOf(trial, slot).includes(node)) ?? 0;
    expect(to(outside)).toMatchObject(code(ErrorCode.INVALID_REQUEST));
    expect(to(null)).toMatchObject(code(0));
    expect(image.leaderOf(slot)).toBe(nodeId(first ?? 0));
  });

  test("copies lie elsewhere from the next epoch on, and until then it can be taken back", () => {
    const { trial, slot, image, named } = one("per_partition", 6);
    const leader = image.leaderOf(slot);
    const others = [1, 2, 3, 4, 5, 6].filter((node) => !rowOf(trial, slot).includes(node));
    const before = rowOf(trial, slot);
    const place = (nodes: readonly number[] | null) =>
      trial.run({ kind: "place", partitions: [{ ...named, nodes }] });
    const code = (of: number) => ({ partitions: [{ code: of }] });
    expect(place(null)).toMatchObject(code(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS));
    expect(place([9])).toMatchObject(code(ErrorCode.INVALID_REPLICA_ASSIGNMENT));
    expect(place([leader, ...others])).toMatchObject(code(0));
    expect([image.isMoving(slot), image.epochOf(slot)]).toEqual([true, 1] as never);
    expect(place(null)).toMatchObject(code(0));
    expect([image.isMoving(slot), rowOf(trial, slot)]).toEqual([false, before]);
    place([leader, ...others]);
    const bump = { ...named, epoch: leaderEpoch(1), incarnation: incarnation(trial, leader) };
    trial.run({ kind: "soft-bumps", bumps: [{ ...bump, end: 0 as never }] });
    expect([image.isMoving(slot), rowOf(trial, slot)]).toEqual([false, [leader, ...others]]);
    // A leader that is to keep nothing hands over.
    place(others);
    expect(others).toContain(image.leaderOf(slot));
    expect(image.epochStateOf(slot)).toBe("recovering");
  });

  test("a topic that asks for another strategy or write quorum is placed anew", () => {
    const { trial, slot, image } = one("per_partition", 5);
    const set = (name: string, value: string): void => {
      const operations = [{ name, operation: "set", value }] as const;
      const change = { resource: "topic", name: "t", replace: false, operations } as const;
      trial.run({ kind: "alter-configs", changes: [change], validateOnly: false });
    };
    const placement = () => image.epochsOf(slot).placement;
    set("pyralog.copyset.strategy", "per_record_coordinator");
    expect(placement().table.strategy).toBe("per_record_coordinator");
    expect(nodesetOf(placement().table)).not.toContain(image.leaderOf(slot));
    const operations = [{ name: "min.insync.replicas", operation: "set", value: "1" }] as const;
    const nodes = { resource: "broker", name: "", replace: false, operations } as const;
    trial.run({ kind: "alter-configs", changes: [nodes], validateOnly: false });
    expect([placement().writeQuorum, image.isMoving(slot)]).toEqual([1, true]);
    set("min.insync.replicas", "3");
    expect([placement().writeQuorum, image.isMoving(slot)]).toEqual([3, true]);
    set("cleanup.policy", "compact");
    expect(placement().table.strategy).toBe("per_partition");
    expect(rowOf(trial, slot)).toContain(image.leaderOf(slot));
  });

  test("copies that a reassignment adds or takes count for all that follows", () => {
    const { trial, slot, image } = one("per_partition", 5);
    const topic = image.topicByName("t");
    const place = (nodes: readonly number[]): void => {
      const of = { topic: topic?.id ?? noTopicId, partition: partitionIndex(0) };
      trial.run({ kind: "place", partitions: [{ ...of, nodes }] });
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
    trial.run({ kind: "alter-configs", changes: [change], validateOnly: false });
    expect([placement().table.width, placement().writeQuorum]).toEqual([3, 2]);
    trial.run({
      kind: "create-partitions",
      topics: [{ name: "t", count: 2, assignments: null }],
      validateOnly: false,
    });
    expect(image.placementOf(trial.slot("t", 1)).table.width).toBe(3);
    expect(built(trial.settings, saidBy(image)).topicByName("t")?.replicationFactor).toBe(3);
  });

  test("a topic with few copies is not held to the write quorum of the cluster", () => {
    const trial = new Trial(replicated, 3);
    const create = (name: string, configs: readonly { name: string; value: string }[]) => {
      const counts = { partitions: 1, replicationFactor: 1, assignments: [], internal: false };
      const topics = [{ name, configs, ...counts }];
      trial.run({ kind: "create-topics", topics, validateOnly: false });
      return trial.image.topicByName(name)?.minInsyncReplicas(1);
    };
    expect(create("one", [])).toBe(1);
    expect(create("sure", [{ name: "min.insync.replicas", value: "2" }])).toBe(2);
  });

  test("a registration that is asked for twice happens once", () => {
    const trial = new Trial();
    trial.start(1, { life: 7 });
    const { index } = trial.image;
    trial.start(1, { life: 7 });
    expect(trial.image.index).toBe(index);
    trial.start(1, { life: 8 });
    expect(trial.image.index).toBeGreaterThan(index);
  });
});

describe("cluster: old records follow", () => {
  /** What leaders and members do: epochs open where they are to lie, and everybody pulls his part. */
  function work(trial: Trial, holds: (node: number) => boolean = () => true): void {
    const { image } = trial;
    for (const slot of slotsOf(trial)) {
      const topic = image.slotTopic(slot)?.id ?? noTopicId;
      const named = { topic, partition: image.slotPartition(slot) };
      const end = () => offset(image.targetStartOf(slot) + 5);
      const [epoch, target] = [image.epochOf(slot), image.targetOf(slot)];
      const seal = { ...named, target, epoch, end: end(), lossPossible: false };
      trial.run({ kind: "commit-seals", seals: [seal] });
      const life = incarnation(trial, image.leaderOf(slot));
      const bump = { ...named, epoch, incarnation: life, end: end() };
      const { placement, epochs } = image.epochsOf(slot);
      if (epochs.at(-1)?.placement !== placement) trial.run({ kind: "soft-bumps", bumps: [bump] });
      for (const node of nodesetOf(placement.table)) {
        const since = image.gatheringOf(slot)?.since;
        if (since === undefined || !holds(node)) continue;
        const of = { node, incarnation: incarnation(trial, node) };
        trial.run({ kind: "gathered", ...of, partitions: [{ ...named, since }] });
      }
    }
  }

  for (const strategy of copysetStrategies)
    for (const factor of ["1", "3"])
      test(`a node is needed until others have all that it had (${strategy}, ${factor} copies)`, () => {
        const settings = { "pyralog.copyset.strategy": strategy, "min.insync.replicas": "1" };
        const trial = new Trial({ ...settings, "default.replication.factor": factor }, 5);
        trial.create("t", 40);
        work(trial);
        const node = nodeId(3);
        const { length } = trial.log;
        trial.run({ kind: "drain", node });
        // However many partitions there are.
        expect(trial.log.length - length).toBeLessThan(4);
        const forget = () => trial.run({ kind: "unregister", node, force: false });
        expect(forget()).toMatchObject({ verdict: { code: ErrorCode.INVALID_REQUEST } });
        work(trial, (each) => each !== 4);
        const isWaiting = trial.image.slotsOn(node).length > 0;
        expect(isWaiting).toBe(true);
        fence(trial, 3);
        expect(forget()).toMatchObject({ verdict: { code: ErrorCode.INVALID_REQUEST } });
        work(trial);
        expect(trial.image.slotsOn(node)).toEqual([]);
        expect(forget()).toMatchObject({ verdict: { code: 0 } });
        const again = built(trial.settings, trial.log);
        expect(saidBy(again)).toEqual(saidBy(trial.image));
      });

  test("a node that takes the place of another comes to lead as much, when it has the records", () => {
    const trial = new Trial(replicated, 3);
    trial.create("t", 30);
    work(trial);
    trial.start(4);
    trial.run({ kind: "drain", node: nodeId(1) });
    expect(misled(trial.image, 100, () => true)).toEqual([]);
    work(trial);
    const partitions = misled(trial.image, 100, () => true);
    trial.run({ kind: "transfer", partitions });
    expect(leads(trial)).toEqual(new Map([2, 3, 4].map((node) => [node, 10])));
  });

  test("nobody comes to lead records that he was never to get", () => {
    const trial = new Trial(replicated, 5);
    trial.create("t", 60);
    work(trial);
    for (const node of [1, 2]) fence(trial, node);
    work(trial);
    for (const { topic, partition, leader } of misled(trial.image, 100, () => true)) {
      const slot = trial.image.topicById(topic)?.slotOf(partition);
      if (slot === undefined) throw new Error("a partition without a slot");
      for (const { placement } of trial.image.epochsOf(slot).epochs)
        expect(nodesetOf(placement.table)).toContain(leader);
    }
  });

  test("who is back leads again, though others still gather", () => {
    const trial = new Trial(replicated, 4);
    trial.create("t", 60);
    work(trial);
    trial.run({ kind: "drain", node: nodeId(4) });
    const live = (node: number) => node !== 3;
    fence(trial, 3);
    trial.run({ kind: "give-up", node: nodeId(3), incarnation: incarnation(trial, 3) });
    work(trial, live);
    fence(trial, 2);
    trial.start(2);
    work(trial, live);
    trial.run({ kind: "transfer", partitions: misled(trial.image, 100, () => true) });
    expect(slotsOf(trial).some((slot) => trial.image.gatheringOf(slot) !== null)).toBe(true);
    expect(leads(trial).get(2)).toBeGreaterThan(15);
  });

  test("what an operator wants of a node outlives its process, and is taken back while it is away", () => {
    const trial = new Trial(replicated, 4);
    const state = () => trial.image.nodeOf(nodeId(2))?.state;
    trial.run({ kind: "drain", node: nodeId(2) });
    trial.start(2);
    expect(state()).toBe("draining");
    fence(trial, 2);
    expect(state()).toBe("retired");
    unfence(trial, 2);
    expect(state()).toBe("draining");
    fence(trial, 2);
    trial.run({ kind: "undrain", node: nodeId(2) });
    expect(state()).toBe("fenced");
    trial.run({ kind: "drain", node: nodeId(2) });
    expect(state()).toBe("retired");
  });

  test("a node that holds its part says so for one life, and for one place", () => {
    const trial = new Trial(replicated, 6);
    trial.create("t", 1);
    work(trial);
    const slot = trial.slot("t");
    const [leader = 0, second = 0, third = 0] = rowOf(trial, slot);
    const spares = [1, 2, 3, 4, 5, 6].filter((node) => !rowOf(trial, slot).includes(node));
    const [one = 0, two = 0] = spares;
    const topic = trial.image.slotTopic(slot)?.id ?? noTopicId;
    const place = (nodes: readonly number[]) => {
      const named = { topic, partition: partitionIndex(0), nodes };
      trial.run({ kind: "place", partitions: [named] });
    };
    place([leader, second, one]);
    work(trial, (node) => node !== second);
    expect(trial.image.gatheringOf(slot)?.held).toEqual([leader, one] as never);
    trial.start(one);
    expect(trial.image.gatheringOf(slot)?.held).toEqual([leader] as never);
    place([leader, second, two]);
    expect(trial.image.gatheringOf(slot)?.held).toEqual([]);
    const oldest = () =>
      trial.image
        .epochsOf(slot)
        .epochs.slice(0, 1)
        .flatMap(({ placement }) => nodesetOf(placement.table));
    expect(oldest()).toEqual([leader, second, third] as never);
    work(trial);
    expect(trial.image.gatheringOf(slot)).toBeNull();
    expect(oldest()).toEqual([leader, second, two] as never);
  });
});
