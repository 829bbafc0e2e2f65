// Counts the dead jobs of queues, so that each count is the length of the queue's list of them (ADR 435).

import type { ListQueuesResponse } from "../../proto/kafka/1034_list_queues.ts";
import type { CountDeadJobsRequest } from "../../proto/kafka/1075_count_dead_jobs.ts";
import { checkResult, type Cluster } from "./endpoint.ts";
import { PartitionMap } from "./partition_map.ts";
import { RedriveProgress } from "./redrive_progress.ts";
import { countQueue } from "./share_groups.ts";

type Listed = ListQueuesResponse["groups"][number];
type Query = CountDeadJobsRequest["queues"][number];

/** What all nodes have responded to ListQueues about dead letters. */
export interface DeadLetterState {
  readonly logs: PartitionMap<ListQueuesResponse["deadLetterLogs"][number]>;
  /** By the group of the queue. */
  readonly redrives: ReadonlyMap<string, ListQueuesResponse["redrives"]>;
}

/** A query, and the count to use if the node cannot answer it. */
interface Estimate {
  readonly count: number | null;
  readonly query: Query | null;
  /** No other queue writes to the dead-letter topic, so a letter that is not read yet counts. */
  readonly isAlone: boolean;
}

const queuesPerRequestMax = 500;

/**
 * Returns a count for each queue, or null while it is unknown. A `topic` of null stands for all of the group's.
 * For a queue that drops failed jobs, it counts those since the last reset. It sends no request unless a
 * queue may have dead jobs.
 */
export async function countDeadJobs(
  cluster: Pick<Cluster, "atCoordinator">,
  queues: readonly { readonly group: Listed; readonly topic: string | null }[],
  state: DeadLetterState,
): Promise<(number | null)[]> {
  const estimates = queues.map(({ group, topic }) => estimate(group, topic, state));
  const queries = estimates.flatMap(({ query }) => query ?? []);
  const results = await queryDeadJobs(cluster, queries);
  return estimates.map(({ count, query, isAlone }) => {
    const result = query && results.get(query);
    if (!result) return count;
    const isKnown = result.unread === 0 || (result.unread > 0 && isAlone);
    return isKnown ? result.count + result.unread : null;
  });
}

/** The result is empty if the node is of an earlier release. */
export async function queryDeadJobs(
  cluster: Pick<Cluster, "atCoordinator">,
  queries: readonly Query[],
) {
  const results = new Map<Query, { readonly count: number; readonly unread: number }>();
  // Any node would do. Choosing the same one each time lets it remember the letters.
  const group = queries[0]?.groupId ?? "";
  for (let at = 0; at < queries.length; at += queuesPerRequestMax) {
    const queues = queries.slice(at, at + queuesPerRequestMax);
    const counts = await cluster.atCoordinator(group, async (node) =>
      node.newestVersion("CountDeadJobs") < 0
        ? []
        : checkResult(node, await node.call("CountDeadJobs", { queues }), "queues").counts,
    );
    for (const [i, query] of queues.entries()) if (counts[i]) results.set(query, counts[i]);
  }
  return results;
}

function estimate(group: Listed, topic: string | null, state: DeadLetterState): Estimate {
  const { groupId, deadLetterTopic, deadLetterPartitionCount, deadLetterProblem } = group;
  const partitions = group.partitions.filter((each) => each.topic === (topic ?? each.topic));
  const { dead } = countQueue(partitions);
  const isAlone = !group.sharesDeadLetterTopic && (topic === null || group.topics.length === 1);
  const known = (count: number | null): Estimate => ({ count, query: null, isAlone });
  if (deadLetterTopic === "") return known(dead);
  const isWriting =
    deadLetterProblem === "" &&
    partitions.some(({ archiving, deadLetterFailure }) => archiving > 0 && !deadLetterFailure);
  // The node then looks the offsets up itself, once the dead letters are written.
  const lookUp = { groupId, topic, logs: [] };
  if (deadLetterPartitionCount < 0) return { count: dead, query: lookUp, isAlone };
  const commits = PartitionMap.of(state.redrives.get(groupId) ?? []);
  const logs: Query["logs"][number][] = [];
  let count = 0;
  for (let partition = 0; partition < deadLetterPartitionCount; partition += 1) {
    const log = state.logs.get({ topic: deadLetterTopic, partition });
    if (log === undefined) return known(null);
    const { offset = 0, metadata = "" } = commits.get(log) ?? {};
    const progress = new RedriveProgress();
    progress.addCommit({ offset, metadata });
    progress.add(0, log.start);
    const pending = progress.countBelow(log.end, log.gaps);
    if (pending > 0) logs.push({ partition, start: log.start, end: log.end, offset, metadata });
    count += pending;
  }
  if (count === 0 && !isWriting) return known(0);
  const query = isWriting ? lookUp : { groupId, topic, logs };
  return { count: isAlone ? count : Math.min(count, dead), query, isAlone };
}
