// Starts one Pyralog node, and one Redis for BullMQ. Both sync every write to disk.

import { join, resolve } from "node:path";
import { bundleForNode } from "../../release/archive/node_bundle.ts";
import { Child, freePort, output, scratchDir } from "../../test/harness/process/child.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { cached, needTool, npmInstall, root } from "../../test/harness/tools/tools.ts";
import { until } from "../../test/harness/until.ts";

const packages = { bullmq: "6.9.14", ioredis: "6.2.0" };

async function startNode(executable?: string) {
  const httpAddress = `127.0.0.1:${freePort()}`;
  const server = await Server.create({ node: { "server.http_addr": httpAddress } });
  if (executable !== undefined) server.executable = [resolve(executable)];
  await server.start();
  const label = executable === undefined ? "pyralog" : "baseline";
  const { address, pid } = server;
  return { server, target: { system: "pyralog", label, address, httpAddress, pid } };
}

/**
 * `run` starts `script` on Node with a system and further options as JSON, and returns its output.
 * `baseline` is the path of another Pyralog executable, which becomes a third system.
 */
export async function startQueueSystems(script: string, baseline?: string) {
  const node = needTool("node", "nodejs");
  const folder = scratchDir("bench-queue");
  const bundle = join(folder, "client.mjs");
  await bundleForNode(join(root, "src/client/client.ts"), bundle);
  const home = cached(
    `bullmq-${packages.bullmq}`,
    (scratch) => (npmInstall(scratch, packages), scratch),
  );
  const port = freePort();
  const redis = new Child({
    command: [
      ...[needTool("redis-server", "redis-server"), "--bind", "127.0.0.1", "--port", `${port}`],
      ...["--dir", folder, "--save", "", "--appendonly", "yes", "--appendfsync", "always"],
    ],
    logPath: join(folder, "redis.log"),
  });
  const own = await startNode();
  const nodes = [own, ...(baseline === undefined ? [] : [await startNode(baseline)])];
  await until("Redis is ready", () => redis.log().includes("Ready to accept"));
  const bullmq = Bun.resolveSync("bullmq", home);
  const systems = [
    ...nodes.map(({ target }) => ({ ...target, entry: bundle })),
    {
      system: "bullmq",
      label: "bullmq",
      entry: bullmq,
      address: `127.0.0.1:${port}`,
      pid: redis.pid,
    },
  ];
  return {
    systems,
    node: { server: own.server, target: { ...own.target, entry: bundle } },
    run: (target: (typeof systems)[number], options: object): Promise<string> =>
      output([node, script, JSON.stringify({ ...target, ...options })], { timeoutMs: 900_000 }),
    async [Symbol.asyncDispose](): Promise<void> {
      await Promise.all([redis.stop(), ...nodes.map(({ server }) => server.dispose())]);
    },
  };
}
