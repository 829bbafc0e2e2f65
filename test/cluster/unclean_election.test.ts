// `pyralog topic elect-unclean` and its HTTP route, on real nodes.

import { expect, test } from "bun:test";
import { ClusterFixture } from "../harness/servers/cluster_fixture.ts";
import { until } from "../harness/until.ts";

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
