// The procedure of docs/operations/upgrades.md, between this version and a patched copy of its sources.

import { expect, test } from "bun:test";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client } from "../../src/client/client.ts";
import { featureLevelMax as level } from "../../src/core/metadata/metadata.ts";
import { ExitCode } from "../../src/server/process/exit.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { root } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";

/** The next version has one more level, at which it writes a metadata record that this one rejects. */
function buildNextVersion(folder: string): readonly string[] {
  for (const name of ["src", "proto", "package.json"])
    cpSync(join(root, name), join(folder, name), { recursive: true });
  for (const name of ["node_modules", "zig-out"]) symlinkSync(join(root, name), join(folder, name));
  const patch = (path: string, pattern: RegExp, replacement: string): void => {
    const source = readFileSync(join(folder, path), "utf8");
    expect(source).toMatch(pattern);
    writeFileSync(join(folder, path), source.replace(pattern, replacement));
  };
  patch("package.json", /"version": "[^"]+"/, '"version": "99.0.0"');
  patch(
    "src/core/metadata/plan/plan_features.ts",
    /featureLevelMax = \d+/,
    `featureLevelMax = ${level + 1}`,
  );
  patch(
    "proto/records/metadata.ts",
    /metadataTables = {/,
    '$& next: { type: 99, table: record("NextRecord", {}) },',
  );
  patch(
    "src/core/metadata/plan/plan_nodes.ts",
    /const message = detectRollback/,
    `if (image.featureLevel > ${level}) records.push({ kind: "next" }); $&`,
  );
  return [process.execPath, join(folder, "src/main.ts")];
}

test("upgrade: nodes roll forward and back under load until the upgrade is finalized", async () => {
  const folder = scratchDir("next-version");
  const next = buildNextVersion(folder);
  const cluster = await Cluster.start(3, { node: { "server.http_addr": "127.0.0.1:0" } });
  let isRunning = true;
  try {
    await using client = new Client({
      bootstrap: [1, 2, 3].map((id) => cluster.server(id).address),
      retryMs: 60_000,
    });
    await client.admin.createTopic({ name: "t", partitions: 3 });
    const producer = client.producer({ lingerMs: 0 });
    let sent = 0;
    const load = (async () => {
      for (; isRunning; sent += 30) {
        await Promise.all(
          Array.from({ length: 30 }, (_, i) =>
            producer.send({ topic: "t", partition: i % 3, value: `${sent + i}` }),
          ),
        );
        await Bun.sleep(20);
      }
    })();
    let restarted = 1;
    const roll = async (executable: readonly string[] | null, ...ids: number[]): Promise<void> => {
      for (restarted of ids) {
        const server = cluster.server(restarted);
        if (server.running) await server.stop();
        server.executable = executable;
        await server.start();
        const before = sent;
        await until("writes continue", () => sent > before + 30);
      }
    };
    const upgrade = (...args: string[]) => {
      const [, http = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(restarted).log()) ?? [];
      return cli(["cluster", "upgrade", ...args, "--http", http, "-o", "json"]);
    };
    const stateAfter = async (...args: string[]): Promise<unknown> =>
      JSON.parse((await upgrade(...args)).out);

    await roll(next, 1, 2);
    expect(await stateAfter("status")).toMatchObject({
      state: "mixed",
      nodes: [{ version: "99.0.0" }, {}, { featureLevelMax: level }],
    });
    expect((await upgrade("finalize", "--yes")).err).toContain("first upgrade or remove node 3");
    await roll(next, 3);
    expect(await stateAfter("finalize", "--dry-run")).toMatchObject({
      state: "ready",
      featureLevel: level,
    });
    await roll(null, 3, 2, 1);
    expect(await stateAfter("status")).toMatchObject({ state: "finalized", featureLevel: level });
    await roll(next, 1, 2, 3);
    expect(await stateAfter("finalize", "--yes")).toMatchObject({
      state: "finalized",
      featureLevel: level + 1,
    });

    expect(await roll(null, 3).catch(String)).toContain("start a newer version");
    expect(await cluster.server(3).exited).toBe(ExitCode.usage);
    await roll(next, 3);

    isRunning = false;
    await load;
    const values: number[] = [];
    for await (const { records } of client.consumer([{ topic: "t" }], { untilEnd: true }))
      values.push(...records.map(({ value }) => Number(Buffer.from(value ?? []).toString())));
    expect(values.sort((a, b) => a - b)).toEqual(Array.from({ length: sent }, (_, i) => i));
  } finally {
    isRunning = false;
    await cluster.dispose();
    removeScratchDir(folder);
  }
}, 240_000);
