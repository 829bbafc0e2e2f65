import { expect, test } from "bun:test";
import { join } from "node:path";
import type { FailoverWork } from "./scaling/failover.ts";

test("failover: an idle partition takes at most 6,300 statements, 0.2 frames and no read", async () => {
  // A child process, because the core is instrumented as it loads.
  const main = join(import.meta.dir, "scaling/failover_main.ts");
  const work: FailoverWork = await Bun.$`BUN_JSC_useFTLJIT=0 ${process.execPath} ${main}`.json();
  expect(work.statements).toBeWithin(1, 6300);
  expect(work.frames).toBeLessThanOrEqual(0.2);
  expect(work.reads).toBe(0);
}, 600_000);
