// The steps of an operator: declarations, settings, restarts, and every operation of the table of kinds of data.

import * as fc from "fast-check";
import type { OperationName } from "../../cluster/data_kinds/table.ts";
import type { IsCopied, Node } from "../harness/deployment.ts";
import * as model from "./model.ts";
import { groups, type QueueStep, queueStep, show, topicStep, vias } from "./step.ts";
import { hourMs, type System, topicName } from "./system.ts";

const isIdle = (topic: model.Topic) => model.queuesOf(topic).every((q) => q.running.length === 0);
/** A move takes seconds, which a topic without jobs is not worth. */
const canMove = (topic: model.Topic) =>
  isIdle(topic) &&
  topic.records.length > 2 &&
  [...topic.queues.values()].every((q) => q.isDeclared);

const settings = fc.record({
  attempts: fc.constantFrom(2, 1, 3, undefined),
  backoffMs: fc.constantFrom(hourMs, 0),
  trackJobs: fc.constantFrom(true, true, true, undefined),
  orderBy: fc.constantFrom(...Array<undefined>(5), "key" as const),
  concurrency: fc.constantFrom(...Array<undefined>(5), 2, null),
  concurrencyPerKey: fc.constantFrom(...Array<undefined>(5), 1, null),
  repeatAfterCrash: fc.constantFrom(undefined, undefined, false),
});

/** Creates a queue, changes its settings, or declares it again after a deletion. */
export const declare = fc.tuple(vias, groups, settings).map(([via, group, fields]) => {
  const entries = Object.entries(fields).filter(
    // A limit would turn tracking on.
    ([name, value]) => value !== undefined && (fields.trackJobs || !name.startsWith("concurrency")),
  );
  const given: Partial<model.Settings> = Object.fromEntries(entries);
  return topicStep(`${via}: ${group}.declare(${show(given)})`, {
    isEnabled(topic) {
      const queue = topic.queues.get(group);
      const isOrdered = (given.orderBy ?? queue?.settings.orderBy) === "key";
      if (isOrdered && topic.partitionCount > 1) return false;
      if (queue?.isDeclared !== true) return true;
      // The product makes these changes only once the running jobs, or all jobs, have finished.
      const startsTracking = given.trackJobs && !queue.settings.trackJobs;
      // The promise covers the jobs that start after it.
      const stopsRepeats = given.repeatAfterCrash === false && queue.settings.repeatAfterCrash;
      const needsRest = startsTracking || stopsRepeats;
      return given.orderBy === undefined && !(needsRest && queue.running.length > 0);
    },
    run: (system) => system.declare(via, topicName, group, given),
    apply: (topic) => model.declare(topic, group, given),
  });
});

export const declareForAnotherTopic = fc.tuple(vias, groups).map(([via, group]) =>
  queueStep(`${via}: ${group}.declareForAnotherTopic(attempts=7)`, group, {
    run: (system) => system.declare(via, "other", group, { attempts: 7 }),
    apply: model.declareForAnotherTopic,
  }),
);

export const configure = fc.tuple(groups, fc.constantFrom(2, 3, 4)).map(([group, attempts]) =>
  queueStep(`http: ${group}.configure(share.delivery.count.limit=${attempts})`, group, {
    async run(system) {
      const config = { "share.delivery.count.limit": `${attempts}` };
      await system.http("PATCH", `/groups/${group}/config`, { config });
    },
    apply: (topic) => model.declare(topic, group, { attempts }),
  }),
);

const setPaused = (verb: "pause" | "resume") =>
  fc.tuple(vias, groups).map(([via, group]) =>
    queueStep(`${via}: ${group}.${verb}()`, group, {
      isEnabled: (_, queue) => queue.isPaused === (verb === "resume"),
      async run(system) {
        if (via === "client") await system.queue(group)[verb]();
        else if (via === "http") await system.http("POST", `/groups/${group}/${verb}`);
        else await system.cli(["group", verb, group]);
      },
      apply: (_, queue) => void (queue.isPaused = verb === "pause"),
    }),
  );

export const pause = setPaused("pause");
export const resume = setPaused("resume");

export const addPartition = fc.constant(
  topicStep("client: topic.addPartition()", {
    run: (system, topic) => system.admin.addPartitions(topicName, topic.partitionCount + 1),
    apply: model.addPartition,
  }),
);

export const restart = fc.constantFrom("kill", "stop").map((how) =>
  topicStep(`restart(${how})`, {
    // A node that stops cleanly may store the locks of any queue.
    isEnabled: (topic) =>
      how === "kill" ||
      model.queuesOf(topic).every((q) => model.keepsLocks(q) || q.running.length === 0),
    async run(system, topic) {
      await system.deployment.restart(how);
      for (const queue of model.queuesOf(topic))
        if (!model.keepsLocks(queue)) system.abandonWorkers(queue.group);
    },
    apply: model.restart,
  }),
);

/** A place in the topic, as the number of records after it. Several partitions have only their two ends. */
const places = fc.constantFrom(0, Infinity, 1, 2, 4);
const isPlace = (topic: model.Topic, lastCount: number): boolean =>
  topic.records.length > 0 &&
  (topic.partitionCount === 1 || lastCount === 0 || lastCount === Infinity);
const indexOf = (topic: model.Topic, lastCount: number) =>
  Math.max(0, topic.records.length - lastCount);
const showPlace = (lastCount: number): string =>
  lastCount === 0 ? "end" : lastCount === Infinity ? "start" : `last ${lastCount}`;

async function offsetsOf(system: System, topic: model.Topic, lastCount: number) {
  const partitions = [...Array(topic.partitionCount).keys()];
  const timestamp = lastCount === 0 ? -1 : -2;
  const ends = await system.admin.offsets(
    partitions.map((partition) => ({ topic: topicName, partition, timestamp })),
  );
  const record =
    lastCount > 0 && lastCount < Infinity
      ? (await system.read())[indexOf(topic, lastCount)]
      : undefined;
  return ends.map(({ offset }, partition) => ({
    topic: topicName,
    partition,
    offset: record?.offset ?? offset,
  }));
}

/** These fields of a queue depend on the time, on its workers, or on whether its topic is a mirror. */
const localFields = {
  status: null,
  problem: null,
  remedy: null,
  members: null,
  hasHttpWorker: null,
  workerIdleMs: null,
  oldestJobAgeMs: null,
  delayed: null,
};

/** A mirror copies the settings and the jobs of a queue after its records. */
const isCopied: IsCopied = async (standby, source) => {
  const stateOf = async ({ client }: Node) => {
    const { queues } = await client.admin.queues.list();
    const lags = await Promise.all(queues.map(({ group }) => client.admin.groups.lag(group)));
    return [
      queues.map((queue) => ({ ...queue, ...localFields })),
      lags.flat().map(({ lag }) => lag),
    ];
  };
  return Bun.deepEquals(await stateOf(standby).catch(() => null), await stateOf(source));
};

/** An operation that moves the queues to another cluster, while their workers are stopped. */
function move(
  text: string,
  run: (system: System) => Promise<void>,
  apply: (topic: model.Topic) => void,
) {
  return fc.constant(
    topicStep(text, {
      // A mirror does not copy the pause of delays, so a short delay would end at a time of its own.
      isEnabled: (topic) => canMove(topic) && topic.delayed.every(({ delay }) => delay === "long"),
      async run(system) {
        await run(system);
        await system.pauseDelays(true);
      },
      apply,
    }),
  );
}

/** A new operation in the table does not compile until it has a step here. */
export const operations: Readonly<Record<OperationName, fc.Arbitrary<QueueStep>>> = {
  // Its result is the number of records that are left.
  defaultRetention: fc.constant(
    topicStep("defaultRetention()", {
      isEnabled: (topic) => topic.partitionCount === 1 && topic.records.length > 0,
      async run(system) {
        await system.deployment.expireByDefault();
        return (await system.read()).length;
      },
      apply(topic, actual) {
        model.expire(topic, topic.records.length - Number(actual));
        return topic.records.length;
      },
    }),
  ),

  topicRetention: fc.constant(
    topicStep("topicRetention()", {
      isEnabled: (topic) => topic.records.length > 0,
      async run({ admin, deployment }) {
        await admin.configureTopic(topicName, { "retention.ms": "1" });
        await deployment.awaitRetention();
        await admin.configureTopic(topicName, { "retention.ms": null });
      },
      apply: (topic) => model.trim(topic, topic.records.length),
    }),
  ),

  compaction: fc.constant(
    topicStep("client: topic.configure(cleanup.policy=compact)", {
      isEnabled: (topic) => model.queuesOf(topic).length > 0,
      run: ({ admin }) => admin.configureTopic(topicName, { "cleanup.policy": "compact" }),
      apply: model.compact,
    }),
  ),

  erase: fc.constant(
    topicStep("client: topic.configure(pyralog.key.erasure=true)", {
      isEnabled: (topic) => model.queuesOf(topic).length > 0,
      run: ({ admin }) => admin.configureTopic(topicName, { "pyralog.key.erasure": "true" }),
      apply: model.allowErasure,
    }),
  ),

  trim: places.map((lastCount) =>
    topicStep(`client: topic.trim(${showPlace(lastCount)})`, {
      isEnabled: (topic) => isPlace(topic, lastCount) && indexOf(topic, lastCount) > 0,
      async run(system, topic) {
        for (const { partition, offset } of await offsetsOf(system, topic, lastCount))
          await system.admin.deleteRecords(topicName, partition, offset);
      },
      apply: (topic) => model.trim(topic, indexOf(topic, lastCount)),
    }),
  ),

  reset: fc.tuple(groups, places).map(([group, lastCount]) =>
    queueStep(`client: ${group}.reset(${showPlace(lastCount)})`, group, {
      isEnabled: (topic) => isPlace(topic, lastCount),
      async run(system, topic) {
        await system.admin.groups.reset(group, { to: await offsetsOf(system, topic, lastCount) });
      },
      apply: (topic, queue) => model.reset(topic, queue, indexOf(topic, lastCount)),
    }),
  ),

  deleteGroup: fc.tuple(vias, groups).map(([via, group]) =>
    queueStep(`${via}: ${group}.deleteGroup()`, group, {
      async run(system) {
        if (via === "client") await system.admin.groups.delete(group);
        else if (via === "http") await system.http("DELETE", `/groups/${group}`);
        else await system.cli(["group", "delete", group, "--yes"]);
      },
      apply: model.deleteGroup,
    }),
  ),

  deleteTopic: fc.constant(
    topicStep("client: topic.deleteAndCreate()", {
      isEnabled: isIdle,
      async run(system) {
        await system.admin.deleteTopic(topicName);
        await system.createTopic();
      },
      apply: model.recreate,
    }),
  ),

  exportImport: fc.constant(
    topicStep("exportImport()", {
      // An import moves a schedule whose time is over a minute ago, and a sequence has no clock.
      isEnabled: (topic) =>
        canMove(topic) &&
        !topic.delayed.some(({ isSchedule, delay }) => isSchedule && delay === "short"),
      run: (system, topic) =>
        system.deployment.exportImport([topicName], async () => {
          await system.createTopic(topic.partitionCount);
          for (const { group, settings } of model.queuesOf(topic))
            await system.declare("client", topicName, group, settings);
        }),
      apply: model.exportImport,
    }),
  ),

  promotion: move(
    "promote()",
    ({ deployment }) => deployment.promote(isCopied),
    () => {},
  ),
  failover: fc
    .constantFrom([], ["--skip-offsets", "1000"])
    .chain((flags) =>
      move(
        `failOver(${flags.join(" ")})`,
        ({ deployment }) => deployment.failOver(isCopied, flags),
        model.takeOverCopy,
      ),
    ),
  rollback: move(
    "failOverAndRollBack()",
    (system) => system.deployment.rollBack(() => system.pauseDelays(true), isCopied),
    model.takeOverCopy,
  ),
  recover: move("recover()", ({ deployment }) => deployment.recover(), model.takeOverCopy),
  restore: move("restore()", ({ deployment }) => deployment.restore(), model.takeOverCopy),

  // Its result names the ways to see a job that still work under the Deny.
  deny: groups.map((group) =>
    queueStep(`${group}.readWhileDenied()`, group, {
      // A worker would fail at its next request.
      isEnabled: isIdle,
      run: (system, _, queue) =>
        system.deployment.whileDenied([topicName], async () => {
          const reads = {
            records: system.read(),
            deadLetters: system.read(`dlq.${group}`),
            listing: system.list("http", group, {}),
            lookUp: system.lookUp("http", group, "a"),
            receive: system.receive(queue, 0),
          };
          const names = Object.entries(reads).map(([name, read]) =>
            read.then(
              () => [name],
              (error) => (/^Error: 40[34]/.test(String(error)) ? [] : [String(error)]),
            ),
          );
          return (await Promise.all(names)).flat();
        }),
      apply: () => [],
    }),
  ),
};
