// The restart probe's wait, without a node.

import { expect, test } from "bun:test";
import { monitoringRoutes } from "./monitoring.ts";

test("http: /restartz holds at most 64 requests until the node is safe to stop", async () => {
  let safe = false;
  const app = monitoringRoutes({
    metrics: () => Promise.resolve(""),
    notReadyReasons: () => [],
    checkRestart: () => Promise.resolve({ safe, reasons: [], warnings: [] }),
  });
  const responses = Array.from({ length: 65 }, () =>
    app.handle(new Request("http://localhost/restartz?waitSeconds=3600")),
  );
  expect((await Promise.race(responses)).status).toBe(503);
  safe = true;
  expect((await Promise.all(responses)).filter(({ ok }) => ok)).toHaveLength(64);
});
