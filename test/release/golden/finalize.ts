// `bun run golden:finalize ARCHIVE...` has the previous release finalize the cluster in each archive,
// and writes VERSION-finalized.tar.zst. The expected state stays as the archive's own release recorded it.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { previousExecutable, previousRelease } from "../../harness/tools/releases.ts";
import { until } from "../../harness/until.ts";
import { GoldenCluster, peerHost, writeArchive } from "./golden_cluster.ts";
import { machineId, machineSettings } from "./workload.ts";

const executable = [previousExecutable()];

async function finalize(folder: string): Promise<void> {
  // The nodes' clocks continue from the last snapshot, or the open transaction would time out.
  const snapshots = readdirSync(join(folder, "bucket/snapshots"), { recursive: true }).join();
  const stoppedAt = Math.max(...(snapshots.match(/\d{13}/g) ?? []).map(Number));
  process.env["GOLDEN_CLOCK_AHEAD_MS"] = `${stoppedAt + 10_000 - Date.now()}`;
  process.env["BUN_OPTIONS"] = `--preload=${join(import.meta.dir, "future_clock.ts")}`;
  await using cluster = await GoldenCluster.start(folder, { executable, peerHost });
  // Every registered node must have run this release, and the archive lacks this machine's files.
  if ((await cluster.registrations()).some(({ node }) => node === machineId)) {
    const settings = { ...machineSettings(peerHost), "cluster.replace_node": true };
    const machine = await cluster.nodes.add(machineId, settings);
    await until("all nodes run this release", async () =>
      Bun.deepMatch({ state: "ready" }, Object(await cluster.http("GET", "/v1/cluster/upgrade"))),
    );
    await machine.stop();
  }
  await cluster.http("POST", "/v1/cluster/upgrade/finalize");
  for (const id of [1, 2, 3])
    await until(`node ${id} has the new level`, async () => {
      const metrics = await cluster.nodes.metrics(id);
      return (
        metrics.get('pyralog_feature_level{kind="finalized"}') === previousRelease.featureLevel
      );
    });
  await Promise.all([1, 2].map((id) => cluster.nodes.server(id).stop()));
}

for (const archive of process.argv.slice(2)) {
  const folder = scratchDir("golden");
  await Bun.$`tar -x -C ${folder} < ${Bun.zstdDecompressSync(readFileSync(archive))}`;
  await finalize(folder);
  await writeArchive(folder, archive.replace(/(-finalized)?\.tar\.zst$/, "-finalized.tar.zst"));
  removeScratchDir(folder);
}
