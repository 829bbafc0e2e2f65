// Upgrades from releases before the previous one, with their own executables, which the tests build.

import { expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { featureLevelMin } from "../../../src/core/metadata/metadata.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli, RunningCli } from "../../harness/process/cli.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { Server } from "../../harness/servers/server.ts";
import { buildRelease } from "../../harness/tools/releases.ts";
import { until } from "../../harness/until.ts";
import { expectStartToNeedConsent, unpack } from "./archives.ts";
import { digestOf, GoldenCluster } from "./golden_cluster.ts";

const commits = { "0.1.0": "5ad92948", "0.3.0": "9256daa7", "0.7.0": "4f15af09" };
const testMsMax = 900_000;

async function exportOf(address: string): Promise<string[]> {
  const { code, out } = await cli(["export", "orders", "--bootstrap", address]);
  expect(code).toBe(0);
  return out.trim().split("\n").sort();
}

async function writeOrders({ address }: Server, replicas: number): Promise<void> {
  await using client = new Client({ bootstrap: [address] });
  await client.admin.createTopic({ name: "orders", partitions: 3, replicas });
  const producer = client.producer();
  const send = (i: number) => producer.send({ topic: "orders", partition: i % 3, value: `${i}` });
  await Promise.all(Array.from({ length: 30 }, (_, i) => send(i)));
  await client.admin.deleteRecords("orders", 0, 4);
  await client.admin.groups.commit("billing", [{ topic: "orders", partition: 0, offset: 7 }]);
}

async function expectOrders({ address }: Server, records: readonly string[]): Promise<void> {
  await using client = new Client({ bootstrap: [address] });
  expect(records).toHaveLength(26);
  expect(await exportOf(address)).toEqual([...records]);
  expect(await client.admin.groups.offsets("billing")).toMatchObject([{ partition: 0, offset: 7 }]);
  const sent = await client.producer().send({ topic: "orders", partition: 0, value: "new" });
  expect(sent.offset).toBe(10);
}

test(
  "old releases: a node of 0.7.0 that still runs is rejected, and joins once it is upgraded",
  async () => {
    await using cleanup = new AsyncDisposableStack();
    const cluster = await Cluster.start(3, { executable: [buildRelease(commits["0.7.0"])] });
    cleanup.defer(() => cluster.dispose());
    const first = cluster.server(1);
    const second = cluster.server(2);
    const last = cluster.server(3);
    await writeOrders(first, 3);
    const records = await exportOf(first.address);
    const upgrade = async (...servers: Server[]) => {
      for (const server of servers) await server.stop();
      for (const server of servers) {
        server.executable = null;
        await server.launch();
      }
      await Promise.all(servers.map((server) => server.whenReady()));
    };
    process.env["PYRALOG_CLUSTER_UPGRADE_TO_LEVEL"] = `${featureLevelMin}`;
    cleanup.defer(() => void delete process.env["PYRALOG_CLUSTER_UPGRADE_TO_LEVEL"]);
    await upgrade(first, second);
    await until("the old node is rejected", () => last.log().includes('"feature-level"'));
    await using client = new Client({ bootstrap: [first.address] });
    const online = async () => (await client.admin.cluster()).nodes.length;
    await until("the old node is fenced", async () => (await online()) === 2);
    await expectOrders(first, records);
    await upgrade(last);
    const health = ["health", "--bootstrap", first.address];
    await until("the cluster is healthy", async () => (await cli(health)).code === 0);
  },
  testMsMax,
);

// While a node checks the level, its storage engine already seals and merges the segments of this archive.
test(
  "old releases: 0.3.0 has all its records after a start of this version without consent",
  async () => {
    await using cleanup = new AsyncDisposableStack();
    const scratch = cleanup.adopt(scratchDir("golden"), removeScratchDir);
    const [folder, { state }] = await unpack(scratch, "0.3.0.tar.zst");
    await expectStartToNeedConsent(folder, 3);
    const executable = [buildRelease(commits["0.3.0"])];
    await using cluster = await GoldenCluster.start(folder, { executable });
    for (const [name, { committed }] of Object.entries(state.topics))
      expect(digestOf(await cluster.read(name))).toBe(committed);
    for (const server of cluster.nodes.servers.values())
      expect(server.log()).not.toMatch(/"event":"[^"]*(corrupt|unreadable)/);
  },
  testMsMax,
);

test(
  "old releases: the mirror moves the records and groups of 0.1.0, as the node's error says",
  async () => {
    await using cleanup = new AsyncDisposableStack();
    const create = async () => cleanup.adopt(await Server.create(), (each) => each.dispose());
    const old = await create();
    const current = await create();
    old.executable = [buildRelease(commits["0.1.0"])];
    await old.start();
    await writeOrders(old, 1);
    const records = await exportOf(old.address);
    await old.stop();
    const settings = [`data_dir=${old.dataDir}`, "bind_addr=127.0.0.1:0", "http_addr=off"];
    const { err } = await cli(settings.flatMap((each) => ["--set", `server.${each}`]));
    expect(err).toMatch(/format version 1.*pyralog mirror --from.*pyralog mirror promote --from/);

    await Promise.all([old.start(), current.start()]);
    const clusters = ["--from", old.address, "--bootstrap", current.address];
    const mirror = new RunningCli(["mirror", ...clusters]);
    cleanup.defer(async () => {
      mirror.signal("SIGTERM");
      await mirror.waitForExit();
    });
    const verify = ["mirror", "verify", ...clusters];
    await until("the copy is complete", async () => (await cli(verify)).code === 0);
    expect(await cli(["mirror", "promote", ...clusters, "--topics", "orders"])).toMatchObject({
      code: 0,
    });
    await expectOrders(current, records);
  },
  testMsMax,
);
