// Collects the health reports of all nodes. Kafka brokers do not support this.

import { apis } from "../../wire/apis.ts";
import { collectHealth } from "../../admin/admin.ts";
import { oversizedBatchCode } from "../../contracts/operations/batch_limits.ts";
import type { Connection } from "../network/connection.ts";
import { KafkaError, UnreachableError } from "../errors.ts";
import type { Network } from "../network/network.ts";
import { check } from "../network/responses.ts";

export type HealthReport = Awaited<ReturnType<typeof describeHealth>>;

/**
 * Returns why the node cannot serve `offset` of `partition` ("orders/3"), because a Fetch error has no
 * message. Null if its health report does not say, or the user may not describe the cluster.
 */
export async function describeOversizedBatch(
  network: Network,
  node: number,
  partition: string,
  offset: number,
): Promise<string | null> {
  try {
    const connection = await network.node(node);
    const api = apis.DescribeHealth;
    const body = { includeCluster: false };
    const health = await connection.request(api, connection.versionOf(api), body);
    // A node that lacks the list has only messages, each of which names its partition.
    if (health.oversizedBatches.length === 0) {
      const reasons = health.reasons.filter(({ code }) => code === oversizedBatchCode);
      return reasons.map(({ message }) => message).join("; ") || null;
    }
    const batches = health.oversizedBatches.filter(
      (batch) => batch.partition === partition && batch.offset <= offset,
    );
    return batches.sort((a, b) => b.offset - a.offset)[0]?.reason ?? null;
  } catch (error) {
    if (error instanceof KafkaError || error instanceof UnreachableError) return null;
    throw error;
  }
}

export async function checkBucket(network: Network, node: number, timeoutMs: number) {
  const connection = await network.node(node);
  const api = apis.CheckBucket;
  const { errorCode, hasBucket, problem } = await connection.request(
    api,
    connection.versionOf(api),
    {},
    timeoutMs,
  );
  check(errorCode, `the bucket of node ${node}`);
  return { hasBucket, problem };
}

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
