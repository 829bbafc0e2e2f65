import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { SortedNames } from "./sorted_names.ts";

test("sorted names: merging any changes gives the same as sorting", async () => {
  const name = fc.stringMatching(/^[a-d]{1,2}$/);
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.array(name), name)), (rounds) => {
      const map = new Map<string, null>();
      const names = new SortedNames(map);
      for (const [changes, first] of rounds) {
        for (const each of changes) {
          if (!map.delete(each)) map.set(each, null);
          names.onChange(each);
        }
        const sorted = [...map.keys()].sort();
        expect(names.all()).toEqual(sorted);
        expect(names.from(first, 3)).toEqual(sorted.filter((each) => each >= first).slice(0, 3));
      }
    }),
    { seed: 1 },
  );
});
