// What a lookup or a listing says about a job, with typed values.

import type { JobFacts, RunFacts, StoredJob } from "../../admin/admin.ts";
import { resultBytesMax } from "../../contracts/log/jobs.ts";
import { textOf } from "../../wire/delayed_records.ts";
import { headersAsText } from "../consumer/attempt.ts";
import { shareAcrossCopies } from "../errors.ts";
import { DecodeError, ValueCodec } from "../records/values.ts";

/** A value that is missing, or does not match its schema, is undefined. */
export interface JobStatus<T, Result = unknown> extends JobFacts {
  readonly key: string | null;
  /** It is missing if retention has deleted the job, or the job exceeds 1 MiB. */
  readonly value: T | undefined;
  readonly headers: Readonly<Record<string, string>>;
  /** What the handler of a running job has reported last. */
  readonly progress: unknown;
  readonly result: Result | undefined;
  /** Of a schedule that `lookUp` has found: its unfinished run, or else the latest outcome of its ID. */
  readonly latestRun:
    | (RunFacts & { readonly progress: unknown; readonly result: Result | undefined })
    | null;
}

/**
 * `result` has no result for a job.
 * @example
 * if (error instanceof JobError && error.kind === "timed-out") response.writeHead(202).end();
 */
export class JobError extends Error {
  override readonly name = "JobError";
  /** After "timed-out", the job may still run. With "no-result", it is done. */
  readonly kind: "dead" | "canceled" | "removed" | "timed-out" | "no-result";
  readonly id: string;

  constructor(kind: JobError["kind"], id: string, message: string, options?: ErrorOptions) {
    super(`job ${id} ${message}`, options);
    this.kind = kind;
    this.id = id;
  }
}

shareAcrossCopies({ JobError });

const json = new ValueCodec("", {});

/** The jobs that an operator looks for are often those that cannot be decoded. */
async function decodeOrSkip(codec: ValueCodec, record: StoredJob["record"]): Promise<unknown> {
  try {
    return record === null ? undefined : await codec.decode(record);
  } catch (error) {
    if (error instanceof DecodeError) return undefined;
    throw error;
  }
}

export async function statusOf<T, Result>(
  job: StoredJob,
  valueCodec: ValueCodec,
  resultCodec: ValueCodec | null,
): Promise<JobStatus<T, Result>> {
  const { key, record, progress, result, latestRun, droppedResultBytes: _, ...facts } = job;
  const recordOf = (value: Uint8Array | null) => value && { value, headers: [] };
  const decode = async (of: Pick<StoredJob, "progress" | "result">) => ({
    progress: await decodeOrSkip(json, recordOf(of.progress)),
    result: (await decodeOrSkip(resultCodec ?? json, recordOf(of.result))) as Result, // proof: only a schema checks it
  });
  return {
    ...facts,
    key: key && textOf(key),
    value: (await decodeOrSkip(valueCodec, record)) as T, // proof: as for a handler, only a schema checks it
    headers: headersAsText(record?.headers ?? []),
    ...(await decode({ progress, result })),
    latestRun: latestRun && { ...latestRun, ...(await decode(latestRun)) },
  };
}

/** `job` is what a wait has ended with. Without a codec, a job need not have a result. */
export async function resultOf(
  id: string,
  job: StoredJob | null | undefined,
  codec: ValueCodec | null,
  timeoutMs: number,
): Promise<unknown> {
  if (job?.state === "dead")
    throw new JobError("dead", id, `has failed: ${job.error ?? "its error is unknown"}`);
  if (job?.state === "canceled") throw new JobError("canceled", id, "was canceled");
  if (job?.state === "removed")
    throw new JobError(
      "removed",
      id,
      "was removed by a clear, a trim, retention or a reset before it finished",
    );
  if (job?.state !== "done") {
    const unknown = job === null ? "it was never sent, or its outcome has expired" : null;
    const why = job ? `it is ${job.state}` : (unknown ?? "the cluster has not responded");
    throw new JobError("timed-out", id, `has no outcome after ${timeoutMs} ms: ${why}`);
  }
  if (job.droppedResultBytes > resultBytesMax)
    throw new JobError(
      "no-result",
      id,
      `is done, but its result exceeded ${resultBytesMax} bytes; store it elsewhere, and return its address`,
    );
  if (job.isResultDropped)
    throw new JobError(
      "no-result",
      id,
      "is done, but its result has been deleted to make room for newer results; ask for it sooner, or raise retention.bytes of the queue's results topic",
    );
  if (job.result === null) {
    if (codec === null) return undefined;
    const remedy = "give the worker's queue the option result";
    throw new JobError("no-result", id, `is done, but its worker has stored no result; ${remedy}`);
  }
  try {
    return await (codec ?? json).decode({ value: job.result, headers: [] });
  } catch (cause) {
    if (!(cause instanceof DecodeError)) throw cause;
    throw new JobError("no-result", id, `is done, but ${cause.message}`, { cause });
  }
}
