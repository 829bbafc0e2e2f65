// Asks the nodes for the addresses of their HTTP API (ADR 326).

import { isLoopback, parseAddress } from "../../base/address.ts";
import { apis } from "../../wire/apis.ts";
import type { Connection } from "./connection.ts";
import { KafkaError, UnreachableError } from "../errors.ts";
import type { Network } from "./network.ts";

/**
 * Yields each node's URL. It asks the next node only when the caller wants another URL, so a node that is
 * down delays nothing while another one works. @throws UnreachableError if no node responds.
 */
export async function* advertisedHttpUrls(network: Network): AsyncGenerator<string> {
  const seen = new Set([""]);
  // On another machine, a loopback URL would send the login to an unrelated program.
  const isLocal = network.options.bootstrap.some((each) => isLoopback(parseAddress(each).host));
  const urlsAt = async (connection: Connection): Promise<string[]> => {
    if (connection.newestVersion("DescribeCluster") < 0) return [];
    const api = apis.DescribeCluster;
    const { httpUrl } = await connection.request(api, connection.versionOf(api), {
      includeClusterAuthorizedOperations: false,
      endpointType: 1,
      includeFencedBrokers: false,
      includeHttpUrl: true,
    });
    if (seen.has(httpUrl)) return [];
    seen.add(httpUrl);
    return isLocal || !isLoopback(new URL(httpUrl).hostname.replace(/^\[|\]$/g, ""))
      ? [httpUrl]
      : [];
  };
  yield* await network.withRetries(async () => urlsAt(await network.any()));
  await network.cluster([]);
  for (const { id } of network.nodes) {
    try {
      yield* await urlsAt(await network.node(id));
    } catch (error) {
      if (!(error instanceof UnreachableError || error instanceof KafkaError)) throw error;
    }
  }
}
