import { expect, test } from "bun:test";
import type { TombstoneAge } from "../../../contracts/log/prefix.ts";
import { addTombstones, expiredOf } from "./tombstones.ts";

test.each([
  [32, false, 1.1],
  [4, true, 2],
])(
  "tombstones: with many passes, expiry is never early or far behind (%d ages)",
  (countMax, isMetadataFull, ratioMax) => {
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
        isMetadataFull,
      );
      expect(ages.map(({ start }) => start)).toEqual([
        expired,
        ...ages.slice(0, -1).map(({ end }) => end),
      ]);
      expect(ages.length).toBeLessThanOrEqual(countMax);
      if (now >= retentionMs) expect(now - expired).toBeWithin(retentionMs, ratioMax * retentionMs);
    }
  },
);
