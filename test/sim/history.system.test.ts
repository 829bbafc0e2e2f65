import { expect, test } from "bun:test";
import { join } from "node:path";
import type { HistoryWork } from "./scaling/history.ts";

test("history: 100 times the epochs take at most 1.5 times the messages and statements", async () => {
  // A child process, because the core is instrumented as it loads.
  const main = join(import.meta.dir, "scaling/history_main.ts");
  const [young, old]: [HistoryWork, HistoryWork] =
    await Bun.$`BUN_JSC_useFTLJIT=0 ${process.execPath} ${main}`.json();
  for (const event of ["failover", "start", "rebuild"] as const)
    for (const count of ["messages", "statements"] as const)
      expect(old[event][count] / young[event][count], `${event}: ${count}`).toBeLessThan(1.5);
}, 600_000);
