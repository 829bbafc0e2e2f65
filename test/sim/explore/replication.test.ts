// A search returns only when it has visited every state.

import { expect, test } from "bun:test";
import { Explorer, models } from "./replication.ts";

const testMsMax = 600_000;

for (const name of [
  "failover-older-disk",
  "failover-empty-disk",
  "catch-up-while-writing",
] as const)
  test(
    `replication explorer: every state with one record is safe (${name})`,
    () => {
      expect(new Explorer({ ...models[name], records: 1 }).run().goals).toBeGreaterThan(0);
    },
    testMsMax,
  );

for (const [name, model] of Object.entries(models))
  test(
    `[long] replication explorer: every state is safe (${name})`,
    () => {
      expect(new Explorer(model).run().goals).toBeGreaterThan(0);
    },
    testMsMax,
  );
