// Finds the transactions that are open in a partition and that no coordinator is going to end (KIP-664).

import { ErrorCode } from "../base/error_code.ts";
import { partitionIndex } from "../base/ids.ts";
import { type Cluster, type Endpoint, keyOf, type PartitionId } from "./endpoint.ts";
import {
  describeProducers,
  type TransactionDescription,
  type TransactionSummary,
} from "./transactions.ts";

/** A transaction that has records but no marker in a partition. */
export interface OpenTransaction extends PartitionId {
  readonly producerId: number;
  readonly producerEpoch: number;
  /** Of the producer's previous marker, or -1. */
  readonly coordinatorEpoch: number;
  readonly startOffset: number;
  readonly lastSequence: number;
  /** Of the producer's last batch, in Unix ms. */
  readonly lastTimestamp: number;
}

/** The requests that each interface routes in its own way. */
export interface TransactionHost extends Pick<Endpoint, "errorOf"> {
  open(id: PartitionId): Promise<readonly OpenTransaction[]>;
  /** Fails if the list would be incomplete. It omits the IDs that the user may not describe. */
  list(): Promise<readonly TransactionSummary[]>;
  describe(id: string): Promise<TransactionDescription>;
  canDescribe(id: string): Promise<boolean>;
}

/** Bounds the producers in one response. */
const partitionsPerRequest = 1000;

function openOf(
  { topic, partition }: PartitionId,
  producers: Awaited<ReturnType<typeof describeProducers>>,
): OpenTransaction[] {
  return producers.flatMap(({ currentTxnStartOffset: startOffset, ...producer }) =>
    startOffset < 0 ? [] : { topic, partition, startOffset, ...producer },
  );
}

/** Returns the transactions that hold back the last stable offset of the leader's partition. */
export async function openTransactions(leader: Endpoint, id: PartitionId) {
  return openOf(id, await describeProducers(leader, id));
}

/** Like `openTransactions` for many partitions. It omits those that are offline or forbidden. */
export async function scanOpenTransactions(cluster: Cluster, ids: readonly PartitionId[]) {
  const found: OpenTransaction[] = [];
  for (let i = 0; i < ids.length; i += partitionsPerRequest) {
    const byTopic = Map.groupBy(ids.slice(i, i + partitionsPerRequest), ({ topic }) => topic);
    const topics = Array.from(byTopic, ([name, each]) => ({
      name,
      partitionIndexes: each.map(({ partition }) => partitionIndex(partition)),
    }));
    const responses = await cluster.eachNode((node) => node.call("DescribeProducers", { topics }));
    for (const { name: topic, partitions } of responses.flatMap((each) => each.topics))
      for (const { partitionIndex: partition, activeProducers } of partitions)
        found.push(...openOf({ topic, partition }, activeProducers));
  }
  return found;
}

/**
 * Returns those of the open transactions that hang. Fails with TRANSACTIONAL_ID_AUTHORIZATION_FAILED if
 * ACLs may be hiding a live one.
 */
export async function selectHanging(
  host: TransactionHost,
  candidates: readonly OpenTransaction[],
): Promise<OpenTransaction[]> {
  if (candidates.length === 0) return [];
  const ids = new Map((await host.list()).map((each) => [each.producerId, each.transactionalId]));
  const hanging: OpenTransaction[] = [];
  for (const each of candidates) {
    const id = ids.get(each.producerId);
    const included = id === undefined ? [] : (await host.describe(id)).partitions;
    if (included.map(keyOf).includes(keyOf(each))) continue;
    // The transaction may have completed normally since the first request.
    const current = await host.open(each);
    hanging.push(...current.filter(({ startOffset }) => startOffset === each.startOffset));
  }
  // Only a wildcard covers a random ID.
  const isKnown = hanging.every((each) => ids.has(each.producerId));
  if (isKnown || (await host.canDescribe(crypto.randomUUID()))) return hanging;
  throw host.errorOf(
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    "transactions",
    'a live transaction would look hanging; grant Describe on the transactional id "*"',
  );
}
