import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { countUsed, formatGaps, gapsIn, type OffsetGaps, shiftOffset } from "./offset_gaps.ts";

const gapsArbitrary = fc
  .array(fc.tuple(fc.nat(4), fc.integer({ min: 1, max: 5 })), { maxLength: 4 })
  .map((parts): OffsetGaps => {
    let to = 0;
    return parts.map(([used, unused]) => ({ from: to + used, to: (to += used + unused) }));
  });

test("offset gaps: counts and shifts agree with a list of the used offsets", async () => {
  await fc.assert(
    fc.property(gapsArbitrary, fc.nat(40), fc.nat(40), (gaps, from, to) => {
      const used = [...new Array(100).keys()].filter((offset) =>
        gaps.every((gap) => offset < gap.from || offset >= gap.to),
      );
      const between = used.filter((offset) => from <= offset && offset < to);
      expect(countUsed(gaps, from, to)).toBe(between.length);
      expect(shiftOffset(gaps, to, -between.length)).toBe(between[0] ?? to);
      expect(shiftOffset(gaps, from, between.length)).toBe((between.at(-1) ?? from - 1) + 1);
    }),
    { seed: 1, numRuns: 1000 },
  );
});

test("offset gaps: the config has each partition's gaps, and ignores impossible ones", async () => {
  await fc.assert(
    fc.property(fc.array(gapsArbitrary, { maxLength: 5 }), (all) => {
      expect(all.map((_, partition) => gapsIn(formatGaps(all), partition))).toEqual(all);
    }),
    { seed: 1 },
  );
  expect(gapsIn("7 10+5 12 20+99999999999999999", 0)).toEqual([{ from: 10, to: 15 }]);
});
