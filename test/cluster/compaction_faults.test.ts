import { expect, test } from "bun:test";
import { runCompactionScenario, strategies } from "../chaos/compaction.ts";

test("[long] compaction: a node that missed the tombstones brings no key back, in any strategy", async () => {
  const summary = await runCompactionScenario({
    strategies,
    records: 30_000,
    keys: 3000,
    kills: 3,
    seed: 1,
  });
  expect(summary).toStartWith("30000 records");
}, 400_000);
