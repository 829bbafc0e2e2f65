// franz-go sends a backlog in requests that are larger than the smallest node can hold (ADR 157).

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { largestRequestOf, planMemory } from "../../../src/limits/memory_plan.ts";
import { output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { peakRssBytes } from "../../harness/process/proc.ts";
import { Server } from "../../harness/servers/server.ts";
import { needTool } from "../../harness/tools/tools.ts";

const memoryLimit = 512e6;

test("franz-go: a backlog of 300 MB reaches the smallest node, once and in order", async () => {
  await using cleanup = new AsyncDisposableStack();
  const program = join(cleanup.adopt(scratchDir("franz-go"), removeScratchDir), "backlog");
  const build = ["build", "-buildvcs=false", "-o", program, "./backlog"];
  await output([needTool("go", "golang-go"), ...build], {
    cwd: join(import.meta.dir, "go_readers"),
  });
  const server = await Server.start({ node: { "server.memory_limit": "512MB" } });
  cleanup.defer(() => server.dispose());
  const client = cleanup.use(new Client({ bootstrap: [server.address] }));
  await client.admin.createTopic({ name: "backlog", partitions: 60 });
  const report = await output([program, server.address, "backlog", "300"]);
  const [count, requestBytes] = report.split(" ").map(Number);
  const peakBytes = peakRssBytes(server.pid);
  console.log(`largest request: ${requestBytes} bytes, peak memory: ${peakBytes} bytes`);
  const consumer = client.consumer([{ topic: "backlog" }]);
  await consumer.start();
  expect([count, consumer.positions.reduce((sum, { end }) => sum + end, 0)]).toEqual([
    30_000, 30_000,
  ]);
  expect(requestBytes).toBeGreaterThan(2 * largestRequestOf(planMemory(memoryLimit)));
  expect(peakBytes).toBeLessThan(memoryLimit);
  expect(server.log()).not.toContain("connection-closed");
}, 900_000);
