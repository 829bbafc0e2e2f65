// The job that a queue's handler gets, with its progress and its result.

import { trackingRemedy } from "../../admin/admin.ts";
import {
  type IfExists,
  JobHeader,
  priorityDefault,
  priorityLast,
  progressBytesMax,
  resultBytesMax,
} from "../../contracts/log/jobs.ts";
import { type SentOptions, sentOptionsOf } from "../../wire/job_options.ts";
import { Attempt, PermanentError, Postpone, type Received } from "../consumer/attempt.ts";
import { UsageError } from "../errors.ts";
import type { ConsumedRecord } from "../records/records.ts";
import { stringify, type ValueCodec } from "../records/values.ts";
import type { Job as HeldJob } from "./share_session.ts";

/** A job, as its handler gets it. Its `headers` lack its options, so you can pass them on to another job. */
export interface Job<T> extends Received<T>, SentOptions {
  /**
   * Reports how far the job has come, as JSON of up to 1 KiB. It returns at once, and lookups get the latest
   * value within about a quarter of a second. The queue must be tracked.
   * @throws UsageError if the value is not JSON, or is too large.
   * @example
   * job.progress({ percent: 50 });
   */
  readonly progress: (value: unknown) => void;
}

export class JobAttempt extends Attempt implements Job<unknown> {
  readonly #job: HeldJob;
  #sentOptions: SentOptions | undefined;
  #lastProgress: Uint8Array | null = null;
  #result: Uint8Array | null = null;

  constructor(job: HeldJob, record: ConsumedRecord) {
    super(job.source, record, job.deliveryCount, job.leaderEpoch, true);
    this.#job = job;
  }

  get #options(): SentOptions {
    return (this.#sentOptions ??= sentOptionsOf(this.raw.headers));
  }

  get id(): string | null {
    return this.#options.id;
  }

  get ifExists(): IfExists | null {
    return this.#options.ifExists;
  }

  get priority(): number | null {
    return this.#options.priority;
  }

  get attempts(): number | null {
    return this.#options.attempts;
  }

  get backoffMs(): number | null {
    return this.#options.backoffMs;
  }

  /** A handler may take it out of the job. */
  get progress(): (value: unknown) => void {
    return (value) => {
      const bytes = Buffer.from(stringify(value));
      if (bytes.length > progressBytesMax)
        throw new UsageError(
          `progress: the value has ${bytes.length} bytes as JSON, and may have ${progressBytesMax}`,
        );
      if (!this.#job.isTracked) return warnUntracked(this.#job, "progress");
      this.#lastProgress = bytes;
      this.#job.session?.onProgress();
    };
  }

  override isFailure(thrown: unknown): boolean {
    return !(thrown instanceof Postpone && this.#job.canPostpone);
  }

  /** Each renewal repeats it, because the leader does not store it. */
  get lastProgress(): Uint8Array | null {
    return this.#lastProgress;
  }

  get result(): Uint8Array | null {
    return this.#result;
  }

  /** The job's work is done, so an invalid result must not make it run again. */
  async setResult(value: unknown, codec: ValueCodec): Promise<void> {
    const json = await Promise.try(() => codec.encode(value ?? null)).catch((cause: unknown) => {
      throw new PermanentError("the handler's result is invalid", { cause });
    });
    if (!this.#job.isTracked) return warnUntracked(this.#job, "a result");
    // The leader needs only to see that a result is too large, and hundreds of results share a request.
    this.#result = Buffer.from(String(json).slice(0, resultBytesMax + 1));
  }
}

/** As the leader reads it. A job that is not decoded yet has the default. */
export function priorityOf({ record }: HeldJob): number {
  if (typeof record !== "object") return priorityDefault;
  const value = record.headers.findLast(({ key }) => key === JobHeader.priority)?.value;
  const priority = value?.length === 1 ? Number(value[0]) - "0".charCodeAt(0) : 0;
  return priority >= 1 && priority <= priorityLast ? priority : priorityDefault;
}

const warnings = new Set<string>();

/** An error would fail the job, also while the queue is still turning its tracking on. */
export function warnUntracked({ source }: HeldJob, what: string): void {
  const message = `queue ${source.topic} ignores ${what}, because it is not tracked; ${trackingRemedy}`;
  if (!warnings.has(message)) process.emitWarning(message, "PyralogWarning");
  warnings.add(message);
}
