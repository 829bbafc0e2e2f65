// A cluster that is too small for its default copyset strategy says so wherever a user looks.

import { expect, test } from "bun:test";
import { metadata } from "../harness/kafka/apis.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { cli } from "../harness/process/cli.ts";
import { ConfiguredCluster } from "../harness/servers/configured_cluster.ts";
import { raftTimeoutsEnv } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

test("cluster: with leader_stores_data = false on three nodes, the user learns that it takes four", async () => {
  const config = `security.trusted_network = true
    replication.copyset_strategy = { type = "PerRecord", leader_stores_data = false }`;
  await using cluster = await ConfiguredCluster.start(3, config, raftTimeoutsEnv);
  const warning =
    "the leader stores all records: with replication factor 3 it needs at least 4 nodes, but has 3";
  const run = async (...args: string[]): Promise<string> => {
    const { code, out, err } = await cli(["-b", cluster.address(0), ...args]);
    expect({ code, err }).toMatchObject({ code: 0 });
    return out + err;
  };
  expect(await run("topic", "create", "clicks")).toContain(warning);
  await run("produce", "clicks", "one");
  expect(await run("topic", "describe", "clicks")).toContain(warning);
  const http = `http://${cluster.address(0, "http")}`;
  expect(await run("explain", "clicks/0@0", "--http", http, "-o", "table")).toContain(warning);
  expect(await run("topic", "create", "pairs", "-r", "2")).not.toContain("no effect");

  const connection = await Connection.open(cluster.address(0));
  await metadata(connection, ["automatic"], true).finally(() => connection.close());
  for (const topic of ["clicks", "automatic"])
    await until(`a node logs the warning for ${topic}`, () =>
      cluster.nodes.some((node) => new RegExp(`${topic}.*${warning}`).test(cluster.log(node))),
    );
});
