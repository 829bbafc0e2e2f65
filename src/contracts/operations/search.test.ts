import { expect, test } from "bun:test";
import { rangesPattern } from "./search.ts";

test("search: ranges can end with a topic's tag, also that of a recovered topic", () => {
  const ranges = ["0:1-5,2:0-9", "0:1-5@iqBS1Y", "0:1-5@iqBS1Y.x7-Qz_", "0:1-5@iqBS1Y.", "0:1"];
  const pattern = new RegExp(rangesPattern);
  expect(ranges.map((each) => pattern.test(each))).toEqual([true, true, true, false, false]);
});
