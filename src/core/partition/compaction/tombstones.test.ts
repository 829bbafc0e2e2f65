import { expect, test } from "bun:test";
import type { TombstoneAge } from "../../../contracts/log/prefix.ts";
import { addTombstones, expiredOf } from "./tombstones.ts";

test("tombstones: with many passes, ages stay bounded and expiry is never early or far behind", () => {
  const retentionMs = 500;
  let ages: readonly TombstoneAge[] = [];
  let expired = 0;
  // Each millisecond, a pass adds one offset.
  for (let now = 1; now <= 2000; now += 1) {
    ages = ages.map((age) => ({ ...age, ageMs: age.ageMs + 1 }));
    expired = expiredOf(ages, retentionMs, Infinity).at(-1)?.end ?? expired;
    ages = addTombstones(
      ages.filter(({ end }) => end > expired),
      now - 1,
      now,
      Infinity,
    );
    expect(ages.map(({ start }) => start)).toEqual([
      expired,
      ...ages.slice(0, -1).map(({ end }) => end),
    ]);
    expect(ages.length).toBeLessThanOrEqual(32);
    if (now >= retentionMs) expect(now - expired).toBeWithin(retentionMs, 1.1 * retentionMs);
  }
});
