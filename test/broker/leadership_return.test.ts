// The return of leaderships to many nodes at once, on the metadata alone.

import { expect, test } from "bun:test";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { nodeId, noTopicId, offset, slot as slotOf } from "../../src/base/ids.ts";
import { leadershipReturnIntervalMs, leadershipReturnsMax } from "../../src/limits/limits.ts";
import { MetadataFixture } from "../../src/core/metadata/fixture.ts";
import { LeadershipReturn } from "../../src/core/controller/leadership_return.ts";

test.each([...copysetStrategies])(
  "leadership return: a rack gets its share of 6,000 partitions in bounded rounds (%s)",
  (strategy) => {
    const fixture = new MetadataFixture(
      { "default.replication.factor": "3", "pyralog.copyset.strategy": strategy },
      0,
    );
    for (const [i, rack] of "abcabc".split("").entries()) fixture.start(i + 1, { rack });
    fixture.create("t", 6000);
    const { image } = fixture;
    const { id: topic = noTopicId, slots = [] } = image.topicByName("t") ?? {};
    const returns = new LeadershipReturn();
    for (const kind of ["fence", "unfence"] as const)
      for (const node of [nodeId(1), nodeId(4)]) {
        fixture.run({ kind, node, incarnation: image.nodeOf(node)?.incarnation ?? 0 });
        returns.onNodeChange(node, image.nodeOf(node));
      }
    let now = 0;
    const poll = (isStable = true): number => {
      now += leadershipReturnIntervalMs;
      const partitions = returns.poll(image, now, () => isStable);
      fixture.run({ kind: "transfer", partitions });
      return partitions.length;
    };
    // A new controller skips a round, and a partition that is recovering is left to finish.
    expect(poll()).toBe(0);
    if (strategy === "per_partition") expect(poll()).toBe(0);
    for (const slot of Array.from(slots, slotOf)) {
      const epochs = { target: image.targetOf(slot), epoch: image.epochOf(slot) };
      const seal = {
        topic,
        partition: image.slotPartition(slot),
        end: offset(0),
        lossPossible: false,
        spares: [],
        sparesFrom: 0,
        writeQuorum: 0,
      };
      fixture.run({ kind: "commit-seals", seals: [{ ...seal, ...epochs }] });
    }
    expect(poll(false)).toBe(0);
    expect([poll(), poll(), poll()]).toEqual([leadershipReturnsMax, leadershipReturnsMax, 0]);
    const byLeader = Map.groupBy(Array.from(slots, slotOf), (slot) => image.leaderOf(slot));
    expect(Array.from(byLeader.values(), ({ length }) => length)).toEqual(Array(6).fill(1000));
  },
);
