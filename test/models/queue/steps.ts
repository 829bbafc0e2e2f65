// The steps of senders, workers and of the people who manage single jobs. To add a step, give model.ts a
// function for its rule, pair that with the product's call here, and give it a weight in subject.ts.

import * as fc from "fast-check";
import { until } from "../../harness/until.ts";
import * as model from "./model.ts";
import { groups, ids, keys, type QueueStep, queueStep, show, topicStep, vias } from "./step.ts";
import { hourMs } from "./system.ts";

const sometimes = <T>(values: fc.Arbitrary<T>, oneIn: number) =>
  fc.oneof(
    { arbitrary: fc.constant(undefined), weight: oneIn - 1 },
    { arbitrary: values, weight: 1 },
  );
const values = fc.noShrink(fc.integer({ min: 1000, max: 9999 }));
const delays = fc.constantFrom("short", "long", "short");
const delayMsOf = { short: 1, long: hourMs };
const isTracked = ({ settings }: model.Queue): boolean => settings.trackJobs;

function jobsWith(id: fc.Arbitrary<string | undefined>): fc.Arbitrary<model.Job> {
  const fields = fc.record({
    value: values,
    id,
    ifExists: fc.constantFrom(undefined, "skip", "rerun", "replace"),
    key: sometimes(keys, 2),
    priority: sometimes(fc.constantFrom(1, 5), 8),
    attempts: sometimes(fc.constantFrom(1, 3), 8),
    backoffMs: sometimes(fc.constant(0), 8),
  });
  return fields.map((job) => ({ ...job, ifExists: job.id && job.ifExists }) as model.Job);
}

// Most plain sends have one ID, and most delayed sends the other, so that a delayed job often lasts.
const jobs = jobsWith(fc.constantFrom(undefined, undefined, "a", "a", "a", "a", "b"));
const delayedJobs = jobsWith(fc.constantFrom("b", "b", "b", "b", "a"));
const selections: fc.Arbitrary<model.Selection> = fc.oneof(
  ids.map((id) => ({ id })),
  keys.map((key) => ({ key })),
);

/** Checks the job as our own interfaces do, and gives it their default of `ifExists`. */
function prepare(
  queue: model.Queue,
  job: model.Job,
  isDelayed: boolean,
  usual: "skip" | "replace",
) {
  model.validate(queue, job, isDelayed);
  return job.id === undefined ? job : { ...job, ifExists: job.ifExists ?? usual };
}

/** A queue without tracking rejects most of the jobs, and a few such rejections are enough. */
function isWorthSending(queue: model.Queue, job: model.Job, isDelayed: boolean): boolean {
  try {
    model.validate(queue, job, isDelayed);
    return true;
  } catch {
    return job.value % 8 === 0;
  }
}

export const send = fc.tuple(vias, groups, jobs).map(([via, group, job]) =>
  queueStep(`${via}: ${group}.send(${show(job)})`, group, {
    value: job.value,
    allowsUndeclared: true,
    isEnabled: (_, queue) => isWorthSending(queue, job, false),
    async run(system) {
      const startMs = performance.now();
      const { isDuplicate = false } = await system.send(via, group, job);
      // A sender waits for five seconds to learn whether its job was a duplicate.
      return isDuplicate === null && performance.now() - startMs > 5000 ? "undecided" : isDuplicate;
    },
    apply(topic, queue, actual) {
      const record = model.send(topic, prepare(queue, job, false, "skip"));
      if (actual === "undecided") return actual;
      return queue.rows.some((row) => row.record === record && row.state === "duplicate");
    },
  }),
);

export const produce = jobs.map((job) =>
  topicStep(`kafka: produce(${show(job)})`, {
    value: job.value,
    // A key in the wrong partition is the business of the model of a keyed topic.
    isEnabled: (topic) => topic.partitionCount === 1 || job.key === undefined,
    run: (system) => system.produce(job),
    apply: (topic) => void model.send(topic, job),
  }),
);

function delayOf(deliverAt: number | string | null | undefined): string {
  return new Date(deliverAt ?? Number.NaN).getTime() > Date.now() + hourMs / 2 ? "long" : "short";
}

export const sendLater = fc
  .tuple(vias, groups, delayedJobs, delays)
  .map(([via, group, job, delay]) =>
    queueStep(`${via}: ${group}.sendLater(${show(job)}, ${delay})`, group, {
      value: job.value,
      isEnabled: (_, queue) => isWorthSending(queue, job, true),
      run: async (system) =>
        delayOf((await system.send(via, group, job, delayMsOf[delay])).deliverAt),
      apply: (topic, queue) =>
        model.sendLater(topic, {
          job: prepare(queue, job, true, "replace"),
          delay,
          isSchedule: false,
        }).delay,
    }),
  );

export const schedule = fc.tuple(groups, delayedJobs).map(([group, job]) =>
  queueStep(`client: ${group}.schedule(${show(job)})`, group, {
    value: job.value,
    async run(system) {
      const { value, id = "", key = null, ...rest } = job;
      const options = { ...rest, id, key, everyMs: hourMs, delayMs: delayMsOf.short };
      return delayOf((await system.queue(group).schedule(value, options)).deliverAt);
    },
    apply: (topic, queue) =>
      model.sendLater(topic, {
        job: prepare(queue, job, true, "skip"),
        delay: "short",
        isSchedule: true,
      }).delay,
  }),
);

const countDue = ({ delayed }: model.Topic) =>
  delayed.filter(({ delay }) => delay === "short").length;

export const passTime = fc.constant(
  topicStep("passTime()", {
    isEnabled: (topic) => countDue(topic) > 0,
    async run(system, topic) {
      const count = topic.records.length + countDue(topic);
      await system.pauseDelays(false);
      await until("the delayed jobs are due", async () => (await system.read()).length >= count);
      await system.pauseDelays(true);
    },
    apply: model.passTime,
  }),
);

/** The product chooses among the jobs that may start. */
function startOneOf(queue: model.Queue, actual: unknown) {
  model.beginFetch(queue);
  const rows = model.startable(queue);
  const deliveryOf = ({ job, attempt }: model.Row) => ({ value: job.value, attempt: attempt + 1 });
  const row = rows.find((each) => Bun.deepEquals(deliveryOf(each), actual)) ?? rows[0];
  if (row === undefined) return null;
  const delivery = deliveryOf(row);
  model.start(queue, row);
  return { row, delivery };
}

/** The job runs until a later step finishes it. A worker of the client would wait for a job. */
function startVia(via: "http" | "client", group: string): QueueStep {
  return queueStep(`${via}: ${group}.start()`, group, {
    isEnabled: (_, queue) =>
      via === "http" ? queue.rows.some(model.isQueued) : model.startable(queue).length > 0,
    async run(system, _, queue) {
      const waitMs = model.startable(queue).length > 0 ? 5000 : 0;
      const worker = await (via === "http" ? system.receive(queue, waitMs) : system.work(queue));
      if (worker === null) return null;
      system.workersOf(group).push(worker);
      return { value: worker.value, attempt: worker.attempt };
    },
    apply: (_, queue, actual) => startOneOf(queue, actual)?.delivery ?? null,
  });
}

export const startOverHttp = groups.map((group) => startVia("http", group));
export const startInClient = groups.map((group) => startVia("client", group));

/** A job whose handler outlasts its timeout has failed. */
export const hang = groups.map((group) =>
  queueStep(`client: ${group}.startAndHang()`, group, {
    isEnabled: (_, queue) => model.startable(queue).length > 0,
    async run(system, _, queue) {
      const worker = await system.work(queue, 10);
      await worker?.finish({ kind: "fail", error: "timeout" });
      return worker && { value: worker.value, attempt: worker.attempt };
    },
    apply(topic, queue, actual) {
      const started = startOneOf(queue, actual);
      if (started) model.finish(topic, queue, started.row, { kind: "fail", error: "timeout" });
      return started?.delivery;
    },
  }),
);

/** In any other queue, the rules that find a job which crashes its workers depend on timers. */
export const abandon = groups.map((group) =>
  queueStep(`kafka: ${group}.startAndAbandon()`, group, {
    isEnabled: (_, queue) => !queue.settings.repeatAfterCrash && model.startable(queue).length > 0,
    run: (system) => system.abandonOne(group),
    apply(topic, queue, actual) {
      const started = startOneOf(queue, actual);
      if (started) model.abandon(topic, queue, started.row);
      return started?.delivery;
    },
  }),
);

const outcomes: fc.Arbitrary<model.Outcome> = fc.oneof(
  { arbitrary: fc.constant({ kind: "succeed" } as const), weight: 4 },
  { arbitrary: values.map((n) => ({ kind: "fail", error: `error ${n}` }) as const), weight: 5 },
  { arbitrary: values.map((n) => ({ kind: "reject", error: `error ${n}` }) as const), weight: 2 },
  {
    arbitrary: fc
      .constantFrom("job", "key", "queue")
      .map((scope) => ({ kind: "postpone", scope }) as const),
    weight: 1,
  },
);

function finishOne(which: "oldest" | "newest", group: string, outcome: model.Outcome): QueueStep {
  const index = which === "oldest" ? 0 : -1;
  return queueStep(`${group}.finish(${which}, ${show(outcome)})`, group, {
    isEnabled: (_, queue) =>
      queue.running.length > 0 &&
      (isTracked(queue) || !("scope" in outcome) || outcome.scope === "job"),
    run: async (system) => system.workersOf(group).splice(index, 1)[0]?.finish(outcome),
    apply(topic, queue) {
      const row = queue.running.at(index);
      if (row !== undefined) model.finish(topic, queue, row, outcome);
    },
  });
}

export const finishOldest = fc.tuple(groups, outcomes).map((args) => finishOne("oldest", ...args));
export const finishNewest = fc.tuple(groups, outcomes).map((args) => finishOne("newest", ...args));

/** Only a job's own send sets its options, so this job has none. */
export const passOnHeaders = fc.tuple(groups, values).map(([group, value]) =>
  queueStep(`${group}.sendWithHeadersOf(oldest, ${value})`, group, {
    value,
    isEnabled: (_, queue) => queue.running.length > 0,
    run: async (system) => void (await system.workersOf(group)[0]?.sendWithHeaders(value)),
    apply: (topic) => void model.send(topic, { value }),
  }),
);

export const cancel = fc.tuple(vias, groups, selections).map(([via, group, selection]) =>
  queueStep(`${via}: ${group}.cancel(${show(selection)})`, group, {
    isEnabled: (_, queue) => isTracked(queue),
    run: (system) => system.alter(via, "cancel", group, selection),
    apply(topic, queue) {
      const count = model.cancel(topic, queue, selection);
      return via === "client" && "id" in selection ? Math.min(1, count) : count;
    },
  }),
);

export const cancelDelayed = fc
  .tuple(fc.constantFrom("client", "http"), selections)
  .map(([via, selection]) =>
    topicStep(`${via}: topic.cancel(${show(selection)})`, {
      isEnabled: (topic) => topic.delayed.length > 0,
      run: (system) => system.cancelDelayed(via, selection),
      apply: (topic) => model.cancelDelayed(topic, selection),
    }),
  );

const canSelect = (queue: model.Queue, selection: model.Selection): boolean =>
  (isTracked(queue) || "key" in selection) && queue.rows.some(({ state }) => state === "retrying");

export const retry = fc.tuple(vias, groups, selections).map(([via, group, selection]) =>
  queueStep(`${via}: ${group}.retry(${show(selection)})`, group, {
    isEnabled: (_, queue) => canSelect(queue, selection),
    run: (system) => system.alter(via, "retry", group, selection),
    apply: (_, queue) => model.retry(queue, selection),
  }),
);

export const reject = fc.tuple(vias, groups, selections, values).map(([via, group, selection, n]) =>
  queueStep(`${via}: ${group}.reject(${show(selection)}, error ${n})`, group, {
    isEnabled: (_, queue) => canSelect(queue, selection),
    run: (system) => system.alter(via, "reject", group, selection, `error ${n}`),
    apply: (topic, queue) => model.reject(topic, queue, selection, `error ${n}`),
  }),
);

export const retryAll = fc.tuple(vias, groups).map(([via, group]) =>
  queueStep(`${via}: ${group}.retryAll()`, group, {
    isEnabled: (_, queue) => queue.rows.some(({ blocks }) => blocks !== null),
    async run(system) {
      if (via === "client") return system.admin.groups.retry(group);
      if (via === "http") return (await system.http("POST", `/groups/${group}/retry`, {})).retried;
      return Number(/\d+/.exec(await system.cli(["group", "retry", group])));
    },
    apply: (_, queue) => model.retryAll(queue),
  }),
);
