import { describe, expect, test } from "bun:test";
import { metadataWeightsOf } from "../plan/metadata_space.ts";
import * as fc from "fast-check";
import type { PlannedCommand } from "../../../contracts/host/commands.ts";
import { copysetStrategies } from "../../../contracts/log/copyset.ts";
import { type PartitionEpochs, listEpochs } from "../../../contracts/log/epochs.ts";
import {
  type LeaderEpoch,
  leaderEpoch,
  nodeId,
  noTopicId,
  type Offset,
  offset,
  partitionIndex,
  type Slot,
  type TopicId,
} from "../../../base/ids.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import { ClusterImage, ConfigResource } from "../metadata.ts";
import { buildImage, snapshotOf, MetadataFixture, fixtureSettings } from "../fixture.ts";

/** Random client and node operations on a few topic names. */
const action = fc.oneof(
  fc.record({
    kind: fc.constant("create" as const),
    name: fc.constantFrom("a", "b", "c.d", "c_d"),
    count: fc.integer({ min: 1, max: 4 }),
  }),
  fc.record({
    kind: fc.constant("delete" as const),
    name: fc.constantFrom("a", "b", "c.d", "c_d"),
  }),
  fc.record({
    kind: fc.constant("grow" as const),
    name: fc.constantFrom("a", "b", "c.d", "c_d"),
    count: fc.integer({ min: 1, max: 6 }),
  }),
  fc.record({
    kind: fc.constant("retain" as const),
    name: fc.constantFrom("a", "b", "c.d", "c_d"),
    ms: fc.option(fc.nat(9)),
  }),
  fc.record({ kind: fc.constant("retain-all" as const), ms: fc.option(fc.nat(9)) }),
  fc.record({
    kind: fc.constant("restart" as const),
    node: fc.integer({ min: 1, max: 4 }),
    isLossy: fc.boolean(),
    lostCache: fc.boolean(),
    isReplacement: fc.constant(true),
  }),
  fc.record({
    kind: fc.constantFrom(
      "fence" as const,
      "unfence" as const,
      "declare-lost" as const,
      "repaired" as const,
    ),
    node: fc.integer({ min: 1, max: 4 }),
  }),
  fc.record({
    kind: fc.constantFrom("drain" as const, "undrain" as const, "unregister" as const),
    node: fc.integer({ min: 1, max: 4 }),
  }),
  fc.record({
    kind: fc.constantFrom("resign" as const, "transfer" as const, "reassign" as const),
    name: fc.constantFrom("a", "b"),
    partition: fc.nat(3),
  }),
  fc.record({
    kind: fc.constant("stripe" as const),
    name: fc.constantFrom("a", "b"),
    strategy: fc.constantFrom(...copysetStrategies),
  }),
  fc.record({
    kind: fc.constant("bump" as const),
    name: fc.constantFrom("a", "b"),
    partition: fc.nat(3),
    end: fc.nat(50),
  }),
  fc.record({
    kind: fc.constant("seal" as const),
    name: fc.constantFrom("a", "b"),
    partition: fc.nat(3),
    end: fc.nat(50),
  }),
  fc.record({
    kind: fc.constant("trim" as const),
    name: fc.constantFrom("a", "b"),
    partition: fc.nat(3),
    to: fc.nat(60),
  }),
  fc.record({ kind: fc.constant("ids" as const), count: fc.integer({ min: 1, max: 10 }) }),
);
type Action = typeof action extends fc.Arbitrary<infer A> ? A : never;

function retention(
  name: string,
  value: number | null,
  resource: "topic" | "broker",
): PlannedCommand {
  const setting = resource === "topic" ? "retention.ms" : "log.retention.ms";
  const operation = {
    name: setting,
    operation: value === null ? ("delete" as const) : ("set" as const),
    value: value === null ? null : String(value),
  };
  return {
    kind: "alter-configs",
    changes: [{ resource, name, replace: false, operations: [operation] }],
    validateOnly: false,
  };
}

function perform(fixture: MetadataFixture, of: Action): void {
  const idOf = (name: string): TopicId => fixture.image.topicByName(name)?.id ?? noTopicId;
  switch (of.kind) {
    case "create":
      fixture.create(of.name, of.count);
      return;
    case "delete":
      fixture.run({ kind: "delete-topics", topics: [idOf(of.name)] });
      return;
    case "grow":
      fixture.run({
        kind: "create-partitions",
        topics: [{ name: of.name, count: of.count, assignments: null }],
        validateOnly: false,
        wall: 1,
      });
      return;
    case "retain":
      fixture.run(retention(of.name, of.ms, "topic"));
      return;
    case "retain-all":
      fixture.run(retention("", of.ms, "broker"));
      return;
    case "restart":
      // Restart existing nodes only.
      if (of.node <= fixture.image.nodeCount)
        fixture.start(of.node, { failedBoot: of.isLossy ? Infinity : 0 });
      return;
    case "fence":
    case "unfence":
    case "declare-lost":
    case "repaired": {
      const { kind, node } = { kind: of.kind, node: nodeId(of.node) };
      const incarnation = fixture.image.nodeOf(node)?.incarnation ?? 0;
      // The last active node is the controller and never fences itself.
      const active = [...fixture.image.nodes()].filter(({ state }) => state === "active");
      if (kind !== "fence" || active.length > 1) fixture.run({ kind, node, incarnation });
      return;
    }
    case "drain":
    case "undrain":
      fixture.run({ kind: of.kind, node: nodeId(of.node), isMachine: false });
      return;
    case "unregister":
      fixture.run({ kind: of.kind, node: nodeId(of.node), force: true });
      return;
    case "resign": {
      const slot = fixture.image.topicByName(of.name)?.slotOf(of.partition);
      if (slot === undefined) return;
      const partition = partitionIndex(of.partition);
      const resign = { topic: idOf(of.name), partition, epoch: fixture.image.epochOf(slot) };
      fixture.run({ kind: "resigns", resigns: [resign] });
      return;
    }
    case "transfer":
    case "reassign": {
      const partitionName = { topic: idOf(of.name), partition: partitionIndex(of.partition) };
      const nodes = [...fixture.image.nodes()].map(({ node }) => node).reverse();
      if (of.kind === "reassign")
        fixture.run({
          kind: "reassign",
          partitions: [{ ...partitionName, nodes: nodes.slice(0, 2) }],
        });
      else fixture.run({ kind: "transfer", partitions: [{ ...partitionName, leader: null }] });
      return;
    }
    case "stripe": {
      const name = "pyralog.copyset.strategy";
      const operations = [{ name, operation: "set", value: of.strategy }] as const;
      const change = { resource: "topic", name: of.name, replace: false, operations } as const;
      fixture.run({ kind: "alter-configs", changes: [change], validateOnly: false });
      return;
    }
    case "bump": {
      const slot = fixture.image.topicByName(of.name)?.slotOf(of.partition);
      if (slot === undefined) return;
      const leader = fixture.image.nodeOf(fixture.image.leaderOf(slot));
      const bump = {
        isTransactional: true,
        topic: idOf(of.name),
        partition: partitionIndex(of.partition),
        epoch: fixture.image.epochOf(slot),
        incarnation: leader?.incarnation ?? 0,
        end: of.end as Offset, // proof: a natural number
      };
      fixture.run({ kind: "soft-bumps", bumps: [bump] });
      return;
    }
    case "seal": {
      const slot = fixture.image.topicByName(of.name)?.slotOf(of.partition);
      const epoch = slot === undefined ? (1 as LeaderEpoch) : fixture.image.epochOf(slot); // proof: 1 is an epoch
      const seal = {
        topic: idOf(of.name),
        partition: partitionIndex(of.partition),
        target: slot === undefined ? epoch : fixture.image.targetOf(slot),
        epoch,
        end: of.end as Offset,
        lossPossible: of.end % 2 === 1,
      }; // proof: a natural number
      fixture.run({
        kind: "commit-seals",
        seals: [{ ...seal, spares: [], sparesFrom: 0, writeQuorum: 0 }],
      });
      return;
    }
    case "trim": {
      const trim = {
        topic: idOf(of.name),
        partition: partitionIndex(of.partition),
        offset: of.to as Offset,
        intoBatch: of.to % 2,
        target: 0,
      }; // proof: a natural number
      fixture.run({ kind: "trim", trims: [trim] });
      return;
    }
    case "ids":
      fixture.run({ kind: "allocate-producer-ids", count: of.count });
      return;
  }
}

/** Table IDs are local to an image. */
function withoutTableIds(epochs: PartitionEpochs): unknown {
  return JSON.parse(
    JSON.stringify({ ...epochs, sealed: listEpochs(epochs) }, (name, value: unknown) =>
      name === "id" ? undefined : value,
    ),
  );
}

/** Reads all state through the public accessors, independently of the snapshot code. */
function observableState(image: ClusterImage): unknown {
  const { index, clusterId, featureLevel, nextProducerId, topicCount, partitionCount } = image;
  const topics = [...image.topics()].map((topic) => ({
    id: topic.id,
    name: topic.name,
    internal: topic.internal,
    replicationFactor: topic.replicationFactor,
    configs: topic.configs,
    overrides: [...image.configs.of(ConfigResource.topic, topic.name)],
    collides: image.collisionOf(topic.name.replaceAll(".", "_")),
    partitions: [...topic.slots.keys()].map((i) => {
      const slot = topic.slotOf(i) ?? (-1 as Slot); // proof: below the length
      const epochs = withoutTableIds(image.epochsOf(slot));
      return { epochs, since: image.leaderSinceOf(slot) };
    }),
  }));
  const names = image.configs.names(ConfigResource.broker);
  const brokers = names.map((name) => [name, ...image.configs.of(ConfigResource.broker, name)]);
  const counts = { index, clusterId, featureLevel, nextProducerId, topicCount, partitionCount };
  return { ...counts, nodes: [...image.nodes()], topics, brokers };
}

interface ModelTopic {
  partitions: number;
  retentionMs: number | null;
}

describe("metadata: image", () => {
  test("topics match a reference model for any history", async () => {
    await fc.assert(
      fc.property(fc.array(action, { maxLength: 40 }), (actions) => {
        const fixture = new MetadataFixture();
        const model = new Map<string, ModelTopic>();
        let retentionMs: number | null = null;
        const collides = (name: string): boolean =>
          name.startsWith("c") && (model.has("c.d") || model.has("c_d"));
        for (const each of actions) {
          perform(fixture, each);
          const known = "name" in each ? model.get(each.name) : undefined;
          if (each.kind === "create" && known === undefined && !collides(each.name))
            model.set(each.name, { partitions: each.count, retentionMs: null });
          if (each.kind === "delete") model.delete(each.name);
          if (each.kind === "grow" && known !== undefined)
            known.partitions = Math.max(known.partitions, each.count);
          if (each.kind === "retain" && known !== undefined) known.retentionMs = each.ms;
          if (each.kind === "retain-all") retentionMs = each.ms;
        }
        const { image } = fixture;
        expect(image.topicNames()).toEqual([...model.keys()].sort());
        expect([...image.topics()].map((topic) => topic.name)).toEqual([...model.keys()]);
        let partitions = 0;
        for (const [name, { partitions: count, retentionMs: own }] of model) {
          const topic = image.topicByName(name);
          expect(topic?.slots.length).toBe(count);
          expect(topic?.retentionMs).toBe(own ?? retentionMs ?? 604_800_000);
          expect(image.topicById(topic?.id ?? noTopicId)).toBe(topic);
          for (let i = 0; i < count; i += 1) {
            expect([
              image.slotTopic(fixture.slot(name, i)),
              image.slotPartition(fixture.slot(name, i)),
            ]).toEqual([topic, i] as never);
          }
          partitions += count;
        }
        expect([image.topicCount, image.partitionCount]).toEqual([model.size, partitions]);
      }),
    );
  });

  test("a snapshot plus the rest of the log builds the same image as the whole log", async () => {
    const striped = {
      "default.replication.factor": "2",
      "pyralog.copyset.strategy": "per_record_coordinator",
    };
    await fc.assert(
      fc.property(fc.array(action, { maxLength: 40 }), fc.nat(40), (actions, splitAt) => {
        const fixture = new MetadataFixture(splitAt % 2 === 0 ? striped : {}, 1 + (splitAt % 4));
        let snapshot: MetadataRecord[] = [];
        let prefixLength = 0;
        for (const [i, each] of actions.entries()) {
          if (i === Math.min(splitAt, actions.length - 1)) {
            snapshot = snapshotOf(fixture.image);
            prefixLength = fixture.log.length;
          }
          perform(fixture, each);
        }
        const expected = snapshotOf(fixture.image);
        const state = observableState(fixture.image);
        const replayed = buildImage(fixture.settings, fixture.log);
        expect([snapshotOf(replayed), observableState(replayed)]).toEqual([expected, state]);
        const restored = buildImage(fixture.settings, [
          ...snapshot,
          ...fixture.log.slice(prefixLength),
        ]);
        expect([snapshotOf(restored), observableState(restored)]).toEqual([expected, state]);
      }),
    );
  });

  /** A topic whose name collides with that of a deleted topic. */
  const successor: Action[] = [
    { kind: "create", name: "c_d", count: 1 },
    { kind: "delete", name: "c_d" },
    { kind: "create", name: "c.d", count: 1 },
  ];

  test("a newer snapshot updates a non-empty image and reports the deletions", async () => {
    await fc.assert(
      fc.property(
        fc.array(action, { minLength: 2, maxLength: 40 }),
        fc.nat(40),
        (actions, splitAt) => {
          const fixture = new MetadataFixture({}, 1 + (splitAt % 4));
          let prefixLength = fixture.log.length;
          for (const [i, each] of actions.entries()) {
            if (i === splitAt % actions.length) prefixLength = fixture.log.length;
            perform(fixture, each);
          }
          const lagging = buildImage(fixture.settings, fixture.log.slice(0, prefixLength));
          const before = new Map(
            [...lagging.topics()].map((topic) => [topic.id, topic.slots.length]),
          );
          const deleted = new Set<TopicId>();
          for (const record of snapshotOf(fixture.image))
            lagging.apply(record, 0, (change) => {
              if (change.kind === "topic-deleted") deleted.add(change.topic.id);
            });
          expect([snapshotOf(lagging), observableState(lagging)]).toEqual([
            snapshotOf(fixture.image),
            observableState(fixture.image),
          ]);
          const gone = [...before.keys()].filter((id) => fixture.image.topicById(id) === undefined);
          expect(deleted).toEqual(new Set(gone));
        },
      ),
      { examples: [[successor, 1]] },
    );
  });

  test("duplicate and out-of-order records are reported and not applied", () => {
    const fixture = new MetadataFixture();
    fixture.create("t");
    const before = snapshotOf(fixture.image);
    const record: MetadataRecord = { kind: "producer-ids", first: 0, count: 10 };
    expect(fixture.image.apply(record, fixture.image.index)).toBe("old");
    expect(fixture.image.apply(record, fixture.image.index + 2)).toBe("gap");
    expect(fixture.image.apply({ kind: "snapshot", index: 1 }, 0)).toBe("old");
    expect(snapshotOf(fixture.image)).toEqual(before);
  });

  test("a snapshot keeps whether a topic was always keyed", () => {
    const fixture = new MetadataFixture();
    const setting = "pyralog.key.partitioner";
    const created = { always: "murmur2", later: "any", interrupted: "murmur2", never: "any" };
    for (const [name, value] of Object.entries(created))
      fixture.create(name, 2, { [setting]: value });
    const lagging = buildImage(fixture.settings, fixture.log);
    const set = (name: string, value: string): void => {
      const operations = [{ name: setting, operation: "set" as const, value }];
      const changes = [{ resource: "topic" as const, name, replace: false, operations }];
      fixture.run({ kind: "alter-configs", changes, validateOnly: false });
    };
    set("interrupted", "any");
    for (const name of ["always", "later", "interrupted"]) set(name, "murmur2");
    const snapshot = snapshotOf(fixture.image);
    for (const record of snapshot) lagging.apply(record, 0);
    for (const image of [fixture.image, lagging, buildImage(fixture.settings, snapshot)]) {
      const topics = Object.keys(created).map((name) => image.topicByName(name));
      expect(topics.map((each) => each?.isKeyed)).toEqual([true, true, true, false]);
      expect(topics.map((each) => each?.wasAlwaysKeyed)).toEqual([true, false, false, false]);
    }
  });

  test("a snapshot that is not newer is ignored", () => {
    const fixture = new MetadataFixture();
    fixture.create("t");
    const before = snapshotOf(fixture.image);
    for (const record of before)
      expect(fixture.image.apply(record, fixture.image.index + 1)).toBe("old");
    expect(snapshotOf(fixture.image)).toEqual(before);
    const next: MetadataRecord = { kind: "producer-ids", first: 0, count: 10 };
    expect(fixture.image.apply(next, fixture.image.index + 1)).toBe("applied");
  });

  test("a repeated creation or deletion changes nothing", () => {
    const fixture = new MetadataFixture();
    const id = fixture.create("t", 2)?.id ?? noTopicId;
    const creation = fixture.log.at(-1);
    const apply = (record: MetadataRecord | undefined): unknown =>
      record && fixture.image.apply(record, fixture.image.index + 1);
    expect(apply(creation)).toBe("skipped");
    expect(
      apply({
        kind: "partitions",
        topicId: id,
        count: 2,
        wall: 0,
        tables: [],
        placements: [],
        assignments: [],
      }),
    ).toBe("skipped");
    expect(apply({ kind: "delete-topic", topicId: id })).toBe("applied");
    expect(apply({ kind: "delete-topic", topicId: id })).toBe("skipped");
    expect(apply({ kind: "configs", resource: 2, name: "t", changes: [] })).toBe("skipped");
    expect(fixture.image.slotCount).toBe(2);
  });

  test("a recreated topic does not inherit the configs of the deleted one", () => {
    const fixture = new MetadataFixture();
    const id = fixture.create("t", 1, { "retention.ms": "5" })?.id ?? noTopicId;
    fixture.run({ kind: "delete-topics", topics: [id] });
    fixture.create("t");
    expect(fixture.image.topicByName("t")?.retentionMs).toBe(604_800_000);
  });
});

describe("metadata: 100,000 partitions", () => {
  const count = 100_000;

  function createLargeCluster(): { fixture: MetadataFixture; bytes: number } {
    const fixture = new MetadataFixture();
    for (let i = 0; i < 10; i += 1) fixture.create(`t${i}`, count / 10);
    return { fixture, bytes: fixture.image.partitionBytes };
  }

  test("a partition takes at most 256 bytes of arrays, after a restart with records too", () => {
    const { fixture, bytes } = createLargeCluster();
    expect(bytes / count).toBeLessThan(128);
    fixture.start();
    for (const topic of fixture.image.topics()) {
      const seals = [...topic.slots.keys()].map((i) => ({
        topic: topic.id,
        partition: partitionIndex(i),
        target: 1 as LeaderEpoch,
        lossPossible: false,
        epoch: 2 as LeaderEpoch,
        spares: [],
        sparesFrom: 0,
        writeQuorum: 0,
        end: 9 as Offset,
      })); // proof: constants in range
      fixture.run({ kind: "commit-seals", seals });
    }
    expect(fixture.image.epochsOf(fixture.slot("t9", 7)).sealed.count).toBe(1);
    expect(fixture.image.partitionBytes / count).toBeLessThan(256);
  });

  test("a snapshot divides a topic whose partitions have many epochs", () => {
    const fixture = new MetadataFixture();
    perform(fixture, { kind: "create", name: "a", count: 100 });
    const topics = [...fixture.image.topics()];
    for (let target = 1; target <= 63; target += 1) {
      fixture.start();
      const seal = {
        target: leaderEpoch(target),
        epoch: leaderEpoch(target + 1),
        end: offset(target),
      };
      const plain = { lossPossible: false, spares: [], sparesFrom: 0, writeQuorum: 0 };
      const seals = topics.flatMap(({ id, slots }) =>
        Array.from(slots, (_, i) => ({
          topic: id,
          partition: partitionIndex(i),
          ...seal,
          ...plain,
        })),
      );
      fixture.run({ kind: "commit-seals", seals });
    }
    const records = snapshotOf(fixture.image);
    const counts = records.flatMap((each) =>
      each.kind === "partition-states" ? each.partitions.length : [],
    );
    expect(counts).toEqual([16, 16, 16, 16, 16, 16, 4]);
    expect(observableState(buildImage(fixtureSettings, records))).toEqual(
      observableState(fixture.image),
    );
    const starts = () => fixture.image.epochsOf(fixture.slot("a", 7)).sealed;
    expect(starts()).toBe(starts());
    expect(metadataWeightsOf(fixture.image).epochs).toBe(486_000);
    perform(fixture, { kind: "delete", name: "a" });
    expect(metadataWeightsOf(fixture.image).epochs).toBe(0);
  });

  test("the number of records does not grow with the number of partitions", () => {
    const { fixture } = createLargeCluster();
    fixture.start();
    expect(fixture.log.length).toBe(3 + 10 + 1);
    expect(snapshotOf(fixture.image).length).toBeLessThan(200);
  });

  test("applying a record notifies each affected partition once", () => {
    const image = new ClusterImage(fixtureSettings);
    const { fixture } = createLargeCluster();
    let touched = 0;
    for (const record of fixture.log) image.apply(record, image.index + 1, () => (touched += 1));
    expect(touched).toBe(1 + count);
    fixture.changes.length = 0;
    fixture.start();
    expect(fixture.changes.length).toBe(1 + count);
    fixture.changes.length = 0;
    const seals = [...(fixture.image.topicByName("t3")?.slots.keys() ?? [])].map((i) => ({
      topic: fixture.image.topicByName("t3")?.id ?? noTopicId,
      partition: partitionIndex(i),
      target: 1 as LeaderEpoch,
      lossPossible: false,
      epoch: 2 as LeaderEpoch,
      spares: [],
      sparesFrom: 0,
      writeQuorum: 0,
      end: 0 as Offset,
    })); // proof: constants in range
    fixture.run({ kind: "commit-seals", seals });
    expect(fixture.changes.length).toBe(count / 10);
  });
});
