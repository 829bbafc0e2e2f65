// How the seal decides the batches that a deposed leader had in flight.

import { expect, test } from "bun:test";
import { leaderEpoch, nodeId, noTopicId, offset, partitionIndex } from "../../../src/base/ids.ts";
import { openWaitMsMax } from "../../../src/limits/limits.ts";
import { MetadataFixture } from "../../../src/core/metadata/fixture.ts";
import { DeposedAppends } from "../../../src/core/partition/deposed_appends.ts";

/** The leader of epoch 1 has lost the partition with offsets 10 and 11 in flight. */
function depose() {
  const fixture = new MetadataFixture({ "default.replication.factor": "3" }, 3);
  fixture.create("t");
  const { image } = fixture;
  const slot = fixture.slot("t");
  const name = { topic: image.slotTopic(slot)?.id ?? noTopicId, partition: partitionIndex(0) };
  const env = { image, now: 0 };
  const appends = new DeposedAppends(env);
  const outcomes: string[] = [];
  const transfer = (): void => {
    const leader = nodeId((image.leaderOf(slot) % 3) + 1);
    fixture.run({ kind: "transfer", partitions: [{ ...name, leader }] });
  };
  transfer();
  for (const base of [10, 11])
    appends.add(slot, leaderEpoch(1), offset(base), {
      committed: () => outcomes.push("committed"),
      discarded: () => outcomes.push("discarded"),
      failed: () => outcomes.push("failed"),
    });
  return {
    transfer,
    seal: (end: number, lossPossible = false): void => {
      const epochs = { target: image.targetOf(slot), epoch: image.epochOf(slot) };
      fixture.run({
        kind: "commit-seals",
        seals: [
          {
            ...name,
            ...epochs,
            end: offset(end),
            lossPossible,
            spares: [],
            sparesFrom: 0,
            writeQuorum: 0,
          },
        ],
      });
    },
    trim: (to: number) =>
      fixture.run({
        kind: "trim",
        trims: [{ ...name, offset: offset(to), intoBatch: 0, target: 0 }],
      }),
    outcomesAt: (now = 0): string => {
      env.now = now;
      appends.resolve(slot);
      appends.tick();
      return outcomes.join(" ");
    },
  };
}

test.each([
  [12, "committed committed"],
  [11, "committed discarded"],
  [10, "discarded discarded"],
  [0, "discarded discarded"],
])("deposed appends: the seal decides, however many leaders follow (end %d)", (end, expected) => {
  const { transfer, seal, outcomesAt } = depose();
  expect(outcomesAt()).toBe("");
  transfer();
  seal(end);
  transfer();
  seal(100);
  expect(outcomesAt()).toBe(expected);
});

test("deposed appends: an epoch that may have lost data acknowledges nothing", () => {
  const { seal, outcomesAt } = depose();
  seal(11, true);
  expect(outcomesAt()).toBe("failed discarded");
});

test("deposed appends: an epoch that was trimmed away acknowledges nothing", () => {
  const { seal, trim, outcomesAt } = depose();
  seal(12);
  trim(12);
  expect(outcomesAt()).toBe("failed failed");
});

test("deposed appends: the wait for a seal is bounded, and starts after a pause", () => {
  const { outcomesAt } = depose();
  expect(outcomesAt(60_000)).toBe("");
  expect(outcomesAt(60_000 + openWaitMsMax - 1)).toBe("");
  expect(outcomesAt(60_000 + openWaitMsMax)).toBe("failed failed");
});
