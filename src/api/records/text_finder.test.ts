import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { TextFinder } from "./text_finder.ts";

test("search: text is found where a search of lowercase strings finds it", async () => {
  const unit = fc.constantFrom("111", ...Array.from("aAb1éÉрРЀ😀"));
  await fc.assert(
    fc.property(
      fc.string({ unit, maxLength: 40, size: "max" }),
      fc.string({ unit, minLength: 1, maxLength: 3 }),
      (haystack, text) => {
        const index = haystack.toLowerCase().indexOf(text.toLowerCase());
        expect(new TextFinder(text).find(Buffer.from(haystack))).toBe(
          index < 0 ? Infinity : Buffer.byteLength(haystack.slice(0, index)),
        );
      },
    ),
    { numRuns: 1000 },
  );
});
