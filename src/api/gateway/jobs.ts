// The jobs of a queue, for one HTTP client.

import type { AlterDeadJobsResponse } from "../../../proto/kafka/1074_alter_dead_jobs.ts";
import {
  describeTracking,
  describeUntrackedSend,
  findDuplicates,
  findKeptDueTime,
  findTrackedOption,
  type DeadJobHost,
  type Endpoint,
  jobHeadersOf,
  type JobOptions,
  type QueueId,
  validateJob,
} from "../../admin/admin.ts";
import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import { numberAt, RecordList } from "../../record_codec/record_codec.ts";
import { textHeader } from "../../wire/delayed_records.ts";
import { copyHeaders } from "../../wire/job_options.ts";
import { writeDelayed } from "./delayed_writes.ts";
import {
  adminProblem,
  Problem,
  problemOf,
  problems as problemTable,
  type Slug,
} from "./problems.ts";
import type { WriteOptions } from "./record_write.ts";
import type { Session } from "./session.ts";
import { writeRecords } from "./writes.ts";

/** The session's router finds the leaders. */
export function jobHostOf(session: Session): DeadJobHost {
  const endpoint = endpointOf(session);
  return {
    errorOf: adminProblem,
    partitionCount: async (topic) => session.topic(topic).slots.length,
    hasDelays: async (topic) =>
      session.findTopic(delayTopicOf(session.topic(topic).name)) !== undefined,
    atLeader: (_, use) => use(endpoint),
    atCoordinator: (_, use) => use(endpoint),
  };
}

/** The API layer of a node serves the requests about dead jobs, so their errors are problems already. */
function endpointOf(session: Session): Endpoint {
  return {
    timeoutMs: session.timeoutMs,
    newestVersion: (api) => session.newestVersion(api),
    errorOf: adminProblem,
    async call(...request) {
      const response = await session.call(...request);
      const { problem, errorCode, errorMessage } = response as Partial<AlterDeadJobsResponse>; // proof: only such a response has `problem`
      if (problem === undefined || !isSlug(problem)) return response;
      throw new Problem(problem, errorMessage ?? "", { kafkaCode: errorCode });
    },
  };
}

function isSlug(text: string): text is Slug {
  return Object.hasOwn(problemTable, text);
}

/** A queue's topic has the name of its group, unless the request names another. */
export function queueOf(
  session: Session,
  operation: "Read" | "Write",
  group: string,
  given: string | undefined,
): QueueId {
  const topic = given ?? group;
  session.authorize(operation, "Topic", topic);
  if (session.findTopic(topic) !== undefined) return { topic, group };
  const hint = given === undefined ? ", so the request must name the queue's topic" : "";
  throw problemOf(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, `topic "${topic}" does not exist${hint}`);
}

/** A delayed job has `deliverAt`, in Unix ms, and any other has a position. */
interface SentJob {
  readonly id: string | null;
  readonly partition: number | null;
  readonly offset: number | null;
  readonly deliverAt: number | null;
  readonly isDuplicate: boolean | null;
}

/** `given` has one record. */
export async function sendJob(
  session: Session,
  queue: QueueId,
  given: RecordList,
  options: JobOptions & { readonly delayMs?: number; readonly deliverAt?: number | undefined },
  write: WriteOptions,
): Promise<SentJob> {
  const host = jobHostOf(session);
  const { id, delayMs, deliverAt } = options;
  const timing = (delayMs ?? deliverAt) === undefined ? "now" : "delayed";
  const needsTracking = findTrackedOption(options, timing) !== null;
  const tracking = needsTracking ? await describeTracking(host, queue) : null;
  const error = validateJob(queue, options, timing, tracking);
  if (error !== null) throw new Problem("validation", `${error}. Then send the job again.`);
  const record = given.recordAt(0);
  const records = new RecordList().add(
    {
      ...record,
      headers: [
        ...copyHeaders(record.headers, "anotherJob"),
        ...jobHeadersOf(options, timing).map((pair) => textHeader(...pair)),
      ],
    },
    numberAt(given.partitions, 0),
  );
  const none = { id: id ?? null, partition: null, offset: null, deliverAt: null };
  if (timing === "delayed") {
    const keptAt = await findKeptDueTime(host, queue, options, tracking);
    if (keptAt !== null) return { ...none, deliverAt: keptAt, isDuplicate: true };
    const delay = { id, delayMs, deliverAt };
    const result = elementAt(await writeDelayed(session, queue.topic, records, delay, write), 0);
    if ("problem" in result) throw result.problem;
    const { isKept, ...sent } = result;
    return { ...none, ...sent, isDuplicate: isKept || null };
  }
  const { problems, partitions, offsets } = await writeRecords(
    session,
    session.topic(queue.topic),
    records,
    write,
  );
  const problem = problems.get(0);
  if (problem !== undefined) throw problem;
  const partition = numberAt(partitions, 0);
  const offset = numberAt(offsets, 0);
  const [isDuplicate = null] =
    id === undefined ? [false] : await findDuplicates(host, queue, [offset]);
  if (isDuplicate === "untracked")
    throw new Problem("validation", `${describeUntrackedSend(queue)}.`);
  return { ...none, partition, offset, isDuplicate };
}
