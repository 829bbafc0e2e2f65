import { expect, test } from "bun:test";
import { type IdDigest, none } from "./job_options.ts";
import { JobTable } from "./job_table.ts";

test.each([
  ["its 53 bits", { id: 2 ** 40 + 1, idCheck: 7 }],
  ["its other 32 bits", { id: 1, idCheck: 7 + 2 ** 20 }],
])("job table: an ID whose digest differs only in %s is another ID", (_, other: IdDigest) => {
  const table = new JobTable(1);
  const first = { id: 1, idCheck: 7 };
  const options = { key: none, priority: 3, attempts: 0, backoffMs: none, isChecked: false };
  const firstRow = table.add(10, { ...options, ...first });
  expect(table.firstOf(other)).toBe(none);
  const otherRow = table.add(11, { ...options, ...other });
  expect([table.allOf(first), table.allOf(other)]).toEqual([[firstRow], [otherRow]]);
  expect(table.isFirstOfId(otherRow)).toBe(true);
});
