// What queue workers and group workers have in common: the record that a handler gets, one attempt of the
// handler with its decoding, span and timeout, and the errors that a worker reports.

import { AsyncResource } from "node:async_hooks";
import { inspect } from "node:util";
import { type PostponeScopeName, postponeScopes } from "../../admin/admin.ts";
import { retryDelayMsMax } from "../../contracts/log/share.ts";
import { noTopicId, type TopicId } from "../../base/ids.ts";
import { formatVersion } from "../../contracts/operations/keys.ts";
import { copyHeaders } from "../../wire/job_options.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { deadLetterMessageCharsMax } from "../../limits/limits.ts";
import { abbreviate } from "../../text/abbreviate.ts";
import {
  callback,
  checkOptions,
  fieldOf,
  integerFrom,
  millisecondsFrom,
  numberFrom,
  oneOf,
  type Rule,
  text,
} from "../arguments/arguments.ts";
import { logCallbackError, shareAcrossCopies, UsageError } from "../errors.ts";
import { keyOf, type PartitionId } from "./offsets.ts";
import type { ConsumedRecord } from "../records/records.ts";
import type { RetryOptions } from "./retry_policy.ts";
import { inSpan } from "../records/tracing.ts";
import { isValueType, withoutValueType } from "../../text/value_type.ts";
import { DecodeError, type ValueCodec } from "../records/values.ts";

/** A record or job, as a handler gets it. */
export interface Received<T> extends PartitionId {
  readonly value: T;
  /** The key as UTF-8 text. `raw` has its bytes. */
  readonly key: string | null;
  /** The headers as UTF-8 text. If a name occurs twice, the last value counts. */
  readonly headers: Readonly<Record<string, string>>;
  readonly offset: number;
  /** Unix time in milliseconds. */
  readonly timestamp: number;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** Fires at `timeoutMs`, or if the record may have gone to another worker. A stop does not fire it. */
  readonly signal: AbortSignal;
  /** For `ifVersion`: a write of the same key succeeds only if this is still its last record. */
  readonly version: string;
  /** The record as it was read. */
  readonly raw: ConsumedRecord;
  /** With the option `batchRecordsMax`, all records of the attempt, from `raw` on. @internal */
  readonly batch?: readonly ConsumedRecord[];
}

/** The record is finished when the handler returns or resolves, and has failed if it throws or rejects. */
export type Handler<T> = (record: Received<T>) => unknown;

export interface WorkerOptions extends RetryOptions {
  /** How many handlers run at once. In a consumer group, each is in another partition. Default 1. */
  readonly concurrency?: number | undefined;
  /** Stops the worker. Its running handlers finish, and it gives the other records back. */
  readonly signal?: AbortSignal | undefined;
  /** An attempt that takes longer fails, and its `signal` fires. Default: no limit. */
  readonly timeoutMs?: number | undefined;
  /** Receives each failed attempt and each lost record. By default, they go to standard error. */
  readonly onError?: ((error: RecordError) => unknown) | undefined;
}

export const workerRules = {
  concurrency: integerFrom(1),
  signal: [
    "an AbortSignal",
    (value) => typeof fieldOf(value, "addEventListener") === "function",
  ] satisfies Rule,
  timeoutMs: millisecondsFrom(1),
  onError: callback,
  retryMs: numberFrom(0),
  onRetry: callback,
};

/** Handlers that never wait for I/O yield this often, so that heartbeats and signals get their turn. */
export const sliceMs = 10;

/**
 * A handler throws this if a retry cannot help. The record then skips its remaining attempts.
 * @example
 * if (response.status === 404) throw new PermanentError("the customer does not exist");
 */
export class PermanentError extends Error {
  override readonly name = "PermanentError";
}

/**
 * A handler throws this to choose the delay before the next attempt, instead of the backoff. The attempt
 * counts as failed. A negative delay is 0, so that a time in the past needs no check.
 * @throws UsageError unless `delayMs` is a number up to 2,147,483,647, which is almost 25 days.
 * @example
 * if (response.status === 429) throw new RetryAfter(90_000, "the customer's server is busy");
 */
export class RetryAfter extends Error {
  override readonly name = "RetryAfter";
  readonly delayMs: number;

  constructor(delayMs: number, message = `retry in ${delayMs} ms`, options?: { cause?: unknown }) {
    super(message, options);
    this.delayMs = wholeDelayOf("RetryAfter", delayMs);
  }
}

export interface PostponeOptions {
  /**
   * What else waits until the job is due: with "key", the other jobs of its key, and with "queue", all jobs.
   * Both need a tracked queue. Default "job".
   */
  readonly scope?: PostponeScopeName | undefined;
  /** Lookups and listings show it as the job's error. */
  readonly reason?: string | undefined;
}

/**
 * A queue's handler throws this to run the job again later, without using an attempt. The worker does not
 * report it to `onError`. In a consumer group, it works like `RetryAfter`.
 * @throws UsageError unless `delayMs` is a number up to 2,147,483,647, which is almost 25 days.
 * @example
 * if (response.status === 429) throw new Postpone(30_000, { scope: "key" });
 */
export class Postpone extends Error {
  override readonly name = "Postpone";
  readonly delayMs: number;
  readonly scope: PostponeScopeName;

  constructor(delayMs: number, options: PostponeOptions = {}) {
    checkOptions("Postpone", options, { scope: oneOf(...postponeScopes), reason: text });
    super(options.reason ?? `postponed for ${delayMs} ms`);
    this.delayMs = wholeDelayOf("Postpone", delayMs);
    this.scope = options.scope ?? "job";
  }
}

function wholeDelayOf(call: string, delayMs: number): number {
  if (typeof delayMs === "number" && delayMs <= retryDelayMsMax)
    return Math.max(0, Math.ceil(delayMs));
  throw new UsageError(
    `${call}: delayMs must be a number up to ${retryDelayMsMax}, not ${inspect(delayMs)}`,
  );
}

/**
 * An attempt has failed, or the worker has lost the record. `cause` is the original error.
 * @example
 * await emails.work(send, { onError: (error) => log.warn({ kind: error.kind, err: error.cause }) });
 */
export class RecordError extends Error {
  override readonly name = "RecordError";
  /**
   * "lost" means that the worker lost the lock or the partition, so the record may be delivered again. Only
   * a consumer group has "crashed", for a record that has killed earlier processes, and "deleted", for
   * records that were deleted before the group had read them.
   */
  readonly kind: "failed" | "timed-out" | "undecodable" | "lost" | "crashed" | "deleted";
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  readonly attempt: number;

  constructor(
    kind: RecordError["kind"],
    record: Pick<Received<unknown>, "topic" | "partition" | "offset" | "attempt">,
    cause: unknown,
  ) {
    const what = kind === "lost" ? "may be repeated" : "failed";
    const where = `${keyOf(record)} at offset ${record.offset}`;
    const run =
      kind === "crashed" || kind === "deleted" ? "" : `attempt ${record.attempt} ${what}: `;
    super(`${where}: ${run}${describeCause(cause)}`, { cause });
    this.kind = kind;
    this.topic = record.topic;
    this.partition = record.partition;
    this.offset = record.offset;
    this.attempt = record.attempt;
  }
}

shareAcrossCopies({ PermanentError, Postpone, RecordError, RetryAfter });

/** The delay that the handler has chosen, in ms. */
export function retryDelayOf({ cause }: RecordError): number | undefined {
  return cause instanceof RetryAfter || cause instanceof Postpone ? cause.delayMs : undefined;
}

export function canRetry({ kind, cause }: RecordError): boolean {
  return (
    !["undecodable", "crashed", "deleted"].includes(kind) && !(cause instanceof PermanentError)
  );
}

/** The most errors that one description names. */
const describedErrorsMax = 8;

/** The text for a dead letter or a log line, with the errors in `cause` and `errors`. Never throws. */
export function describeCause(thrown: unknown): string {
  try {
    return abbreviate(describeChain(thrown, new Set()), deadLetterMessageCharsMax).toWellFormed();
  } catch {
    return "a value whose properties cannot be read";
  }
}

function describeChain(thrown: unknown, seen: Set<unknown>): string {
  if (seen.has(thrown) || seen.size === describedErrorsMax) return "";
  seen.add(thrown);
  if (typeof thrown === "string") return thrown;
  const name = fieldOf(thrown, "name");
  const message = fieldOf(thrown, "message");
  // The objects inside a cause, such as the headers of a response, may hold credentials.
  if (typeof name !== "string" || typeof message !== "string")
    return inspect(thrown, { depth: seen.size > 1 ? 0 : 2 });
  const errors = fieldOf(thrown, "errors");
  const reasons = [fieldOf(thrown, "cause")]
    .concat(Array.isArray(errors) ? errors.slice(0, describedErrorsMax) : [])
    .map((each) => (each === undefined || each === null ? "" : describeChain(each, seen)))
    .filter((reason) => !message.includes(reason));
  const own = message === "" ? name : `${name}: ${message}`;
  return reasons.length === 0 ? own : `${own}, caused by ${reasons.join("; ")}`;
}

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const noHeaders = Object.freeze({});

/** The result can be sent with another record, so it lacks the headers that would change how that is treated. */
export function headersAsText(
  headers: ConsumedRecord["headers"],
  copy: Parameters<typeof copyHeaders>[1] = "sameJob",
): Record<string, string> {
  return Object.fromEntries(
    copyHeaders(withoutValueType(headers), copy).map(({ key, value }) => [
      key,
      decoder.decode(value ?? undefined),
    ]),
  );
}

/** One run of a handler. Few handlers use their signal, and it costs more than all the rest. */
export class Attempt implements Received<unknown> {
  value: unknown = null;
  readonly key: string | null;
  readonly headers: Readonly<Record<string, string>>;
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  readonly timestamp: number;
  readonly attempt: number;
  readonly raw: ConsumedRecord;
  readonly #topicId: TopicId;
  readonly #leaderEpoch: number;
  #controller: AbortController | undefined;

  /** `leaderEpoch` is that of the record's batch. A job shows its options as fields, and not as headers. */
  constructor(
    { topic, partition, topicId }: PartitionId & { readonly topicId?: TopicId | null },
    raw: ConsumedRecord,
    attempt: number,
    leaderEpoch = 0,
    isJob = false,
  ) {
    this.#topicId = topicId ?? noTopicId;
    this.#leaderEpoch = leaderEpoch;
    this.key = raw.key === null ? null : decoder.decode(raw.key);
    this.headers = raw.headers.every(isValueType)
      ? noHeaders
      : headersAsText(raw.headers, isJob ? "anotherJob" : "sameJob");
    this.topic = topic;
    this.partition = partition;
    this.offset = raw.offset;
    this.timestamp = raw.timestamp;
    this.attempt = attempt;
    this.raw = raw;
  }

  get version(): string {
    const { partition, offset, raw } = this;
    return formatVersion({
      topicId: this.#topicId,
      partition,
      leaderEpoch: this.#leaderEpoch,
      position: offset + 1,
      keyDigest: raw.key === null ? 0 : digestOfKey(raw.key),
    });
  }

  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  get abortReason(): unknown {
    const reason: unknown = this.#controller?.signal.reason;
    return reason;
  }

  /** Whether the attempt has failed if its handler throws this. */
  isFailure(_thrown: unknown): boolean {
    return true;
  }

  abort(reason: unknown): void {
    (this.#controller ??= new AbortController()).abort(reason);
  }
}

/** Only a consumer group has `onErased`, because a queue's topic cannot erase keys. */
type RunnerOptions = WorkerOptions & { readonly onErased?: Handler<null> | undefined };

export class HandlerRunner {
  readonly #group: string;
  readonly #codec: ValueCodec;
  readonly #handler: Handler<unknown>;
  readonly #options: RunnerOptions;
  /** The async context of the call that started the worker. */
  readonly #origin = new AsyncResource("pyralog-client");
  readonly #overdue = new WeakMap<Attempt, Promise<void>>();

  constructor(
    group: string,
    codec: ValueCodec,
    handler: (record: never) => unknown,
    options: RunnerOptions,
  ) {
    this.#group = group;
    this.#codec = codec;
    this.#handler = handler as Handler<unknown>; // proof: the codec and the worker supply the handler's type
    this.#options = options;
  }

  /** Calls the application in the worker's original async context. */
  inContext<T>(call: () => T): T {
    return this.#origin.runInAsyncScope(call);
  }

  /**
   * Returns null if the handler has succeeded already, because a promise costs more than the rest of an
   * attempt. Never throws. If the promise rejects, pass its reason to `errorOf`.
   */
  run(attempt: Attempt): Promise<unknown> | null {
    if (attempt.raw.erased && this.#options.onErased === undefined) return null;
    return this.inContext(() => inSpan(this.#group, attempt, () => this.#runInTime(attempt)));
  }

  #runInTime(attempt: Attempt): Promise<unknown> | null {
    const { timeoutMs } = this.#options;
    if (timeoutMs === undefined) return this.#start(attempt);
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        const message = `the handler exceeded timeoutMs (${timeoutMs} ms)`;
        const cause = new DOMException(message, "TimeoutError");
        this.#overdue.set(attempt, ended);
        reject(cause);
        attempt.abort(cause);
      }, timeoutMs);
      const ended = Promise.resolve(this.#start(attempt))
        .then(resolve, reject)
        .then(() => clearTimeout(timer));
    });
  }

  errorOf(attempt: Attempt, reason: unknown): RecordError {
    const kind = reason instanceof DecodeError ? "undecodable" : "failed";
    return new RecordError(this.#overdue.has(attempt) ? "timed-out" : kind, attempt, reason);
  }

  /** Resolves when the attempt's handler has ended, which after a timeout is later than `run` rejects. */
  async endOf(attempt: Attempt): Promise<void> {
    await this.#overdue.get(attempt);
  }

  #start(attempt: Attempt): Promise<unknown> | null {
    if (attempt.raw.erased) return this.#forget(attempt);
    try {
      const value = this.#codec.decode(attempt.raw);
      if (value instanceof Promise) return value.then((each) => this.#handle(attempt, each));
      const result = this.#handle(attempt, value);
      if (result instanceof Promise) return result;
      return typeof fieldOf(result, "then") === "function" ? Promise.resolve(result) : null;
    } catch (reason) {
      return Promise.reject(reason);
    }
  }

  async #forget(attempt: Attempt): Promise<unknown> {
    const onErased = this.#options.onErased as Handler<unknown> | undefined; // proof: the value is null
    return onErased?.(attempt);
  }

  #handle(attempt: Attempt, value: unknown): unknown {
    attempt.value = value;
    const handler = this.#handler;
    return handler(attempt);
  }

  report(error: RecordError): void {
    const { onError = printError } = this.#options;
    new Promise((resolve) => resolve(this.inContext(() => onError(error)))).catch(
      (thrown: unknown) => logCallbackError("onError", thrown),
    );
  }

  /** The worker has lost a record whose handler it had started. */
  reportLoss(attempt: Attempt, cause: unknown): void {
    const error = new RecordError("lost", attempt, cause);
    attempt.abort(error);
    this.report(error);
  }
}

function printError({ kind, message, cause }: RecordError): void {
  const frames = kind === "failed" ? /\n\s+at .*/s.exec(String(fieldOf(cause, "stack"))) : null;
  console.error(`pyralog-client: ${message}${frames?.[0] ?? ""}`);
}
