// Serves DescribeJobs on top of `JobRequests`: it holds a request until one of its jobs finishes (ADR 406),
// and reads the results that the results topic has (ADR 405).
//
// Every response is that of a complete lookup. A wait starts before its first lookup reads the jobs, so it
// misses no outcome, and anything that might hide one ends the wait too.

import type { DescribeJobsRequest } from "../../../../proto/kafka/1070_describe_jobs.ts";
import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { run, type Steps } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { finishedStates } from "../../../contracts/log/jobs.ts";
import { resultsTopicOf } from "../../../contracts/log/results.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { TrackedJobs } from "../select/tracked_jobs.ts";
import type { ShareHost } from "../share_host.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import { removeFrom } from "../store/loaded_partitions.ts";
import { readResults } from "../store/result_topic.ts";
import type { Described } from "./job_operations.ts";
import { isJobsError, type JobRequests, type JobsError, type OpenedQueue } from "./job_requests.ts";

type Result = Described | JobsError | null;
type Describe = (queue: OpenedQueue) => Steps<Described | JobsError>;

interface Wait {
  /** Its owner and `waiterId`, or null. */
  readonly name: string | null;
  /** Null until the first lookup has opened the queue. */
  watched: { readonly loaded: LoadedPartition; readonly ids: readonly number[] } | null;
  /** Looks the jobs up again, and responds. */
  repeat(): void;
  /** Responds with the first lookup. */
  giveUp(): void;
}

interface Watch {
  readonly outcomes: TrackedJobs["outcomes"];
  readonly byId: Map<number, Set<Wait>>;
}

const waitMsMax = 5000;

export class JobLookups {
  readonly #host: ShareHost;
  readonly #requests: JobRequests;
  readonly #byName = new Map<string, Wait>();
  readonly #watches = new Map<LoadedPartition, Watch>();
  readonly #deadlines = new Deadlines<Wait>();
  /** A job finishes in the middle of a change, so its waits are repeated afterward. */
  readonly #due = new Set<Wait>();

  constructor(host: ShareHost, requests: JobRequests) {
    this.#host = host;
    this.#requests = requests;
  }

  /** `done` gets null if the group has never read the partition. */
  serve(
    call: Call,
    request: DescribeJobsRequest,
    describe: Describe,
    done: (result: Result) => void,
  ): void {
    const { ids, waitMs, waiterId, topic } = request;
    const target = { ...request, needsTracking: ids.length > 0 };
    const respond = (result: Result): void => run(this.#withResults(topic, result), done);
    const name = waiterId === 0 ? null : `${waiterId} ${ownerOf(call)}`;
    if (name !== null) this.#byName.get(name)?.giveUp();
    const waits = waitMs > 0 && ids.length > 0;
    if (!waits) return this.#requests.serve(call, target, describe, respond);

    let first: Result | undefined;
    let state: "waiting" | "giving-up" | "repeating" | "done" = "waiting";
    const finish = (result: Result): void => {
      if (state === "done") return;
      state = "done";
      this.#remove(wait);
      respond(result);
    };
    const wait: Wait = {
      name,
      watched: null,
      repeat: () => {
        state = "repeating";
        this.#remove(wait);
        this.#requests.serve(call, target, describe, finish);
      },
      giveUp: () => {
        state = "giving-up";
        this.#remove(wait);
        if (first !== undefined) finish(first);
      },
    };
    if (name !== null) this.#byName.set(name, wait);
    const deadline = this.#host.now + Math.min(waitMs, waitMsMax);
    const watchAndDescribe: Describe = (queue) => {
      if (state === "waiting") this.#watch(wait, queue, ids, deadline);
      return describe(queue);
    };
    this.#requests.serve(call, target, watchAndDescribe, (result) => {
      first = result;
      const isFinal =
        result === null ||
        isJobsError(result) ||
        result.jobs.some((job) => job.state & finishedStates);
      if (isFinal || state === "giving-up") finish(result);
    });
  }

  #watch(
    wait: Wait,
    { loaded, tracked }: OpenedQueue,
    ids: readonly Uint8Array[],
    deadline: number,
  ) {
    this.#deadlines.set(wait, deadline);
    if (tracked === null) return;
    this.onChange(loaded);
    const { outcomes } = tracked;
    const { byId } = this.#watches.getOrInsertComputed(loaded, () => ({
      outcomes,
      byId: new Map(),
    }));
    wait.watched = { loaded, ids: ids.map((id) => tracked.digestOf(id).id) };
    for (const id of wait.watched.ids) byId.getOrInsertComputed(id, () => new Set()).add(wait);
    outcomes.onFinished ??= (id) => {
      for (const each of this.#watches.get(loaded)?.byId.get(id) ?? []) this.#due.add(each);
    };
  }

  #remove(wait: Wait): void {
    const { name, watched } = wait;
    this.#deadlines.cancel(wait);
    this.#due.delete(wait);
    if (name !== null && this.#byName.get(name) === wait) this.#byName.delete(name);
    const watch = watched && this.#watches.get(watched.loaded);
    wait.watched = null;
    if (!watched || !watch) return;
    for (const id of watched.ids) removeFrom(watch.byId, id, wait);
    if (watch.byId.size === 0) this.#watches.delete(watched.loaded);
  }

  /** Ends the waits for a state that the partition no longer has. */
  onChange(loaded: LoadedPartition): void {
    const watch = this.#watches.size === 0 ? undefined : this.#watches.get(loaded);
    if (watch === undefined || watch.outcomes === loaded.state?.tracked?.outcomes) return;
    this.#watches.delete(loaded);
    for (const waits of watch.byId.values()) for (const wait of waits) this.#due.add(wait);
  }

  tick(): void {
    this.#deadlines.advance(this.#host.now, (wait) => this.#due.add(wait));
  }

  /** Call before the saves of a step start, so that a lookup shares the save of its outcome. */
  flush(): boolean {
    if (this.#due.size === 0) return false;
    for (const wait of this.#due) wait.repeat();
    return true;
  }

  *#withResults(topic: string, result: Result): Steps<Result> {
    if (result === null || isJobsError(result)) return result;
    const stored = result.jobs.flatMap(({ storedResult }) => storedResult ?? []);
    if (stored.length === 0) return result;
    const values = (yield* readResults(this.#host, topic, stored))?.values();
    if (values === undefined) {
      const errorMessage = `the results in topic ${resultsTopicOf(topic)} cannot be read now; check "pyralog health"`;
      return { errorCode: ErrorCode.REQUEST_TIMED_OUT, errorMessage };
    }
    const jobs = result.jobs.map((job) => {
      if (job.storedResult === null) return job;
      const value = values.next().value ?? null;
      return { ...job, result: value, droppedResultBytes: value ? 0 : job.storedResult.size };
    });
    return { ...result, jobs };
  }
}
