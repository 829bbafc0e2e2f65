// The product under the model of a queue: the calls of each interface, with their results in one form.

import { PermanentError, Postpone } from "../../../src/client/consumer/attempt.ts";
import { JobError } from "../../../src/client/queue/job_status.ts";
import { ShareSessionEpoch } from "../../../src/contracts/log/share.ts";
import { Session } from "../../compat/differential/session.ts";
import type { Deployment } from "../harness/deployment.ts";
import type { Job, Outcome, Queue, Selection, Settings } from "./model.ts";

export const topicName = "jobs";
export const hourMs = 3_600_000;

export type Via = "client" | "http" | "cli";

/** What a lookup or a listing says about a job. */
export interface Status {
  readonly state: string;
  readonly value?: unknown;
  readonly id?: string | null;
  readonly attempt?: number;
  readonly attempts?: number | null;
  readonly error?: string | null;
  readonly result?: unknown;
}

interface StoredRecord {
  readonly partition: number;
  readonly offset: number;
  readonly key: string | null;
  readonly value: number | null;
  readonly headers: Readonly<Record<string, string>>;
}

/** A worker that has received one job, and waits for a step to decide what its handler does. */
interface Worker {
  readonly value: number;
  readonly attempt: number;
  /** Sends another job without options, with the headers that the worker has received. */
  sendWithHeaders(value: number): Promise<unknown>;
  finish(outcome: Outcome): Promise<void>;
  /** Ends a worker that has lost its job, or whose sequence is over. */
  abandon(): void;
}

const anyResult = {
  "~standard": { version: 1, validate: (value: unknown) => ({ value }) },
} as const;
/** Only ends a hang. */
const waitMsMax = 30_000;
const renewalMs = 5000;

export const resultOf = (value: number): number => -value;

function defined(fields: object): [string, string][] {
  const entries = Object.entries(fields).filter(([, value]) => value !== undefined);
  return entries.map(([name, value]) => [name, String(value)]);
}

function queryOf(fields: object): string {
  return new URLSearchParams(defined({ topic: topicName, ...fields })).toString();
}

/** `{ ifExists: "skip" }` becomes `--if-exists skip`. */
export function flagsOf(fields: object): string[] {
  return defined(fields).flatMap(([name, value]) => [
    `--${name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`,
    value,
  ]);
}

const durationOf = (ms: number | undefined) => (ms === undefined ? undefined : `${ms}ms`);

export class System {
  readonly deployment: Deployment;
  /** By group, in the order of their starts. */
  readonly #workers = new Map<string, Worker[]>();

  constructor(deployment: Deployment) {
    this.deployment = deployment;
    deployment.stack.defer(() => {
      for (const group of this.#workers.keys()) this.abandonWorkers(group);
    });
  }

  get admin() {
    return this.deployment.client.admin;
  }

  queue(group: string) {
    return this.deployment.client.queue(topicName, { group });
  }

  /** Returns the response's body, and throws on an error status. */
  async http(method: string, path: string, body?: unknown) {
    const response = await this.deployment.http(method, `/v1${path}`, body);
    if (response.status >= 400) throw new Error(`${response.status} ${response.body.detail}`);
    return response.body;
  }

  /** Returns all that the command has printed, and throws if it fails for another reason than `excuse`. */
  async cli(args: readonly string[], excuse?: RegExp): Promise<string> {
    const { code, out, err } = await this.deployment.cli(args);
    if (code !== 0 && !excuse?.test(err)) throw new Error(err);
    return out || err;
  }

  /** Delayed jobs wait until the step that lets time pass, so that no step races with a timer. */
  async createTopic(partitions = 1): Promise<void> {
    const configs = { "pyralog.delay.paused": "true" };
    await this.admin.createTopic({ name: topicName, partitions, configs });
  }

  async pauseDelays(isPaused: boolean): Promise<void> {
    await this.admin.configureTopic(topicName, { "pyralog.delay.paused": `${isPaused}` });
  }

  async read(topic = topicName, key?: string): Promise<StoredRecord[]> {
    const records: StoredRecord[] = [];
    for (let from: string | undefined; ;) {
      const query = new URLSearchParams(defined({ from, key }));
      const page = await this.http("GET", `/topics/${topic}/records?${query.toString()}`);
      for (const { partition, offset, key = null, value = null, headers = [] } of page.records) {
        const pairs = headers.map((each: { key: string; value: string }) => [each.key, each.value]);
        const number = value === null ? null : Number(value);
        records.push({ partition, offset, key, value: number, headers: Object.fromEntries(pairs) });
      }
      if (page.atEnd) return records;
      from = page.next;
    }
  }

  async declare(via: Via, topic: string, group: string, given: Partial<Settings>): Promise<void> {
    if (via === "client") return void (await this.admin.queues.declare(topic, { ...given, group }));
    const none = via === "http" ? 0 : "none";
    const entries = Object.entries(given).map(([name, value]) => [name, value ?? none]);
    const fields = { ...Object.fromEntries(entries), group };
    if (via === "http") return void (await this.http("PUT", `/queues/${topic}`, fields));
    const { trackJobs, backoffMs, repeatAfterCrash, ...rest } = fields;
    const flags = flagsOf({ ...rest, backoff: durationOf(backoffMs) });
    if (repeatAfterCrash === false) flags.push("--no-repeat-after-crash");
    await this.cli(["queue", "declare", topic, ...flags, ...(trackJobs ? ["--track-jobs"] : [])]);
  }

  /** A delayed job gets `deliverAt`, and any other job with an ID gets `isDuplicate`. */
  async send(
    via: Via,
    group: string,
    { value, key, ...options }: Job,
    delayMs?: number,
  ): Promise<{ readonly isDuplicate?: boolean | null; readonly deliverAt?: number | string }> {
    if (via === "http") {
      const query = queryOf({ ...options, delayMs });
      return this.http("POST", `/groups/${group}/jobs?${query}`, { key, value });
    }
    if (via === "client") {
      const given = { ...options, key: key ?? null };
      const queue = this.queue(group);
      if (delayMs !== undefined) return queue.send(value, { ...given, delayMs });
      return (await queue.send(value, given)) as object;
    }
    const { backoffMs, ...rest } = options;
    const durations = { backoff: durationOf(backoffMs), delay: durationOf(delayMs) };
    const flags = flagsOf({ group, key, ...rest, ...durations, output: "json" });
    return JSON.parse(await this.cli(["job", "send", topicName, `${value}`, ...flags]));
  }

  async produce({ value, key, id, ifExists, priority, attempts, backoffMs }: Job): Promise<void> {
    const headers = defined({
      "pyralog-id": id,
      "pyralog-if-exists": ifExists,
      "pyralog-priority": priority,
      "pyralog-attempts": attempts,
      "pyralog-backoff-ms": backoffMs,
    });
    const code = await this.deployment.produce(topicName, 0, [
      {
        key: key === undefined ? null : Buffer.from(key),
        value: Buffer.from(`${value}`),
        headers: headers.map(([name, text]) => [name, Buffer.from(text)] as const),
        timestamp: Date.now(),
      },
    ]);
    if (code !== 0) throw new Error(`Produce failed with the code ${code}`);
  }

  /** Returns the number of changed jobs. The client only says whether it has canceled a job of an ID. */
  async alter(
    via: Via,
    action: "cancel" | "retry" | "reject",
    group: string,
    selection: Selection,
    reason?: string,
  ): Promise<number> {
    if (via === "client") {
      const jobs = { ...selection, ...(reason && { reason }) } as { key: string };
      return Number(await this.queue(group)[action](jobs));
    }
    if (via === "http") {
      const route = action === "retry" ? action : `${action}-jobs`;
      const body = { topic: topicName, ...selection, reason };
      return Number(Object.values(await this.http("POST", `/groups/${group}/${route}`, body))[0]);
    }
    const { id, key } = selection;
    const args = [...(id ? [id] : []), ...flagsOf({ group, key, reason })];
    if (action !== "retry") args.push("--yes");
    const text = await this.cli(["job", action, topicName, ...args], /no such job/);
    return Number(/^\w+ (\d+) job/.exec(text)?.[1] ?? 0);
  }

  /** The topic's own way to cancel, which names no queue. */
  async cancelDelayed(via: "client" | "http", { id, key = "" }: Selection): Promise<number> {
    const topic = this.deployment.client.topic(topicName);
    if (via === "client")
      return Number(await (id ? topic.cancel({ id }) : topic.cancelByKey({ key })));
    const body = await (id
      ? this.http("DELETE", `/topics/${topicName}/delayed/${id}`)
      : this.http("POST", `/topics/${topicName}/delayed-records/cancel`, { key }));
    return Number(Object.values(body)[0]);
  }

  async lookUp(via: Via, group: string, id: string): Promise<Status | null> {
    if (via === "cli") {
      const args = ["job", "get", topicName, id, ...flagsOf({ group, output: "json" })];
      const text = await this.cli(args, /has no job/);
      return text.startsWith("{") ? JSON.parse(text) : null;
    }
    if (via === "http") {
      const path = `/groups/${group}/jobs?${queryOf({ id })}`;
      return (await this.http("GET", path)).items[0] ?? null;
    }
    const queue = this.queue(group);
    const job = await queue.lookUp({ id });
    if (job === null || !["done", "dead", "canceled"].includes(job.state)) return job;
    // `result` must tell the same story.
    try {
      return { ...job, state: "done", result: await queue.result({ id, timeoutMs: waitMsMax }) };
    } catch (error) {
      if (error instanceof JobError) return { ...job, state: error.kind };
      throw error;
    }
  }

  async list(via: Via, group: string, query: { state?: string; key?: string }): Promise<Status[]> {
    if (via === "client") return Array.fromAsync(this.queue(group).jobs(query as object));
    if (via === "cli") {
      const flags = flagsOf({ group, ...query, number: 1000, output: "json" });
      return JSON.parse(await this.cli(["job", "list", topicName, ...flags]));
    }
    const jobs: Status[] = [];
    for (let cursor: string | null | undefined; cursor !== null;) {
      const page = await this.http("GET", `/groups/${group}/jobs?${queryOf({ ...query, cursor })}`);
      jobs.push(...page.items);
      cursor = page.nextCursor;
    }
    return jobs;
  }

  workersOf(group: string): Worker[] {
    return this.#workers.getOrInsert(group, []);
  }

  abandonWorkers(group: string): void {
    for (const worker of this.workersOf(group).splice(0)) worker.abandon();
  }

  /** Returns null if no job is available. */
  async receive(queue: Queue, waitMs: number): Promise<Worker | null> {
    const post = (route: string, body: object) =>
      this.http("POST", `/groups/${queue.group}/${route}`, body);
    const [record] = (await post("receive", { topic: topicName, waitMs })).records;
    if (record === undefined) return null;
    const value = Number(record.value);
    const receipts = [record.receipt];
    // A renewal that fails while the node restarts is repeated. `finish` reports a lock that was lost.
    const timer = setInterval(() => void post("renew", { receipts }).catch(() => {}), renewalMs);
    const { headers } = record;
    return {
      value,
      attempt: record.deliveryCount,
      sendWithHeaders: (next) => post(`jobs?${queryOf({})}`, { value: next, headers }),
      async finish(outcome) {
        clearInterval(timer);
        const result = queue.settings.trackJobs ? resultOf(value) : undefined;
        if (outcome.kind === "succeed") await post("accept", { receipts, result });
        else if (outcome.kind === "postpone")
          await post("postpone", { receipts, delayMs: hourMs, scope: outcome.scope });
        else
          await post(outcome.kind === "fail" ? "release" : "reject", {
            receipts,
            reason: outcome.error,
          });
      },
      abandon: () => clearInterval(timer),
    };
  }

  /** A Kafka share consumer takes one job, and closes its session without an outcome. */
  async abandonOne(group: string): Promise<{ value: number; attempt: number } | null> {
    const { topicId, partitions } = await this.admin.topic(topicName);
    const session = new Session({ name: "pyralog", address: this.deployment.server.address });
    try {
      const member = { groupId: group, memberId: crypto.randomUUID() };
      const { responses } = await session.query("ShareFetch", 2, {
        ...member,
        shareSessionEpoch: ShareSessionEpoch.open,
        maxWaitMs: 5000,
        maxBytes: 1_000_000,
        maxRecords: 1,
        topics: [
          { topicId, partitions: partitions.map((_, partitionIndex) => ({ partitionIndex })) },
        ],
      });
      const closing = { ...member, shareSessionEpoch: ShareSessionEpoch.close };
      await session.query("ShareAcknowledge", 2, closing);
      const found = responses[0]?.partitions.find((each) => each.acquiredRecords.length > 0);
      const range = found?.acquiredRecords[0];
      const record = (await this.read()).find(
        (each) => each.partition === found?.partitionIndex && each.offset === range?.firstOffset,
      );
      return range ? { value: Number(record?.value), attempt: range.deliveryCount } : null;
    } finally {
      session.close();
    }
  }

  /** Runs a worker of the client that stops after its first job. Its handler can also outlast `timeoutMs`. */
  async work({ group, settings }: Queue, timeoutMs?: number): Promise<Worker | null> {
    const result = settings.trackJobs ? anyResult : undefined;
    const queue = this.deployment.client.queue(topicName, { group, result });
    const stop = new AbortController();
    const started = Promise.withResolvers<Worker>();
    const decided = Promise.withResolvers<Outcome>();
    const timer = setTimeout(() => stop.abort(), waitMsMax);
    const done = queue.work(
      async (job) => {
        stop.abort();
        const value = Number(job.value);
        started.resolve({
          value,
          attempt: job.attempt,
          sendWithHeaders: (next) => queue.send(next, { headers: job.headers }),
          async finish(outcome) {
            if (timeoutMs === undefined) decided.resolve(outcome);
            await done;
          },
          abandon: () => decided.resolve({ kind: "succeed" }),
        });
        job.signal.addEventListener(
          "abort",
          () => timeoutMs && decided.resolve({ kind: "succeed" }),
        );
        const outcome = await decided.promise;
        if (outcome.kind === "succeed") return resultOf(value);
        if (outcome.kind === "postpone") throw new Postpone(hourMs, { scope: outcome.scope });
        throw outcome.kind === "fail"
          ? new Error(outcome.error)
          : new PermanentError(outcome.error);
      },
      { signal: stop.signal, timeoutMs, onError() {} },
    );
    return Promise.race([started.promise, done.then(() => null)]).finally(() =>
      clearTimeout(timer),
    );
  }
}
