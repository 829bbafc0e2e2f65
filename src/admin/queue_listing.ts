// Lists queues with one request to each node, however many queues there are (ADR 268).

import type { ListQueuesResponse } from "../../proto/kafka/1034_list_queues.ts";
import { ErrorCode } from "../base/error_code.ts";
import type { QueueStatus } from "../text/queue_summary.ts";
import { countDeadJobs } from "./dead_job_counts.ts";
import type { Cluster, Endpoint } from "./endpoint.ts";
import { diagnoseQueue, diagnoseStandstill } from "./lag_rules.ts";
import { PartitionMap } from "./partition_map.ts";
import { type DeclaredQueue, jobSettingsOf } from "./queues.ts";
import { countQueue } from "./share_groups.ts";

/** A group that reads several topics has one summary for each. A count is null while its leader is unavailable. */
export interface QueueSummary extends DeclaredQueue {
  readonly status: QueueStatus;
  /** Why the queue is unavailable, is blocked or stands still, and what to do about it. */
  readonly problem: string | null;
  readonly remedy: string | null;
  /** How the queue got its hold. */
  readonly hold: "declared" | "first-use" | null;
  /** The age, and the size of a partition, beyond which retention deletes unfinished jobs. Null for no limit. */
  readonly retentionMs: number | null;
  readonly retentionBytes: number | null;
  readonly isCompacted: boolean;
  /** The workers that are members of the group, which HTTP workers are not. */
  readonly members: number;
  /** An HTTP worker has made a request within about the last minute. */
  readonly hasHttpWorker: boolean;
  /** How long the queue has had no worker of any kind. It starts again after a failover of the coordinator. */
  readonly workerIdleMs: number;
  /** By the timestamp of the oldest unfinished job. Null without such a job, or if its age is unknown. */
  readonly oldestJobAgeMs: number | null;
  /** Jobs that wait for a worker, for a retry, or for an earlier job of their key. */
  readonly waiting: number | null;
  /** Jobs that are not due yet. A schedule counts as one. */
  readonly delayed: number | null;
  /** Jobs that workers hold, including those that they have prefetched and not started. */
  readonly running: number;
  /** Of the waiting and running jobs, those that have failed at least once. */
  readonly retrying: number;
  /** Its dead letters that were neither sent back nor deleted. If it drops failed jobs, those since its last reset. */
  readonly dead: number | null;
  /** Jobs that were deleted before they were finished, since the last reset. */
  readonly deleted: number;
}

export interface QueueListing {
  /** By topic, and then by group. */
  readonly queues: readonly QueueSummary[];
  /** False if a coordinator is unavailable, so that queues may be missing. */
  readonly isComplete: boolean;
}

const countsOnly: Required<ListingOptions> = { includeAges: false, groupIds: [] };

type Listed = ListQueuesResponse["groups"][number];

export interface ListingOptions {
  /** With false, the leaders read no log, but no queue has an age or the status `no-worker`. */
  readonly includeAges?: boolean;
  /** Selects the queues of up to `listedGroupsMax` groups, in place of a name. */
  readonly groupIds?: readonly string[];
}

/** Lists the queues that the caller may describe, or only those whose topic or group has this name. */
export async function listQueues(
  cluster: Cluster,
  name: string | null = null,
  { includeAges = true, groupIds = [] }: ListingOptions = {},
): Promise<QueueListing> {
  const { groups, logs, redrives, delays, isComplete } = await collect(cluster, name, {
    includeAges,
    groupIds,
  });
  const isSelected = (group: string, topic: string): boolean =>
    groupIds.length > 0 ? groupIds.includes(group) : name === null || [group, topic].includes(name);
  const listed = [...groups.values()].flatMap((group) =>
    group.topics
      .filter((topic) => isSelected(group.groupId, topic.name))
      .map((topic) => ({ group, topic })),
  );
  const counted = isComplete
    ? listed.map(({ group, topic }) => ({ group, topic: topic.name }))
    : [];
  const dead = await countDeadJobs(cluster, counted, { logs, redrives });
  const queues = listed.map(({ group, topic }, i) => {
    const delayed = topic.hasDelays ? (delays.get(topic.name) ?? null) : 0;
    return summarize(group, topic, dead[i] ?? null, delayed);
  });
  const compare = (a: string, b: string): number => Number(a > b) - Number(a < b);
  queues.sort((a, b) => compare(a.topic, b.topic) || compare(a.group, b.group));
  return { queues, isComplete };
}

/** The `count` of `findDeadLetters`, in one round trip. Null if it is unknown, or the queue drops failed jobs. */
export async function countDeadLetters(
  cluster: Cluster,
  name: string,
): Promise<{ readonly topic: string; readonly count: number } | null> {
  const { groups, logs, redrives, isComplete } = await collect(cluster, name);
  const group = groups.get(name);
  if (group === undefined || !isComplete || group.deadLetterPartitionCount <= 0) return null;
  const [count = null] = await countDeadJobs(cluster, [{ group, topic: null }], { logs, redrives });
  return count === null ? null : { topic: group.deadLetterTopic, count };
}

async function collect(
  cluster: Pick<Cluster, "eachNode">,
  name: string | null,
  options = countsOnly,
) {
  const request = (each: string | null, flags: typeof countsOnly) =>
    cluster.eachNode(async (node) => {
      if (node.newestVersion("ListQueues") < 0) throw needsUpgrade(node);
      return node.call("ListQueues", { name: each, includeRelated: true, ...flags });
    });
  const first = await request(name, options);
  const listed = first.flatMap((each) => each.groups);
  const others = unrelatedNames(listed, name === null ? options.groupIds : [name]);
  const rounds = [first, ...(await Promise.all(others.map((each) => request(each, countsOnly))))];
  const isComplete = rounds.every(coversAllShards);
  const responses = rounds.flat();
  const logs = PartitionMap.of(responses.flatMap((each) => each.deadLetterLogs));
  const redrives = Map.groupBy(
    responses.flatMap((each) => each.redrives),
    ({ groupId }) => groupId,
  );
  const delays = new Map(
    responses.flatMap((each) => each.delays.map(({ topic, count }) => [topic, count] as const)),
  );
  // Two nodes can report a group whose coordinator is moving.
  const groups = new Map(listed.map((group) => [group.groupId, group]));
  return { groups, logs, redrives, delays, isComplete };
}

/** Without a hold, only the coordinator knows which group and topic belong together. */
function unrelatedNames(groups: readonly Listed[], requested: readonly string[]): string[] {
  const names = groups.flatMap(({ groupId, topics }) =>
    topics.flatMap((topic) => {
      if (topic.hold !== "" || topic.name === groupId) return [];
      if (requested.includes(groupId)) return topic.hasDelays ? [topic.name] : [];
      return requested.includes(topic.name) ? [groupId] : [];
    }),
  );
  return [...new Set(names)];
}

function coversAllShards(responses: readonly ListQueuesResponse[]): boolean {
  const servedCount = responses.reduce((sum, each) => sum + each.servedShardCount, 0);
  return responses.length > 0 && responses.every(({ shardCount }) => shardCount <= servedCount);
}

function needsUpgrade(node: Endpoint): Error {
  const message = "listing queues needs Pyralog 0.10.0 or later";
  return node.errorOf(ErrorCode.INVALID_REQUEST, "queues", message);
}

function summarize(
  group: Listed,
  topic: Listed["topics"][number],
  dead: number | null,
  delayed: number | null,
): QueueSummary {
  const { groupId, attempts, backoffMs, maxBackoffMs } = group;
  const progress = group.partitions.filter(
    (each) => each.topic === topic.name && each.startOffset >= 0,
  );
  const { waiting, inFlight: running, retried: retrying, deleted } = countQueue(progress);
  const offline = progress.filter(({ lag }) => lag < 0).map(({ partition }) => partition);
  const [cause] = diagnoseQueue(groupId, progress, group.deadLetterProblem).causes;
  const outage = {
    reason: `the leader of ${topic.name}/${offline.join(",")} does not respond`,
    remedy: "check the nodes: pyralog health",
  };
  const problem = offline.length > 0 ? outage : (cause ?? diagnoseStandstill(groupId, topic)[0]);
  const conditions: readonly (readonly [QueueStatus, boolean])[] = [
    ["unavailable", waiting === null],
    ["paused", group.isPaused],
    ["blocked", cause !== undefined],
    ["no-worker", topic.standstill === "no-worker"],
    ["failing", topic.standstill === "failing"],
    ["dead-jobs", (dead ?? countQueue(progress).dead) > 0],
    ["deleted-jobs", deleted > 0],
    ["retrying", retrying > 0],
    ["running", running > 0],
    ["waiting", (waiting ?? 0) > 0],
  ];
  const hold = topic.hold === "declared" || topic.hold === "first-use" ? topic.hold : null;
  return {
    topic: topic.name,
    group: groupId,
    partitions: topic.partitionCount,
    status: conditions.find(([, applies]) => applies)?.[0] ?? "idle",
    problem: problem?.reason ?? null,
    remedy: problem?.remedy ?? null,
    orderBy: group.isOrdered ? "key" : "none",
    attempts,
    backoffMs,
    maxBackoffMs,
    deadLetterTopic: group.deadLetterTopic || null,
    allowCompaction: group.allowsCompaction,
    isCompacted: topic.isCompacted,
    ...jobSettingsOf(group),
    hold,
    holdsJobs: hold !== null,
    members: topic.memberCount < 0 ? group.memberCount : topic.memberCount,
    hasHttpWorker: topic.hasHttpWorker,
    workerIdleMs: topic.workerIdleMs,
    oldestJobAgeMs: topic.oldestJobAgeMs < 0 || waiting === null ? null : topic.oldestJobAgeMs,
    retentionMs: topic.retentionMs < 0 ? null : topic.retentionMs,
    retentionBytes: topic.retentionBytes < 0 ? null : topic.retentionBytes,
    waiting,
    delayed,
    running,
    retrying,
    dead,
    deleted,
  };
}
