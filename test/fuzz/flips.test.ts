// A few bit flips in each class of bytes. `bun test/fuzz/flips.ts` runs many more.

import { expect, test } from "bun:test";
import { flips } from "./flips.ts";
import { classes } from "./store/image.ts";

/** Three directories, each class in turn, four times. */
const count = 3 * classes.length * 4;

test(`chaos: a bit flip is harmless or corrupts one batch, which is reported (${count} flips)`, async () => {
  const report = await flips(20_260_101, count);
  for (const each of classes) expect(report.classes[each].flips).toBe(12);
  expect(report.classes.payload.corrupt).toBe(12);
  expect(report.classes.unused.corrupt).toBe(0);
  expect(report.whileOpen).toBeGreaterThan(0);
}, 240_000);
