// Lists, sends back and deletes the dead jobs of a queue (ADR 435). A node does the work, in steps.

import type { DescribeDeadJobsResponse } from "../../../proto/kafka/1073_describe_dead_jobs.ts";
import type {
  AlterDeadJobsRequest,
  AlterDeadJobsResponse,
} from "../../../proto/kafka/1074_alter_dead_jobs.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { jobsPerRequestMax } from "../../contracts/log/jobs.ts";
import { redriveGroupSuffix } from "../../contracts/log/share.ts";
import { formatRanges, parseRanges, rangesPattern } from "../../contracts/operations/search.ts";
import { plural } from "../../text/plural.ts";
import { textOf } from "../../wire/delayed_records.ts";
import { checkResult, type Cluster } from "../endpoint.ts";
import type { QueueId } from "../queues.ts";
import {
  type DeadLetterPosition,
  idBytesOf,
  invalidRequest,
  type JobHost,
  type JobQuery,
  type JobSelection,
  partitionsOf,
  type StoredJob,
} from "./jobs.ts";

export type DeadJobHost = JobHost & Pick<Cluster, "atCoordinator">;

/** It must have exactly one of `id`, `key`, `offset`, `deadLetters` and `all`. */
export interface DeadJobSelection extends JobSelection {
  /** Each also selects the other dead letters of its job, which a failover can have written. */
  readonly deadLetters?: readonly DeadLetterPosition[] | undefined;
  readonly all?: boolean | undefined;
}

/**
 * A queue, or a group whose jobs are in `topics`. If those are empty, the group must have exactly one topic.
 * A group's redrive fails at a dead letter of another topic.
 */
export type DeadJobScope = QueueId | { readonly group: string; readonly topics: readonly string[] };

export interface RedriveCounts {
  /** The jobs that were appended to their topic. */
  readonly sent: number;
  /** Of those, the copies of deleted records whose headers did not fit into their dead letters. */
  readonly withoutHeaders: number;
  /** Dead letters whose job was sent back before, or has a newer value in a compacted topic. */
  readonly superseded: number;
  /** Dead letters whose job was aborted, or is no longer in its topic and has no usable copy. */
  readonly missing: number;
}

export interface DeadJobQuery extends Omit<JobQuery, "state">, JobSelection {
  /** Only for dead jobs. Default "oldest", which is by partition and offset. */
  readonly order?: "oldest" | "newest" | undefined;
}

interface Steps {
  /** The most dead letters to handle. */
  readonly countMax?: number | undefined;
  /** No further request starts after it has fired. */
  readonly signal?: AbortSignal | undefined;
}

type Fields = Pick<AlterDeadJobsRequest, "id" | "key" | "positions" | "deadLetters">;
type Action = Pick<AlterDeadJobsRequest, "deletes" | "dryRun">;

const counted = ["count", "sent", "withoutHeaders", "superseded", "missing", "inDoubt"] as const;
const everyJob: Fields = { id: null, key: null, positions: [], deadLetters: [] };

/** Returns null if the queue has no dead letters to list, or the node cannot list them. */
export async function listDeadJobs(host: JobHost, queue: QueueId, search: DeadJobQuery) {
  const { id, key, offset, partition, order, limit = 100, after } = search;
  if (after !== undefined && !new RegExp(rangesPattern).test(after)) return null;
  const all = (id ?? key ?? offset ?? partition) === undefined;
  const request = {
    groupId: queue.group,
    topic: queue.topic,
    ...(await fieldsOf(host, queue, { id, key, offset, partition, all })),
    ranges: parseRanges(after ?? ""),
    limit,
    isNewestFirst: order === "newest",
  };
  const page = await host.atLeader({ topic: queue.topic, partition: 0 }, async (node) =>
    node.newestVersion("DescribeDeadJobs") < 0
      ? null
      : checkResult(node, await node.call("DescribeDeadJobs", request), `queue ${queue.topic}`),
  );
  if (page === null || page.dropsFailedJobs) return null;
  return { jobs: page.jobs.map(jobOf), next: formatRanges(page.rest) || null };
}

function jobOf(entry: DescribeDeadJobsResponse["jobs"][number]): StoredJob {
  const { id, partition, offset, attempt, key, value } = entry;
  const headers = entry.headers.map((each) => ({ ...each, key: textOf(each.key) }));
  return {
    state: "dead",
    id,
    ...(partition < 0 || offset < 0 ? { partition: null, offset: null } : { partition, offset }),
    deadLetter: { partition: entry.letterPartition, offset: entry.letterOffset },
    attempt,
    attempts: null,
    priority: null,
    error: entry.error || null,
    nextAttemptAt: null,
    postponed: null,
    behind: 0,
    timestamp: null,
    finishedAt: entry.finishedAt < 0 ? null : entry.finishedAt,
    deliverAt: null,
    schedule: null,
    latestRun: null,
    isResultDropped: false,
    droppedResultBytes: 0,
    key,
    record: entry.hasRecord ? { value, headers } : null,
    progress: null,
    result: null,
  };
}

async function fieldsOf(
  host: JobHost,
  scope: DeadJobScope,
  selection: DeadJobSelection,
): Promise<Fields> {
  const { id, key, offset, partition, deadLetters, all } = selection;
  if (
    [id, key, offset, deadLetters, all || undefined].filter((each) => each !== undefined).length !==
    1
  )
    throw invalidRequest(host, "select dead jobs by exactly one of an ID, a key, offsets and all");
  if (partition !== undefined && offset === undefined)
    throw invalidRequest(host, "a partition applies only to an offset");
  if (id !== undefined) idBytesOf(host, id);
  if (offset === undefined)
    return { ...everyJob, id: id ?? null, key: key ?? null, deadLetters: deadLetters ?? [] };
  const topic = "topic" in scope ? scope.topic : (scope.topics[0] ?? scope.group);
  const partitions = await partitionsOf(host, { topic, group: scope.group }, { offset, partition });
  return { ...everyJob, positions: partitions.map((each) => ({ partition: each, offset })) };
}

/** Sends requests until the selection is done, and adds up their counts. `rest` is that of the last one. */
async function alter(
  host: DeadJobHost,
  scope: DeadJobScope,
  fields: Fields & Action & Partial<Pick<AlterDeadJobsRequest, "ranges">>,
  { countMax = Infinity, signal }: Steps = {},
): Promise<AlterDeadJobsResponse> {
  const { group } = scope;
  const target =
    "topic" in scope
      ? { groupId: group, topics: [scope.topic], skipsOtherTopics: true }
      : { groupId: group, topics: scope.topics, skipsOtherTopics: false };
  let total: AlterDeadJobsResponse | undefined;
  do {
    const limit = Math.min(jobsPerRequestMax, countMax - (total?.count ?? 0));
    const request = { ...target, ...fields, ranges: total?.rest ?? fields.ranges ?? [], limit };
    const step = await host.atCoordinator(group + redriveGroupSuffix, async (node) => {
      if (node.newestVersion("AlterDeadJobs") < 0)
        throw node.errorOf(
          ErrorCode.POLICY_VIOLATION,
          "jobs",
          "this needs Pyralog 0.11.0 or later",
        );
      return checkResult(node, await node.call("AlterDeadJobs", request), `group ${group}`);
    });
    const sum = { ...(total ?? step), rest: step.rest, restCount: step.restCount };
    if (total !== undefined) for (const name of counted) sum[name] += step[name];
    total = sum;
  } while (total.rest.length > 0 && total.count < countMax && signal?.aborted !== true);
  return total;
}

/** A request has a limited number of dead letters, and one without any would select all jobs. */
async function partsOf(host: JobHost, scope: DeadJobScope, selection: DeadJobSelection) {
  const fields = await fieldsOf(host, scope, selection);
  const { deadLetters } = selection;
  if (deadLetters === undefined) return [fields];
  const parts: Fields[] = [];
  for (let at = 0; at < deadLetters.length; at += jobsPerRequestMax)
    parts.push({ ...fields, deadLetters: deadLetters.slice(at, at + jobsPerRequestMax) });
  return parts;
}

/**
 * Examines no dead letter that is newer than its start. `remaining` counts what `countMax` has left: the
 * selected jobs, or with `all` the dead letters of any queue. `unknown` counts the `deadLetters` that the
 * queue does not have. The counts lack the jobs of a request whose response was lost.
 */
export async function redriveDeadJobs(
  host: DeadJobHost,
  scope: DeadJobScope,
  selection: DeadJobSelection,
  steps: Steps = {},
): Promise<RedriveCounts & { readonly remaining: number; readonly unknown: number }> {
  const result = {
    sent: 0,
    withoutHeaders: 0,
    superseded: 0,
    missing: 0,
    remaining: 0,
    unknown: 0,
  };
  for (const fields of await partsOf(host, scope, selection)) {
    const action = { ...fields, deletes: false, dryRun: false };
    const total = await alter(host, scope, action, steps);
    result.sent += total.sent;
    result.withoutHeaders += total.withoutHeaders;
    result.superseded += total.superseded + total.handledBefore;
    result.missing += total.missing;
    result.unknown += total.unknown;
    if (selection.all === true || total.rest.length === 0) result.remaining += total.restCount;
    else {
      const rest = { ...action, dryRun: true, ranges: total.rest };
      result.remaining += (await alter(host, scope, rest, { signal: steps.signal })).count;
    }
  }
  return result;
}

/**
 * Returns how many dead jobs it has deleted. It deletes none that is newer than its start.
 * If a redrive was interrupted, it deletes the other jobs, and then fails.
 */
export async function deleteDeadJobs(
  host: DeadJobHost,
  scope: DeadJobScope,
  selection: DeadJobSelection,
  steps: Pick<Steps, "signal"> = {},
): Promise<number> {
  let count = 0;
  let inDoubt = 0;
  for (const fields of await partsOf(host, scope, selection)) {
    const total = await alter(host, scope, { ...fields, deletes: true, dryRun: false }, steps);
    count += total.count;
    inDoubt += total.inDoubt;
  }
  if (inDoubt === 0) return count;
  throw invalidRequest(
    host,
    `deleted ${plural(count, "dead job")}, but not ${inDoubt} that an interrupted redrive may have sent back; repeat that redrive, which sends no job twice`,
  );
}

/** Counts the dead jobs that an action would apply to. It needs the permissions of a deletion. */
export async function countDeadSelection(
  host: DeadJobHost,
  queue: QueueId,
  selection: DeadJobSelection,
): Promise<number> {
  let count = 0;
  for (const fields of await partsOf(host, queue, selection))
    count += (await alter(host, queue, { ...fields, deletes: false, dryRun: true })).count;
  return count;
}
