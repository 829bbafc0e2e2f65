// Removes the waiting jobs of a queue while its workers run (ADR 440).

import { JobAction, jobsPerRequestMax } from "../../contracts/log/jobs.ts";
import { describeClearing } from "../../text/removals.ts";
import { scanDelayed } from "../delay_listing.ts";
import { cancelDelayed, newCancelToken } from "../delays.ts";
import { sendAlterJobs } from "../job_protocol/job_actions.ts";
import { describeTracking } from "../job_protocol/job_sends.ts";
import { atDelayLeader, idBytesOf, lookUpDelayedJob } from "../job_protocol/jobs.ts";
import type { QueueId } from "../queues.ts";
import {
  noJobs,
  noSuchQueue,
  type QueueRemoval,
  requireOnlyQueue,
  surveyQueue,
} from "./queue_survey.ts";
import type { RemovalHost } from "./removal_host.ts";

export interface ClearOptions {
  /** Also cancel the topic's delayed jobs, which fails if the topic has another queue. Schedules stay. */
  readonly delayed?: boolean | undefined;
  /** Only count the jobs. */
  readonly dryRun?: boolean | undefined;
}

const concurrentPartitionsMax = 16;

/**
 * A job that is sent during the call may be removed too. After an error, some jobs may be gone, and the call
 * can be repeated. The counts lack the jobs of a request whose response was lost.
 */
export async function clearQueue(
  host: RemovalHost,
  id: QueueId,
  { delayed = false, dryRun = false }: ClearOptions,
): Promise<QueueRemoval> {
  const survey = await surveyQueue(host, id);
  const { queue, counts, otherQueueCount } = survey;
  if (queue === undefined) throw noSuchQueue(host, id);
  if (delayed)
    requireOnlyQueue(
      host,
      id,
      survey,
      "which would lose its delayed jobs too; clear the queue without them",
    );
  const lost = { ...noJobs, waiting: counts.waiting, delayed: delayed ? counts.delayed : 0 };
  const kept = { ...counts, waiting: 0, delayed: delayed ? 0 : counts.delayed };
  if (!dryRun) {
    // A job moves from the delay topic to the queue and never back, so that is the order.
    if (delayed) lost.delayed = await cancelDelayedJobs(host, id);
    lost.waiting = await clearPartitions(host, id, queue.partitions);
  }
  const topics = { deletedTopics: [], keptTopics: [id.topic] };
  return { ...id, lost, kept, ...topics, otherQueueCount, summary: describeClearing(lost, kept) };
}

async function cancelDelayedJobs(host: RemovalHost, queue: QueueId): Promise<number> {
  const { topic } = queue;
  if (!(await host.hasDelays(topic))) return 0;
  const { isTracked, ordersDelays } = await describeTracking(host, queue);
  let count = 0;
  for (let after: string | null | undefined; after !== null;) {
    const query = { limit: jobsPerRequestMax, after };
    const page = await atDelayLeader(host, topic, (node) => scanDelayed(node, topic, query));
    after = page.next;
    const ids = page.records.flatMap(({ id, schedule }) => (schedule === null ? id : []));
    if (ids.length === 0) continue;
    const token = newCancelToken();
    const found = await atDelayLeader(host, topic, (node) =>
      cancelDelayed(node, topic, ids, token),
    );
    const delayedIds = ids.filter((_, i) => found[i]).map((each) => idBytesOf(host, each));
    count += delayedIds.length;
    // Otherwise the leader of the delay topic has had the outcomes stored.
    if (isTracked && !ordersDelays && delayedIds.length > 0) {
      const fields = { action: JobAction.cancel, delayedIds };
      await sendAlterJobs(host, queue, 0, fields);
    }
  }
  // No job has the empty ID, so this waits for the jobs that are in flight to the queue.
  await lookUpDelayedJob(host, topic, "");
  return count;
}

async function clearPartitions(host: RemovalHost, queue: QueueId, partitionCount: number) {
  let count = 0;
  const partitions = new Array(partitionCount).keys();
  const clearNext = async (): Promise<void> => {
    for (const partition of partitions)
      for (let fromOffset = 0; fromOffset >= 0;) {
        const fields = { action: JobAction.clear, fromOffset };
        const response = await sendAlterJobs(host, queue, partition, fields);
        for (const each of response.counts) count += each;
        fromOffset = response.nextOffset;
      }
  };
  const results = await Promise.allSettled(
    Array.from({ length: concurrentPartitionsMax }, clearNext),
  );
  for (const result of results) if (result.status === "rejected") throw result.reason;
  return count;
}
