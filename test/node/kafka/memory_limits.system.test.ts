// A node whose server.memory_limit was lowered explains which stored batches it cannot serve.

import { expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { cli } from "../../harness/process/cli.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { Server } from "../../harness/servers/server.ts";

test("memory: the CLI, HTTP, health and the log name the limit that a stored batch needs", async () => {
  const before = await Server.start({ node: { "server.memory_limit": "2GiB" } });
  const node = { "server.memory_limit": "512MB", "server.http_addr": "127.0.0.1:0" };
  const after = await Server.create({ node, dataDir: before.dataDir });
  try {
    await cli(["topic", "create", "t", "-c", "max.message.bytes=40MB", "-b", before.address]);
    {
      await using client = new Client({ bootstrap: [before.address] });
      const producer = client.producer({ compression: "none" });
      await producer.send({ topic: "t", partition: 0, value: new Uint8Array(30_000_000) });
    }
    await before.stop();
    await after.start();
    const needed = /batch of 300000\d\d bytes.* needs a server.memory_limit of at least 576MiB/;
    const run = (...args: string[]) => cli([...args, "-b", after.address]);
    expect((await run("consume", "t", "-p", "0", "--from", "0", "-n", "1")).err).toMatch(needed);
    expect(await run("health")).toMatchObject({ code: 1, err: expect.stringMatching(needed) });
    expect(after.log()).toMatch(/"topic":"t","partition":0,"offset":0,"bytes":300000.*576MiB/);
    expect(after.log()).not.toContain("memory exhausted");
    const [, base] = /HTTP\s+(http:\S+)/.exec(after.log()) ?? [];
    expect(await (await fetch(`${base}/v1/topics/t/records?from=0:0`)).json()).toMatchObject({
      type: expect.stringContaining("too-expensive"),
      detail: expect.stringMatching(needed),
      next: 1,
    });
  } finally {
    await after.dispose();
    await before.dispose();
  }
}, 30_000);

test("memory: nodes with different limits get a warning, and stay healthy", async () => {
  const cluster = await Cluster.start(2, {
    settingsOf: (id) => ({ "server.memory_limit": id === 1 ? "1GiB" : "512MB" }),
  });
  try {
    const run = (...args: string[]) => cli([...args, "-b", cluster.servers.get(1)?.address ?? ""]);
    const warning = /node 1 accepts batches of up to \d+ bytes, but node 2 only 3634790/;
    expect(await run("health")).toMatchObject({ code: 0, err: expect.stringMatching(warning) });
    expect((await run("doctor")).out).toMatch(warning);
    const { err } = await run("topic", "create", "t", "-r", "2", "-c", "max.message.bytes=40MB");
    expect(err).toContain("node 2 has memory for (3634790 bytes)");
  } finally {
    await cluster.dispose();
  }
}, 30_000);
