// The ways to look at a queue. Each must agree with the model after every step. The interfaces take turns.

import type { View } from "../harness/subject.ts";
import * as model from "./model.ts";
import { groupNames, idNames, keyNames, show, type State } from "./step.ts";
import { resultOf, type Status, type System, topicName, type Via } from "./system.ts";

type QueueView = View<State, System>;

const sorted = <T>(list: readonly T[]): T[] =>
  list.toSorted((a, b) => JSON.stringify(a).localeCompare(JSON.stringify(b)));
const numberOf = (value: unknown) => (value === undefined || value === null ? null : Number(value));

/** The client adds the class to a handler's error, and has its own words for a timeout and a postponement. */
export function errorTextOf(text: string | null | undefined): string | null {
  if (!text || text.startsWith("postponed")) return null;
  return /error \d+|no outcome/.exec(text)?.[0] ?? (/time/.test(text) ? "timeout" : text);
}

/** The fields of a job that the model decides, by state. A job whose record was deleted has no value. */
function summarize({ state, id = null, attempt = 0, attempts, error, ...rest }: Status): Status {
  const value = numberOf(rest.value);
  if (state === "removed") return { state };
  if (state === "delayed") return { state, value, id };
  if (state === "canceled") return { state, value };
  if (state === "done") return { state, value, attempt, result: numberOf(rest.result) };
  if (state === "dead") return { state, value, error: errorTextOf(error) };
  const job = { state, value, id: value === null ? null : id, attempt, attempts: attempts ?? null };
  return state === "retrying" ? { ...job, error: errorTextOf(error) } : job;
}

function statusOf(queue: model.Queue, row: model.Row | model.DelayedJob): Status {
  const { value, id = null } = row.job;
  if ("delay" in row) return summarize({ state: "delayed", value, id });
  const { state, attempt, error, record } = row;
  const { attempts } = model.rulesOf(queue, row.job);
  const stored = record?.isDeleted === false ? value : null;
  return summarize({ state, value: stored, id, attempt, attempts, error, result: resultOf(value) });
}

/**
 * A queue without tracking counts offsets that it has not read. So it counts a copy for another queue until
 * a worker's fetch has passed that (docs/reference/queues.md).
 */
export function withoutUnreadCopies(topic: model.Topic, queue: model.Queue, count: number): number {
  if (queue.settings.trackJobs) return count;
  const copies = topic.records.filter(({ onlyFor }) => (onlyFor ?? queue.group) !== queue.group);
  const excess = count - queue.rows.filter(model.isUnfinished).length;
  return count - Math.max(0, Math.min(excess, copies.length));
}

function viewsOf(group: string): QueueView[] {
  let viewCount = 0;
  function view(
    name: string,
    rules: {
      readonly lags?: true;
      readonly needsTracking?: true;
      /** A costly view is compared only at this interval, in steps. */
      readonly interval?: number;
      read(system: System, via: Via, topic: model.Topic, queue: model.Queue): Promise<unknown>;
      expected(topic: model.Topic, queue: model.Queue): unknown;
    },
  ): QueueView {
    const index = viewCount++;
    const queueOf = ({ topic }: State) => topic.queues.get(group) as model.Queue;
    return {
      name: `${group}.${name}`,
      lags: rules.lags ?? false,
      isEnabled: (state) =>
        state.topic.queues.get(group)?.isDeclared === true &&
        state.stepCount % (rules.interval ?? 1) === 0 &&
        (queueOf(state).settings.trackJobs || !rules.needsTracking),
      read: (system, state) => rules.read(system, viaOf(state, index), state.topic, queueOf(state)),
      expected: (state) => rules.expected(state.topic, queueOf(state)),
    };
  }

  const listing = (
    state: string,
    rowsOf: (topic: model.Topic, queue: model.Queue) => (model.Row | model.DelayedJob)[],
  ) =>
    view(`jobs(${state})`, {
      ...(state !== "delayed" && { needsTracking: true }),
      read: async (system, via) =>
        sorted((await system.list(via, group, { state })).map(summarize)),
      expected: (topic, queue) => sorted(rowsOf(topic, queue).map((row) => statusOf(queue, row))),
    });
  const inState = (wanted: string) => (_: model.Topic, queue: model.Queue) =>
    model.finishedJobs(queue).filter(({ state }) => state === wanted);

  // The views that lag come first, so that the others find a product at rest.
  return [
    view("deadLetters", {
      lags: true,
      read: async (system) =>
        sorted(
          (await system.read(`dlq.${group}`)).map(({ value, headers }) => ({
            value,
            error: errorTextOf(headers["__dlq.errors.message"]),
          })),
        ),
      expected: (topic) =>
        sorted(
          topic.deadLetters
            .filter((letter) => letter.group === group)
            .map(({ record, hasJob, error }) => ({
              value: hasJob ? record.job.value : null,
              error,
            })),
        ),
    }),
    view("counts", {
      lags: true,
      async read(system, via, topic, queue) {
        const summaries =
          via === "client"
            ? await system.admin.queues.describe(group)
            : (await system.http("GET", `/queues?name=${group}`)).items;
        const { waiting, delayed, running, retrying, dead, isPaused } = summaries[0];
        const { trackJobs, orderBy, attempts, backoffMs, concurrency, concurrencyPerKey } =
          summaries[0];
        const settings = {
          trackJobs,
          orderBy,
          attempts,
          backoffMs,
          concurrency,
          concurrencyPerKey,
          repeatAfterCrash: summaries[0].repeatAfterCrash,
        };
        const own = withoutUnreadCopies(topic, queue, waiting + running) - running;
        return { waiting: own, delayed, running, retrying, dead, isPaused, settings };
      },
      expected: (topic, queue) => ({
        waiting: queue.rows.filter(model.isUnfinished).length - queue.running.length,
        delayed: topic.delayed.length,
        running: queue.running.length,
        retrying: queue.rows.filter(
          ({ state, attempt }) => state === "retrying" || (state === "running" && attempt > 1),
        ).length,
        dead: model.deadJobs(topic, queue).length,
        isPaused: queue.isPaused,
        settings: queue.settings,
      }),
    }),
    view("jobs()", {
      read: async (system, via) => sorted((await system.list(via, group, {})).map(summarize)),
      expected: (_, queue) =>
        sorted(queue.rows.filter(model.isUnfinished).map((row) => statusOf(queue, row))),
    }),
    listing("delayed", (topic) => topic.delayed),
    ...idNames.map((id) =>
      view(`lookUp(${id})`, {
        needsTracking: true,
        read: (system, via) => system.lookUp(via, group, id).then((job) => job && summarize(job)),
        expected(topic, queue) {
          const row = model.lookUp(topic, queue, id);
          return row && statusOf(queue, row);
        },
      }),
    ),
    listing("done", inState("done")),
    listing("canceled", inState("canceled")),
    view("jobs(dead)", {
      read: async (system, via) =>
        sorted((await system.list(via, group, { state: "dead" })).map(summarize)),
      expected: (topic, queue) =>
        sorted(
          model
            .deadJobs(topic, queue)
            .map(({ record, hasJob, error }) =>
              summarize({ state: "dead", value: hasJob ? record.job.value : null, error }),
            ),
        ),
    }),
    view(`jobs(key=${keyNames[0]})`, {
      read: async (system, via) =>
        sorted(
          (await system.list(via, group, { key: keyNames[0] })).map(({ value }) => numberOf(value)),
        ),
      expected: (_, queue) =>
        sorted(
          queue.rows
            .filter(
              (row) =>
                model.isUnfinished(row) && row.job.key === keyNames[0] && !row.record?.isDeleted,
            )
            .map(({ job }) => job.value),
        ),
    }),
    view("metrics", {
      lags: true,
      interval: 3,
      async read(system, _, topic, queue) {
        const { body } = await system.deployment.http("GET", "/metrics");
        const line = new RegExp(
          `^pyralog_share_group_lag\\{group="${group}",topic="${topicName}"\\} (\\d+)`,
          "m",
        );
        return { lag: withoutUnreadCopies(topic, queue, Number(line.exec(body)?.[1] ?? 0)) };
      },
      expected: (_, queue) => ({ lag: queue.rows.filter(model.isUnfinished).length }),
    }),
  ];
}

/** Every twentieth step, one of the views uses the CLI. */
function viaOf({ stepCount }: State, viewIndex: number): Via {
  if (stepCount % 20 === 19 && Math.floor(stepCount / 20) % 8 === viewIndex - 2) return "cli";
  return (stepCount + viewIndex) % 2 === 0 ? "client" : "http";
}

/** Only a single partition has an order. The headers are those from which a queue reads a job's options. */
const records: QueueView = {
  name: "records",
  async read(system, { topic }) {
    const found = (await system.read()).map(({ value, key, headers }) => ({
      value,
      key: key ?? undefined,
      id: headers["pyralog-id"],
      priority: numberOf(headers["pyralog-priority"]) ?? undefined,
      attempts: numberOf(headers["pyralog-attempts"]) ?? undefined,
      backoffMs: numberOf(headers["pyralog-backoff-ms"]) ?? undefined,
    }));
    return inOrder(topic, found);
  },
  expected: ({ topic }) =>
    inOrder(
      topic,
      topic.records.map(({ job }) => job),
    ),
};

function inOrder(
  topic: model.Topic,
  jobs: readonly (Omit<model.Job, "value"> & { value: unknown })[],
): string[] {
  const lines = jobs.map(({ value, key, id, priority, attempts, backoffMs }) =>
    show({ value, key, id, priority, attempts, backoffMs }),
  );
  return topic.partitionCount === 1 ? lines : lines.sort();
}

export const views: readonly QueueView[] = [records, ...groupNames.flatMap(viewsOf)];
