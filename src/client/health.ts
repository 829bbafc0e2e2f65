// Collects the health reports of all nodes. Kafka brokers do not support this.

import { apis } from "../wire/apis.ts";
import { collectHealth } from "../admin/admin.ts";
import type { Connection } from "./connection.ts";
import { KafkaError } from "./errors.ts";
import type { Network } from "./network.ts";
import { check } from "./responses.ts";

export type HealthReport = Awaited<ReturnType<typeof describeHealth>>;

export async function describeHealth(network: Network, timeoutMs: number) {
  const request = async (connection: Connection, includeCluster: boolean) => {
    const api = apis.DescribeHealth;
    const body = { includeCluster };
    const response = await connection.request(api, connection.versionOf(api), body, timeoutMs);
    check(response.errorCode, "cluster health");
    return response;
  };
  await network.cluster([], timeoutMs);
  const first = await network.withRetries(async () => request(await network.any(), true));
  const { cluster } = first;
  if (cluster === null) throw new KafkaError(-1, "cluster health", "the response is incomplete");
  const atNode = async (node: number) => request(await network.node(node), false);
  return { ...(await collectHealth(first, cluster, atNode)), names: cluster.names };
}
