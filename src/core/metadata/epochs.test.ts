import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { nodesetOf } from "../../contracts/log/copyset.ts";
import {
  epochContaining,
  type PartitionEpochs,
  listEpochs,
  packEpochs,
} from "../../contracts/log/epochs.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { leaderEpoch, noTopicId, nodeId, offset, partitionIndex } from "../../base/ids.ts";
import { placementsKeptMin } from "../../limits/limits.ts";
import { MetadataFixture } from "./fixture.ts";

const replicated = { "default.replication.factor": "3", "min.insync.replicas": "2" };

interface ModelEpoch {
  readonly epoch: number;
  state: "recovering" | "open" | "sealed";
  start: number;
  end: number;
  lossPossible: boolean;
}

/** A reference model that keeps every epoch in a list. */
class PartitionModel {
  epochs: ModelEpoch[] = [{ epoch: 1, state: "open", start: 0, end: -1, lossPossible: false }];
  logStart = 0;

  get current(): ModelEpoch {
    return (
      this.epochs.at(-1) ?? { epoch: 0, state: "open", start: 0, end: -1, lossPossible: false }
    );
  }
  get target(): ModelEpoch {
    return this.epochs.findLast(({ start }) => start >= 0) ?? this.current;
  }
  assign(): void {
    const epoch = this.current.epoch + 1;
    if (this.current.state === "recovering") this.epochs.pop();
    this.epochs.push({ epoch, state: "recovering", start: -1, end: -1, lossPossible: false });
  }
  end(at: number, lossPossible: boolean): boolean {
    const { target } = this;
    if (at < target.start || at < this.logStart) return false;
    Object.assign(target, { state: "sealed", end: at, lossPossible });
    return true;
  }
  seal(target: number, by: number, end: number, lossPossible: boolean): void {
    const { current } = this;
    if (by !== current.epoch || current.state !== "recovering") return;
    if (target !== this.target.epoch || !this.end(end, lossPossible)) return;
    Object.assign(current, { state: "open", start: end });
  }
  bump(epoch: number, end: number): void {
    if (epoch !== this.current.epoch || this.current.state !== "open") return;
    if (!this.end(end, false)) return;
    this.epochs.push({ epoch: epoch + 1, state: "open", start: end, end: -1, lossPossible: false });
  }
  retained(): ModelEpoch[] {
    return this.epochs.filter(({ start, end }) => end < 0 || (end > start && end > this.logStart));
  }
}

function toModel(epochs: PartitionEpochs): ModelEpoch[] {
  expect(epochs.ranges).toEqual(packEpochs(listEpochs(epochs)).ranges);
  return listEpochs(epochs).map(({ epoch, state, start, end, lossPossible }) => ({
    epoch,
    state,
    start,
    end,
    lossPossible,
  }));
}

const small = fc.integer({ min: 0, max: 30 });
const action = fc.oneof(
  fc.record({ kind: fc.constant("restart" as const), node: fc.integer({ min: 1, max: 4 }) }),
  fc.record({
    kind: fc.constant("seal" as const),
    ends: fc.boolean(),
    isOld: fc.boolean(),
    at: small,
    lossPossible: fc.boolean(),
  }),
  fc.record({ kind: fc.constant("bump" as const), isOld: fc.boolean(), at: small }),
  fc.record({ kind: fc.constant("trim" as const), at: small }),
);

describe("metadata: epochs of a partition", () => {
  test("epochs match a reference model for any history", async () => {
    await fc.assert(
      fc.property(fc.array(action, { maxLength: 40 }), (actions) => {
        const fixture = new MetadataFixture(replicated, 4);
        const { image } = fixture;
        const topic = fixture.create("t")?.id ?? noTopicId;
        const slot = fixture.slot("t");
        const model = new PartitionModel();
        const partition = { topic, partition: partitionIndex(0) };
        for (const each of actions) {
          const { current, target } = model;
          switch (each.kind) {
            case "restart":
              if (image.leaderOf(slot) === each.node) model.assign();
              fixture.start(each.node);
              break;
            case "seal": {
              const by = leaderEpoch(current.epoch - (each.isOld ? 1 : 0));
              const of = leaderEpoch(each.ends ? target.epoch : by);
              const { lossPossible } = each;
              const seal = {
                ...partition,
                target: of,
                epoch: by,
                end: offset(each.at),
                lossPossible,
              };
              fixture.run({
                kind: "commit-seals",
                seals: [{ ...seal, spares: [], sparesFrom: 0, writeQuorum: 0 }],
              });
              model.seal(of, by, each.at, lossPossible);
              break;
            }
            case "bump": {
              const incarnation = image.nodeOf(image.leaderOf(slot))?.incarnation ?? 0;
              const leaderIncarnation = incarnation - (each.isOld ? 1 : 0);
              const epoch = leaderEpoch(current.epoch);
              const bump = {
                isTransactional: false,
                ...partition,
                epoch,
                incarnation: leaderIncarnation,
                end: offset(each.at),
              };
              fixture.run({ kind: "soft-bumps", bumps: [bump] });
              if (!each.isOld) model.bump(epoch, each.at);
              break;
            }
            case "trim":
              fixture.run({
                kind: "trim",
                trims: [{ ...partition, offset: offset(each.at), intoBatch: 0, target: 0 }],
              });
              model.logStart = Math.max(model.logStart, each.at);
          }
          const epochs = image.epochsOf(slot);
          expect(toModel(epochs)).toEqual(model.retained());
          expect([epochs.current, epochs.logStart]).toEqual([
            model.current.epoch,
            model.logStart,
          ] as never);
          const { leader, leaderIncarnation } = epochs.unsealed.at(-1) ?? {};
          expect(leaderIncarnation).toBe(image.nodeOf(nodeId(leader ?? 0))?.incarnation ?? -1);
        }
      }),
    );
  });

  test("a new partition's leader is in its copyset, and it has the topic's write quorum", () => {
    const fixture = new MetadataFixture(replicated, 5);
    fixture.create("t", 20);
    const leaders = new Map<number, number>();
    const copysets = new Set<string>();
    for (let i = 0; i < 20; i += 1) {
      const { placement, unsealed: epochs } = fixture.image.epochsOf(fixture.slot("t", i));
      const [open] = epochs;
      const nodes = nodesetOf(placement.table);
      expect(open?.placement).toBe(placement);
      expect([nodes.length, placement.writeQuorum, open?.state]).toEqual([3, 2, "open"] as never);
      expect(nodes[0]).toBe(open?.leader as never);
      leaders.set(open?.leader ?? 0, (leaders.get(open?.leader ?? 0) ?? 0) + 1);
      copysets.add(nodes.join());
    }
    expect([...leaders.values()]).toEqual([4, 4, 4, 4, 4]);
    expect(copysets.size).toBe(20);
  });

  test("striped partitions start in different copysets, and compacted topics are striped too", () => {
    const fixture = new MetadataFixture(
      { ...replicated, "pyralog.copyset.strategy": "per_record_coordinator" },
      10,
    );
    fixture.create("t", 60);
    const salts = new Set<number>();
    for (let i = 0; i < 60; i += 1) {
      const { placement, unsealed: epochs } = fixture.image.epochsOf(fixture.slot("t", i));
      expect(nodesetOf(placement.table)).not.toContain(epochs[0]?.leader as never);
      salts.add(placement.salt);
    }
    expect(salts.size).toBe(60);
    fixture.create("c", 1, { "cleanup.policy": "compact" });
    const { table } = fixture.image.epochsOf(fixture.slot("c")).placement;
    expect(table.strategy).toBe("per_record_coordinator");
  });

  test("the replication factor is limited to 31", () => {
    const fixture = new MetadataFixture({}, 40);
    const create = { partitions: 1, configs: [], internal: false };
    const nodes = Array.from({ length: 32 }, (_, i) => i + 1);
    const topics = [
      { ...create, name: "a", replicationFactor: 32, assignments: [] },
      { ...create, name: "b", replicationFactor: 31, assignments: [] },
      {
        ...create,
        name: "c",
        partitions: -1,
        replicationFactor: -1,
        assignments: [{ partition: 0, nodes }],
      },
    ];
    const outcome = fixture.run({ kind: "create-topics", topics, validateOnly: false });
    const codes = outcome.kind === "create-topics" ? outcome.topics.map(({ code }) => code) : [];
    const { INVALID_REPLICATION_FACTOR, INVALID_REPLICA_ASSIGNMENT } = ErrorCode;
    expect(codes).toEqual([INVALID_REPLICATION_FACTOR, 0, INVALID_REPLICA_ASSIGNMENT]);
  });

  test("unreferenced placements are pruned without affecting the others", () => {
    const fixture = new MetadataFixture(replicated, 30);
    const topic = fixture.create("t", 2)?.id ?? noTopicId;
    const retained = fixture.image.epochsOf(fixture.slot("t", 1));
    let peak = 0;
    for (let i = 0; i < 3 * placementsKeptMin; i += 1) {
      const left = Array.from({ length: 30 }, (_, node) => node + 1);
      const nodes = [i % 30, Math.floor(i / 30) % 29, Math.floor(i / 870)].flatMap((at) =>
        left.splice(at, 1),
      );
      const partitionName = { topic, partition: partitionIndex(0) };
      fixture.run({ kind: "reassign", partitions: [{ ...partitionName, nodes }] });
      peak = Math.max(peak, fixture.image.placementCount);
    }
    expect(peak).toBeLessThanOrEqual(placementsKeptMin);
    expect(fixture.image.epochsOf(fixture.slot("t", 1))).toEqual(retained);
  });

  test("the epoch of an offset is known across restarts and bumps", () => {
    const fixture = new MetadataFixture(replicated, 3);
    const topic = fixture.create("t")?.id ?? noTopicId;
    const slot = fixture.slot("t");
    const { image } = fixture;
    const partitionName = { topic, partition: partitionIndex(0) };
    const incarnation = image.nodeOf(image.leaderOf(slot))?.incarnation ?? 0;
    const bump = {
      isTransactional: false,
      ...partitionName,
      epoch: leaderEpoch(1),
      incarnation,
      end: offset(10),
    };
    fixture.run({ kind: "soft-bumps", bumps: [bump, { ...bump, end: offset(11) }] });
    fixture.start(image.leaderOf(slot));
    const seal = {
      ...partitionName,
      target: leaderEpoch(2),
      epoch: leaderEpoch(3),
      end: offset(25),
    };
    fixture.run({
      kind: "commit-seals",
      seals: [{ ...seal, lossPossible: false, spares: [], sparesFrom: 0, writeQuorum: 0 }],
    });
    const owners = [0, 9, 10, 24, 25, 99].map(
      (at) => epochContaining(image.epochsOf(slot), at)?.epoch,
    );
    expect(owners).toEqual([1, 1, 2, 2, 3, 3] as never);
  });
});
