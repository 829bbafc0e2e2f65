// `cluster.name` keeps a new node out of the wrong cluster, and never separates members.

import { expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

test("cluster: a new node with another name cannot join, and a renamed member can return", async () => {
  const names = new Map<number, string>();
  const settingsOf = (id: number) => ({ "cluster.name": names.get(id) ?? "prod" });
  const cluster = await Cluster.start(3, { settingsOf });
  try {
    await cluster.server(3).kill9();
    names.set(3, "renamed");
    await cluster.move(3);
    await cluster.whenReady();
    expect(cluster.hasLogged("cluster-name")).toBe(false);

    names.set(4, "staging");
    const stranger = await cluster.add(4);
    const rejections = () => stranger.log().match(/cluster-name.*rejected-by-peer/g) ?? [];
    await until("all members reject it", () => rejections().length >= 3);
    await using client = new Client({ bootstrap: [cluster.server(1).address] });
    expect((await client.admin.cluster()).nodes.map(({ id }) => id).sort()).toEqual([1, 2, 3]);
    await stranger.kill9();
    names.delete(4);
    await (await cluster.add(4)).whenReady();
    await stranger.dispose();
  } finally {
    await cluster.dispose();
  }
});
