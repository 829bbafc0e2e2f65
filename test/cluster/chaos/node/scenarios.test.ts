// A few rounds of each single-node fault. The long tier runs many more.

import { expect, test } from "bun:test";
import { testsKafka } from "../../../harness/servers/server.ts";
import { fullDisk, kills, powercut, powercutUnsynced } from "./scenarios.ts";
import { powercutReclaim, reclaimFullDisk } from "./reclaim.ts";
import { noViolations } from "../../../harness/history.ts";

const rounds = 3;
const controlsMax = 10;
const testMsMax = 600_000;
const seed = 20_260_101;

const variants = [
  ["ext4", "mixed"],
  ["xfs", "mixed"],
] as const;
for (const [fs, io] of variants) {
  test(
    `chaos: power failures lose nothing that was acknowledged (${fs}, ${io})`,
    async () => {
      const summary = await powercut(fs, io, rounds, seed);
      expect(summary.messages).toEqual([]);
      expect(summary).toMatchObject(noViolations());
      expect(summary.acked).toBeGreaterThan(0);
      expect(summary.commitsAcked).toBeGreaterThan(0);
    },
    testMsMax,
  );
}

test(
  "chaos: kill -9 loses nothing that was acknowledged",
  async () => {
    const summary = await kills(rounds, seed);
    expect(summary.messages).toEqual([]);
    expect(summary).toMatchObject(noViolations());
    expect(summary.acked).toBeGreaterThan(0);
    expect(summary.commitsAcked).toBeGreaterThan(0);
  },
  testMsMax,
);

// Apache Kafka has no segment merge, and exits when its disk is full.
if (!testsKafka) {
  test(
    "chaos: power cuts during merges and compaction lose nothing",
    async () => {
      const summary = await powercutReclaim("ext4", "auto", 4, seed);
      expect(summary.compactedAway).toBeGreaterThan(0);
    },
    testMsMax,
  );

  test(
    "[long] chaos: merges free a full disk on which every segment has live records",
    async () => {
      expect(await reclaimFullDisk(seed)).toBe(0);
    },
    testMsMax,
  );

  test(
    "chaos: the node survives a full disk without loss and accepts writes once space is freed",
    async () => {
      const summary = await fullDisk(rounds, seed);
      expect(summary.messages).toEqual([]);
      expect(summary).toMatchObject(noViolations());
      expect(summary.acked).toBeGreaterThan(0);
      expect(summary.rejectedBatches).toBeGreaterThan(0);
      expect(summary.fullStarts).toBeGreaterThan(0);
    },
    testMsMax,
  );
}

test(
  "chaos: power failures do lose what was acknowledged before it was synced (control)",
  async () => {
    // A power loss right after a flush loses nothing, so retry with other seeds.
    let lost = 0;
    for (let attempt = 0; lost === 0 && attempt < controlsMax; attempt += 1)
      ({ lost } = await powercutUnsynced(rounds, seed + attempt, !testsKafka));
    expect(lost).toBeGreaterThan(0);
  },
  testMsMax,
);
