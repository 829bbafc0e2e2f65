// Collects the health reports of all nodes. Kafka brokers do not support this.

import { isOffline } from "../contracts/host/commands.ts";
import { apis } from "../wire/apis.ts";
import { combineHealth } from "../wire/cluster_health.ts";
import type { Connection } from "./connection.ts";
import { KafkaError } from "./errors.ts";
import type { Network } from "./network.ts";
import { check } from "./responses.ts";

export type HealthReport = Awaited<ReturnType<typeof describeHealth>>;

export async function describeHealth(network: Network, timeoutMs: number) {
  const request = async (connection: Connection, includeCluster: boolean) => {
    const version = connection.versionOf(apis.DescribeHealth);
    const response = await connection.request(
      apis.DescribeHealth,
      version,
      { includeCluster },
      timeoutMs,
    );
    check(response.errorCode, "cluster health");
    return response;
  };
  await network.cluster([]);
  const first = await network.withRetries(async () => request(await network.any(), true));
  const { cluster } = first;
  if (cluster === null) throw new KafkaError(-1, "cluster health", "the response is incomplete");
  const peers = cluster.nodes.filter(
    ({ node, state }) => node !== first.nodeId && !isOffline(state),
  );
  const results = await Promise.allSettled(
    peers.map(async ({ node }) => request(await network.node(node), false)),
  );
  const responses = results
    .filter((result) => result.status === "fulfilled")
    .map(({ value }) => value);
  return { ...combineHealth(cluster, [first, ...responses]), names: cluster.names };
}
