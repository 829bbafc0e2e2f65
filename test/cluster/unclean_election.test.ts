// `pyralog topic elect-unclean` and its HTTP route, on real nodes.

import { expect, test } from "bun:test";
import { ClusterFixture } from "../harness/servers/cluster_fixture.ts";
import { until } from "../harness/until.ts";
import { cli } from "../harness/process/cli.ts";
import { get, type HttpResult, jsonType, send, slugOf } from "../node/http/http.ts";

test("cluster: an unclean election resumes a partition after saying what may be lost", async () => {
  const fixture = await ClusterFixture.start(3, 1);
  try {
    const { admin } = fixture.client;
    const configs = { "min.insync.replicas": "1", "pyralog.write.quorum.floor": "none" };
    await admin.createTopic({ name: "t", partitions: 1, replicas: 3, configs });
    const elect = (...args: string[]) => fixture.runCli("topic", "elect-unclean", "t/0", ...args);
    const leaderOf = async () => (await admin.topic("t")).partitions[0]?.leader ?? -1;
    expect((await elect()).err).toContain("needs no unclean election");

    const leader = await leaderOf();
    await fixture.cluster.server(leader).kill9();
    await until("the election is needed", async () =>
      (await elect("--dry-run")).out.includes('"isNeeded": true'),
    );
    const unconfirmed = await elect();
    expect(JSON.parse(unconfirmed.out)).toMatchObject({ offlineNodes: [leader] });
    expect(unconfirmed.err).toContain("accept this loss?");
    expect((await elect("--yes")).err).toContain("t/0 is resuming");
    await until("the partition has a leader", async () =>
      fixture.running.includes(await leaderOf()),
    );
    const counts = await Promise.all(
      fixture.running.map(async (id) =>
        (await fixture.cluster.metrics(id)).get("pyralog_unclean_elections_total"),
      ),
    );
    expect(counts).toEqual([1, 0]);
  } finally {
    await fixture.dispose();
  }
}, 120_000);

test("cluster: no reader skips the records that get the offsets which an unclean election has lost", async () => {
  const fixture = await ClusterFixture.start(3, 1, {
    "kafka.offsets_topic_num_partitions": 1,
    "replication.rebuild_delay_ms": 600_000,
  });
  try {
    const { client, cluster } = fixture;
    await client.admin.createTopic({ name: "t", partitions: 3, replicas: 1 });
    const { partitions } = await client.admin.topic("t");
    const lost = partitions.findIndex(({ leader }) => leader === 3);
    const intact = (lost + 1) % 3;
    const base = /HTTP\s+(http:\S+)/.exec(cluster.server(1).log())?.[1];
    const url = `${base}/v1/topics/t/records`;
    const read = (partition: number, from: string) =>
      get(`${url}?${new URLSearchParams({ partition: `${partition}`, from }).toString()}`);
    const write = async (partition: number, values: string) => {
      const records = Array.from(values, (value) => ({ partition, value }));
      const headers = { ...jsonType, "idempotency-key": values };
      await until(
        "it is written",
        async () => (await send(url, "POST", { records }, headers)).status === 200,
      );
    };
    const valuesOf = ({ body }: HttpResult) =>
      body.records.map(({ value }: { value: string }) => value).join("");
    const poll = async () => {
      const polled = await send(`${base}/v1/groups/http/poll`, "POST", {
        topic: "t",
        waitMs: 10_000,
      });
      await send(`${base}/v1/groups/http/ack`, "POST", { lease: polled.body.lease });
      return valuesOf(polled);
    };
    const consume = (...args: string[]) =>
      cli(["consume", "t", "--format", "%s", ...args, "-b", cluster.server(1).address]);

    await write(lost, "ab");
    const saved = (await read(lost, "earliest")).body.next;
    const savedIntact = (await read(intact, "earliest")).body.next;
    expect(await poll()).toBe("ab");
    expect((await consume("-g", "own")).out).toBe("ab");
    const waiting = get(`${url}?partition=${intact}&from=${savedIntact}&wait=60s`);

    await cluster.wipe(3);
    await until("the election is held", async () =>
      (await fixture.runCli("topic", "elect-unclean", `t/${lost}`, "--yes")).err.includes(
        "resuming",
      ),
    );
    await write(lost, "cde");
    const rejected = await read(lost, saved);
    expect([rejected.status, slugOf(rejected)]).toEqual([410, "position-lost"]);
    expect(valuesOf(await read(lost, rejected.body.resumeFrom))).toBe("cde");
    expect(await consume("--from", saved)).toMatchObject({ code: 1, out: "" });
    expect(await poll()).toBe("cde");
    expect((await consume("-g", "own")).out).toBe("cde");

    await write(intact, "f");
    expect(valuesOf(await read(intact, savedIntact))).toBe("f");
    expect(valuesOf(await waiting)).toBe("f");
    expect((await read(intact, (await waiting).body.next)).body).toMatchObject({ records: [] });
  } finally {
    await fixture.dispose();
  }
}, 120_000);
