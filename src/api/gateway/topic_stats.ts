// Adds up the nodes' shares of the size and traffic of topics, and says which shares are missing (ADR 162).

import type { DescribeTopicStatsResponse } from "../../../proto/kafka/1011_describe_topic_stats.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import type { TopicRates } from "../../contracts/operations/recent_activity.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { gatewayElementBytes } from "../../limits/limits.ts";
import { type NodePoll, pollNodes } from "./node_poll.ts";
import type { Session } from "./session.ts";

type Share = DescribeTopicStatsResponse["topics"][number] & { readonly node: NodeId };

/** A node visits the partitions of a request in one step. */
const partitionsPerRequest = 2000;
/** The samples of one time are complete once every node has had this long to take its own. */
const settleMs = 1000;

/** Returns the figures by topic name. With `only`, they describe that node's part of each topic. */
export async function collectTopicStats(session: Session, topics: readonly Topic[], only?: number) {
  const poll = await pollNodes(session);
  const stats = new Map<string, ReturnType<typeof combine> & { waiting: number | null }>();
  let partitionCount = 0;
  const batches = Map.groupBy(topics, ({ slots }) =>
    Math.floor((partitionCount += slots.length) / partitionsPerRequest),
  );
  for (const batch of batches.values()) {
    session.retain(4 * gatewayElementBytes * batch.length);
    const shares = await requestShares(poll, batch, only);
    for (const topic of batch) {
      const own = shares.get(topic.name) ?? [];
      stats.set(topic.name, {
        ...combine(topic, own, only),
        waiting: waitingOf(session, topic, own),
      });
    }
  }
  return stats;
}

/** Null if the topic may have waiting records, but no node has counted them. */
function waitingOf({ gateway }: Session, { name }: Topic, shares: readonly Share[]): number | null {
  if (gateway.describeTopic(delayTopicOf(name)) === undefined) return 0;
  const count = Math.max(-1, ...shares.map(({ waitingCount }) => waitingCount));
  return count < 0 ? null : count;
}

async function requestShares(poll: NodePoll, topics: readonly Topic[], only?: number) {
  const names = topics.map(({ name }) => name);
  const responses = await poll.request(
    "DescribeTopicStats",
    (node) => ({ topics: names, includeReplicas: node === poll.self, includeHistory: false }),
    (node) => only === undefined || node === nodeId(only) || node === poll.self,
  );
  const shares = responses.flatMap(({ node, response }) =>
    response.topics.map((each): Share => ({ node, ...each })),
  );
  return Map.groupBy(shares, ({ name }) => name);
}

function sum<T>(rows: readonly T[], valueOf: (row: T) => number): number {
  return rows.reduce((total, row) => total + valueOf(row), 0);
}

function sumRates(rows: readonly TopicRates[]): TopicRates {
  const total = (name: keyof TopicRates) => Math.round(100 * sum(rows, (row) => row[name])) / 100;
  return {
    recordsPerSecond: total("recordsPerSecond"),
    bytesInPerSecond: total("bytesInPerSecond"),
    bytesOutPerSecond: total("bytesOutPerSecond"),
  };
}

function combine(topic: Topic, all: readonly Share[], only?: number) {
  const isWanted = ({ node }: { readonly node: number }) => only === undefined || node === only;
  const shares = all.filter(isWanted);
  const replicas = all.flatMap((each) => each.replicas).filter(isWanted);
  const leaders = sum(replicas, (each) => each.leaderCount);
  // Only a leader knows that its disk fails, and only the other nodes know that a leader is dead.
  const unavailablePartitions = Math.max(
    sum(all, (each) => each.unavailableCount),
    sum(all, (each) => each.failingCount),
  );
  const expectedCount = only === undefined ? topic.slots.length : leaders;
  return {
    unavailablePartitions,
    rejectsWrites: topic.minInsyncReplicas(topic.replicationFactor) > topic.replicationFactor,
    underReplicatedPartitions: sum(all, (each) => each.underReplicatedCount),
    leaders,
    replicas: sum(replicas, (each) => each.replicaCount),
    outOfSyncReplicas: sum(replicas, (each) => each.outOfSyncCount),
    records: Math.min(
      Number.MAX_SAFE_INTEGER,
      sum(shares, (each) => each.offsetCount),
    ),
    localBytes: sum(shares, (each) => each.localBytes),
    remoteBytes: sum(shares, (each) => each.remoteBytes),
    ...sumRates(shares),
    uncountedPartitions: Math.max(0, expectedCount - sum(shares, (each) => each.servedCount)),
    missingNodes: replicas
      .map(({ node }) => node)
      .filter((node) => !shares.some((each) => each.node === node))
      .sort((a, b) => a - b),
  };
}

/** Returns the topic's rates in each sample of the last minutes, oldest first. */
export async function collectTopicTraffic(session: Session, { name }: Topic) {
  const poll = await pollNodes(session);
  const responses = await poll.request("DescribeTopicStats", () => ({
    topics: [name],
    includeReplicas: false,
    includeHistory: true,
  }));
  const samples = responses.flatMap(({ response }) => response.history);
  const now = session.gateway.wallMs();
  return Array.from(
    Map.groupBy(samples, ({ timeMs }) => timeMs),
    ([timeMs, copies]) => ({
      ageMs: now - timeMs,
      ...sumRates([...new Map(copies.map((each) => [each.node, each])).values()]),
    }),
  )
    .filter(({ ageMs }) => ageMs >= settleMs)
    .sort((a, b) => b.ageMs - a.ageMs);
}
