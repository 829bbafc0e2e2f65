// The steps that clear and delete a queue, and the dry runs. Each returns what it loses and what stays.

import * as fc from "fast-check";
import * as model from "./model.ts";
import { groups, queueStep, show, topicStep, vias } from "./step.ts";
import { flagsOf, type System, topicName, type Via } from "./system.ts";
import { withoutUnreadCopies } from "./views.ts";

const none = { waiting: 0, running: 0, delayed: 0, schedules: 0, dead: 0 };
const rarely = fc.constantFrom(false, false, true);

function countDelayed({ delayed }: model.Topic) {
  const schedules = delayed.filter(({ isSchedule }) => isSchedule).length;
  return { delayed: delayed.length - schedules, schedules };
}

function countJobs(topic: model.Topic, queue: model.Queue) {
  return {
    waiting: queue.rows.filter(model.isQueued).length,
    running: queue.running.length,
    dead: model.deadJobs(topic, queue).length,
    ...countDelayed(topic),
  };
}

/** Divides the counts into the named ones, which are lost, and the others. */
function divide(counts: typeof none, lostNames: readonly string[]) {
  const part = (isLost: boolean) =>
    Object.fromEntries(
      Object.entries(counts).map(([name, n]) => [
        name,
        lostNames.includes(name) === isLost ? n : 0,
      ]),
    );
  return { lost: part(true), kept: part(false) };
}

type Lost = { readonly waiting: number | null };

/** These counts are those of the listing. */
function withOwnJobs(topic: model.Topic, queue: model.Queue, lost: Lost) {
  const { length } = queue.running;
  const waiting = withoutUnreadCopies(topic, queue, (lost.waiting ?? Number.NaN) + length) - length;
  return { ...lost, waiting };
}

async function runCommand(system: System, args: string[], flags: Record<string, boolean>) {
  const given = Object.entries(flags).flatMap(([flag, isSet]) => (isSet ? flag : []));
  return JSON.parse(await system.cli([...args, ...given, "--yes", "--output", "json"]));
}

export const clear = fc.tuple(vias, groups, rarely, rarely).map(([via, group, delayed, dryRun]) =>
  queueStep(`${via}: ${group}.clear(${show({ delayed, dryRun })})`, group, {
    async run(system, topic, queue) {
      const calls: Record<Via, () => Promise<{ lost: Lost; kept: object }>> = {
        client: () => system.queue(group).clear({ delayed, dryRun }),
        http: () =>
          system.http("POST", `/queues/${topicName}/clear?dryRun=${dryRun}`, { group, delayed }),
        cli: () =>
          runCommand(system, ["queue", "clear", topicName, ...flagsOf({ group })], {
            "--delayed": delayed,
            "--dry-run": dryRun,
          }),
      };
      const { lost, kept } = await calls[via]();
      return { lost: withOwnJobs(topic, queue, lost), kept };
    },
    apply(topic, queue) {
      const counts = countJobs(topic, queue);
      const target = dryRun ? structuredClone({ topic, queue }) : { topic, queue };
      model.clear(target.topic, target.queue, delayed);
      return divide(counts, delayed ? ["waiting", "delayed"] : ["waiting"]);
    },
  }),
);

export const deleteQueue = fc
  .tuple(vias, groups, rarely, rarely)
  .map(([via, group, withTopic, dryRun]) =>
    queueStep(`${via}: ${group}.delete(${show({ topic: withTopic, dryRun })})`, group, {
      async run(system, topic, queue) {
        const query = `group=${group}&deleteTopic=${withTopic}&dryRun=${dryRun}`;
        const calls: Record<Via, () => Promise<{ lost: Lost; kept: object }>> = {
          client: () => system.queue(group).delete({ topic: withTopic, dryRun }),
          http: () => system.http("DELETE", `/queues/${topicName}?${query}`),
          cli: () =>
            runCommand(system, ["queue", "delete", topicName, ...flagsOf({ group })], {
              "--delete-topic": withTopic,
              "--dry-run": dryRun,
            }),
        };
        const { lost, kept } = await calls[via]();
        // A client believes for 30 seconds that a queue is tracked, and a sequence has no clock.
        system.admin.queues.jobsOf({ topic: topicName, group }).forgetTracking();
        if (withTopic && !dryRun) await system.createTopic();
        return { lost: withOwnJobs(topic, queue, lost), kept };
      },
      apply(topic, queue) {
        const counts = countJobs(topic, queue);
        const target = dryRun ? structuredClone({ topic, queue }) : { topic, queue };
        // A dry run only says that the workers must stop.
        if (dryRun) target.queue.running = [];
        model.deleteQueue(target.topic, target.queue, withTopic);
        const own = ["waiting", "running", "dead"];
        return divide(counts, withTopic ? Object.keys(none) : own);
      },
    }),
  );

/** The views check that it has changed nothing. A job that runs without its record loses nothing more. */
export const previewTopicLoss = fc.constantFrom("http", "cli").map((via) =>
  topicStep(`${via}: topic.delete(dryRun=true)`, {
    isEnabled: (topic) =>
      model.queuesOf(topic).every(({ running }) => running.every((row) => !row.record?.isDeleted)),
    async run(system, topic) {
      const [{ lost, queues }] =
        via === "http"
          ? [await system.http("DELETE", `/topics/${topicName}?dryRun=true`)]
          : await runCommand(system, ["topic", "delete", topicName], { "--dry-run": true });
      const jobs = queues.map((each: { group: string; lostJobs: number }) => {
        const queue = topic.queues.get(each.group);
        return [each.group, queue && withoutUnreadCopies(topic, queue, each.lostJobs)];
      });
      return { lost, jobs: Object.fromEntries(jobs) };
    },
    apply: (topic) => ({
      lost: { records: topic.records.length, ...countDelayed(topic) },
      jobs: Object.fromEntries(
        model
          .queuesOf(topic)
          .map(({ group, rows }) => [group, rows.filter(model.isUnfinished).length]),
      ),
    }),
  }),
);
