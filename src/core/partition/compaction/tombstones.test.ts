import { expect, test } from "bun:test";
import type { TombstoneAge } from "../../../contracts/log/prefix.ts";
import { addTombstones, expiredBelow } from "./tombstones.ts";

test("tombstones: with many passes, ages stay bounded and expiry is never early or far behind", () => {
  const retentionMs = 500;
  let ages: readonly TombstoneAge[] = [];
  let expired = 0;
  // Each millisecond, a pass adds one offset.
  for (let now = 1; now <= 2000; now += 1) {
    ages = ages.map(({ end, ageMs }) => ({ end, ageMs: ageMs + 1 }));
    expired = Math.max(expired, expiredBelow(ages, retentionMs));
    ages = addTombstones(
      ages.filter(({ end }) => end > expired),
      now,
    );
    expect(ages.length).toBeLessThanOrEqual(32);
    if (now >= retentionMs) expect(now - expired).toBeWithin(retentionMs, 1.1 * retentionMs);
  }
});
