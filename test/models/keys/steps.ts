// What users do with the topic. Each step runs on the product, and names its rule in the model.

import * as fc from "fast-check";
import type { OperationName } from "../../cluster/data_kinds/table.ts";
import type { IsCopied, Node } from "../harness/deployment.ts";
import type { Step } from "../harness/subject.ts";
import {
  erasureConfig,
  type Ledger,
  name,
  type NewRecord,
  outcomeOf,
  ownRetentionMs,
  partitionerConfig,
} from "./ledger.ts";
import * as model from "./model.ts";
import type { Key, Read, State, Topic } from "./model.ts";

type KeyStep = Step<State, Ledger>;

/** A step on the existing topic. Without a result of its own, it must be "done". */
function onTopic(
  text: string,
  run: (ledger: Ledger, topic: Topic) => Promise<unknown>,
  apply: (state: State, topic: Topic, actual: unknown) => unknown = () => {},
  isEnabled: (topic: Topic, state: State) => boolean = () => true,
): KeyStep {
  return {
    text,
    isEnabled: (state) => state.topic !== null && isEnabled(state.topic, state),
    run: async (ledger, { topic }) => (topic && (await run(ledger, topic))) ?? "done",
    apply: (state, actual) => (state.topic && apply(state, state.topic, actual)) ?? "done",
  };
}

const key = fc.constantFrom<Key>("alice", "alice", "carol", "dave");
const record: fc.Arbitrary<NewRecord> = fc.record({
  key,
  value: fc.noShrink(fc.integer({ min: 100_000_000, max: 999_999_999 })),
  stamp: fc.constantFrom(...(["now", "now", "now", "now", "past", "past", "future"] as const)),
});
const textOf = ({ key, value, stamp }: NewRecord) =>
  `${key}=${value}${stamp === "now" ? "" : `, stamped in the ${stamp}`}`;

// Writes

/**
 * A write creates a missing topic, except from the command line. A client that has used the topic before it
 * grew or was deleted may choose the key's former partition. If that fails, it stores nothing.
 */
function send(via: "client" | "http" | "cli", given: NewRecord): KeyStep {
  const { key, value } = given;
  const stamp = via === "cli" ? "now" : given.stamp;
  return {
    text: `${via}: send ${textOf({ key, value, stamp })}`,
    isEnabled: ({ topic }) => via !== "cli" || topic !== null,
    run: (ledger) => ledger.send(via, given),
    apply(state, actual) {
      const topic = state.topic ?? model.create(state, 1, false);
      const { error } = Object(actual);
      const isOutdated =
        (topic.growthCount > 0 && /belongs in partition/.test(error)) ||
        (state.hasDeletedTopic && /was created again|belongs in partition/.test(error));
      if (via === "client" && isOutdated) return actual;
      const isFree = via === "client" && !topic.isKeyed && typeof actual === "number";
      const partition = isFree ? actual : model.homeOf(topic, key);
      model.write(topic, key, value, stamp, partition);
      return via === "cli" ? undefined : partition;
    },
  };
}

/** A producer whose partitioner is `shift` partitions away from murmur2. */
function produce(given: NewRecord, shift: number): KeyStep {
  const { key, value, stamp } = given;
  const partitionIn = (topic: Topic) => (model.homeOf(topic, key) + shift) % topic.partitions;
  return onTopic(
    `kafka: produce ${textOf(given)}${shift === 0 ? "" : ` to its partition + ${shift}`}`,
    (ledger, topic) => ledger.produce(given, partitionIn(topic)),
    (_, topic) => model.write(topic, key, value, stamp, partitionIn(topic)),
  );
}

/** Over HTTP, the reader does not accept a partial or unordered history. */
function readVersion(via: "client" | "http", key: Key): KeyStep {
  return onTopic(
    `${via}: read ${key}, and keep its version`,
    async (ledger) => {
      const { version, ...read } = await (via === "client"
        ? ledger.readWithClient(key, Infinity)
        : ledger.readOverHttp(key, Infinity, 100));
      ledger.versions.set(key, version);
      return read;
    },
    (state, topic, actual) => {
      const read = model.read(topic, key, Infinity, asRead(actual));
      model.keepVersion(state, topic, key, via === "http" && (read.isPartial || read.isUnordered));
      return read;
    },
  );
}

function sendIfUnchanged(via: "client" | "http", given: NewRecord): KeyStep {
  return onTopic(
    `${via}: send ${textOf(given)}, with the kept version`,
    (ledger) => ledger.sendIfUnchanged(via, given),
    (state, _, actual) => model.writeIfUnchanged(state, given, actual),
    (_, { versions }) => versions[given.key] !== undefined,
  );
}

/** An error differs from every read that the model expects. */
export function asRead(actual: unknown): Read {
  return { values: [], isPartial: false, isUnordered: false, ...(actual as object) };
}

const via = fc.constantFrom(...(["client", "http"] as const));
const plainWrite = fc.oneof(
  { weight: 8, arbitrary: fc.tuple(via, record).map((each) => send(...each)) },
  { weight: 1, arbitrary: record.map((each) => send("cli", each)) },
  { weight: 3, arbitrary: fc.tuple(record, fc.nat(2)).map((each) => produce(...each)) },
);
const conditionalWrite = fc.tuple(via, record).map((each) => sendIfUnchanged(...each));
const anyWrite = fc.oneof(plainWrite, conditionalWrite);

// The topic and its configs

function create(
  via: "client" | "http" | "cli" | "kafka",
  partitions: number,
  isKeyed: boolean,
  limit: "none" | "age" | "size",
): KeyStep {
  const configs: Record<string, string> = {
    ...(isKeyed && { [partitionerConfig]: "murmur2" }),
    ...(limit === "age" && { "retention.ms": ownRetentionMs }),
    ...(limit === "size" && { "retention.bytes": "-1" }),
  };
  const pairs = Object.entries(configs).map((pair) => pair.join("="));
  return {
    text: `${via}: create the topic with ${[`${partitions} partitions`, ...pairs].join(", ")}`,
    isEnabled: ({ topic }) => topic === null,
    async run(ledger) {
      const flags = ["-p", String(partitions), ...pairs.flatMap((pair) => ["-c", pair])];
      if (via === "client") await ledger.topic.declare({ partitions, configs });
      else if (via === "cli") await ledger.cli(["topic", "create", name, ...flags]);
      else if (via === "http") await ledger.createOverHttp(partitions, configs);
      else await ledger.createWithKafka(partitions, configs);
      await ledger.admin.waitForTopic(name, partitions);
    },
    apply: (state) => void model.create(state, partitions, isKeyed, limit === "age"),
  };
}

const makeKeyed = onTopic(
  'client: declare({ orderBy: "key" })',
  ({ topic }) => outcomeOf(topic.declare({ orderBy: "key" })),
  (state, topic, actual) => model.makeKeyed(state, topic, "declaration", actual),
);

const setPartitioner = onTopic(
  `client: set ${partitionerConfig}=murmur2`,
  ({ admin }) => outcomeOf(admin.configureTopic(name, { [partitionerConfig]: "murmur2" })),
  (state, topic, actual) => model.makeKeyed(state, topic, "config", actual),
);

const makePlain = onTopic(
  `client: set ${partitionerConfig}=any`,
  ({ admin }) => admin.configureTopic(name, { [partitionerConfig]: "any" }),
  (_, topic) => model.makePlain(topic),
);

const addPartition = onTopic(
  "client: add a partition",
  ({ admin }, { partitions }) => outcomeOf(admin.addPartitions(name, partitions + 1)),
  model.addPartition,
);

/** The only way to add partitions to a keyed topic in place. */
const grow = onTopic(
  `client: set ${partitionerConfig}=any, add a partition, and declare the order again`,
  async (ledger, topic) => {
    const state = { topic, hasDeletedTopic: false, versions: {} };
    for (const step of [makePlain, addPartition]) await step.run(ledger, state);
    return makeKeyed.run(ledger, state);
  },
  (state, topic, actual) => {
    model.makePlain(topic);
    model.addPartition(state, topic);
    return model.makeKeyed(state, topic, "declaration", actual);
  },
);

const replaceConfigs = onTopic(
  "kafka: replace all configs",
  (ledger) => ledger.replaceConfigs(),
  (_, topic) => model.replaceConfigs(topic),
);

const declareQueue = onTopic(
  "client: declare a queue on the topic",
  ({ deployment }) => outcomeOf(deployment.client.queue(name).declare()),
  (_, topic) => model.declareQueue(topic),
);

const stopCompaction = onTopic(
  "client: set cleanup.policy=delete",
  ({ admin }) => admin.configureTopic(name, { "cleanup.policy": "delete" }),
  (_, topic) => model.stopCompaction(topic),
  (topic) => topic.compacts,
);

const restart = fc
  .constantFrom(...(["stop", "kill"] as const))
  .map((how) =>
    onTopic(`${how} and restart the node`, ({ deployment }) => deployment.restart(how)),
  );

// The operations of test/cluster/data_kinds

function startCompaction(isForced: boolean): KeyStep {
  const settings = ["--set", "cleanup.policy=compact", "--set", "max.compaction.lag.ms=1"];
  const args = ["topic", "config", name, ...settings, "--yes", ...(isForced ? ["--force"] : [])];
  return onTopic(
    `cli: ${args.join(" ")}`,
    async (ledger) => {
      const outcome = await ledger.cli(args, /force|unfinished jobs|erasure/);
      await ledger.deployment.awaitRetention();
      return outcome;
    },
    (state, topic, actual) => model.startCompaction(state, topic, isForced, actual),
  );
}

const allowErasure = onTopic(
  `client: set ${erasureConfig}=true`,
  ({ admin }) => outcomeOf(admin.configureTopic(name, { [erasureConfig]: "true" })),
  (_, topic) => model.allowErasure(topic),
);

const erase = fc
  .tuple(fc.constantFrom(...(["client", "http", "cli"] as const)), key)
  .map(([via, key]) =>
    onTopic(
      `${via}: erase ${key}`,
      (ledger) => ledger.erase(via, key),
      (state, topic) => model.erase(state, topic, key),
    ),
  );

/** Retention stops at a record with a timestamp in the future. */
const canExpire = (topic: Topic) =>
  model.entriesOf(topic).every(({ stamp, fate }) => stamp !== "future" || fate === "deleted");

const hasSameConfigs: IsCopied = async (...nodes) => {
  const configsOf = async ({ client }: Node) =>
    (await client.admin.topicConfigs(name))
      .filter((each) => /^(retention\.|cleanup\.|pyralog\.key\.)/.test(each.name))
      .map(({ value }) => value);
  const [standby, source] = await Promise.all(nodes.map(configsOf));
  return Bun.deepEquals(standby, source);
};

/** The model of a queue covers the moves of queues. */
function move(text: string, run: (ledger: Ledger) => Promise<void>) {
  return fc.constant(onTopic(text, run, model.move, (topic) => !topic.isQueue));
}

/** Runs a command on a consumer group that has read a part of the topic. */
function onGroup(...args: string[]) {
  return fc.constant(
    onTopic(`cli: group ${args.join(" ")}`, async (ledger) => {
      await ledger.admin.groups.commit("readers", [{ topic: name, partition: 0, offset: 0 }]);
      return ledger.cli(["group", ...args]);
    }),
  );
}

const operations: Record<OperationName, fc.Arbitrary<KeyStep>> = {
  defaultRetention: fc.constant(
    onTopic(
      "the cluster's default retention passes",
      ({ deployment }) => deployment.expireByDefault(),
      model.expireByDefault,
      canExpire,
    ),
  ),
  topicRetention: fc.constant(
    onTopic(
      "client: set retention.ms=1, and later 30 days",
      async ({ admin, deployment }) => {
        await admin.configureTopic(name, { "retention.ms": "1" });
        await deployment.awaitRetention();
        await admin.configureTopic(name, { "retention.ms": ownRetentionMs });
      },
      model.expireByTopic,
      canExpire,
    ),
  ),
  compaction: fc.constantFrom(true, true, false).map(startCompaction),
  erase,
  trim: key.map((key) =>
    onTopic(
      `client: trim the partition of ${key}`,
      ({ admin }, topic) => outcomeOf(admin.deleteRecords(name, model.homeOf(topic, key), -1)),
      (state, topic) => model.trim(state, topic, model.homeOf(topic, key)),
    ),
  ),
  reset: onGroup("reset", "readers", "--topic", name, "--to", "latest"),
  deleteGroup: onGroup("delete", "readers", "--yes"),
  deleteTopic: fc.constant(
    onTopic("client: delete the topic", ({ admin }) => admin.deleteTopic(name), model.deleteTopic),
  ),
  exportImport: fc.constant(
    onTopic(
      "cli: export, and import by key into a new ledger with one more partition",
      (ledger, { partitions, isErasable }) => {
        const configs = isErasable ? { [erasureConfig]: "true" } : {};
        const declare = () =>
          ledger.topic.declare({ partitions: partitions + 1, orderBy: "key", configs });
        return ledger.deployment.exportImport([name], declare, ["--by-key"]);
      },
      (state, topic) => model.copy(state, topic, topic.partitions + 1),
      (topic) =>
        !topic.hasCompacted && model.keys.every((key) => model.isInOnePartition(topic, key)),
    ),
  ),
  promotion: move("mirror and promote", ({ deployment }) => deployment.promote(hasSameConfigs)),
  failover: move("mirror and fail over", ({ deployment }) => deployment.failOver(hasSameConfigs)),
  rollback: record.map((given) => {
    const write = send("http", given);
    return onTopic(
      `mirror, fail over, ${write.text}, and roll back`,
      (ledger) => ledger.deployment.rollBack(() => ledger.send("http", given), hasSameConfigs),
      (state, _, actual) => {
        model.doubtVersions(state);
        return write.apply(state, actual);
      },
      (topic) => !topic.isQueue,
    );
  }),
  recover: move("recover from the disk", ({ deployment }) => deployment.recover()),
  restore: move("restore from the bucket", ({ deployment }) => deployment.restore()),
  deny: key.map((key) =>
    onTopic(
      `read ${key} under a Deny ACL`,
      (ledger) =>
        ledger.deployment.whileDenied([name], async () => {
          const reads = await Promise.allSettled([
            ledger.readWithClient(key, Infinity),
            ledger.readOverHttp(key, Infinity, 100),
            ledger.search(key),
          ]);
          return reads.map(({ status }) => status);
        }),
      () => ["rejected", "rejected", "rejected"],
    ),
  ),
};

const readWithCli = fc.tuple(key, fc.constantFrom(Infinity, 1, 2)).map(([key, last]) =>
  onTopic(
    `cli: consume --key ${key}${last === Infinity ? "" : ` --last ${last}`}`,
    (ledger) => ledger.readWithCli(key, last),
    (_, topic, actual) => model.read(topic, key, last, asRead(actual)),
  ),
);

const creation = fc
  .tuple(
    fc.constantFrom(...(["client", "http", "cli", "kafka"] as const)),
    fc.integer({ min: 1, max: 3 }),
    fc.constantFrom(true, true, false),
    fc.constantFrom(...(["none", "none", "size", "age"] as const)),
  )
  .map((each) => create(...each));

/** The operations that start another node are slow, so they are rare. */
const slowOperations = new Set(["promotion", "failover", "rollback", "recover", "restore"]);

export const steps = fc.oneof<fc.MaybeWeightedArbitrary<KeyStep | KeyStep[]>[]>(
  { weight: 60, arbitrary: creation },
  { weight: 70, arbitrary: plainWrite },
  { weight: 20, arbitrary: fc.tuple(via, key).map((each) => readVersion(...each)) },
  { weight: 25, arbitrary: conditionalWrite },
  { weight: 10, arbitrary: fc.tuple(anyWrite, anyWrite) },
  { weight: 10, arbitrary: fc.tuple(conditionalWrite, conditionalWrite) },
  { weight: 5, arbitrary: readWithCli },
  { weight: 12, arbitrary: fc.constantFrom(makeKeyed, setPartitioner) },
  { weight: 10, arbitrary: fc.constant(grow) },
  { weight: 12, arbitrary: fc.constantFrom(makePlain, addPartition, stopCompaction) },
  { weight: 4, arbitrary: fc.constantFrom(replaceConfigs, declareQueue) },
  { weight: 8, arbitrary: fc.constant(allowErasure) },
  { weight: 12, arbitrary: erase },
  { weight: 2, arbitrary: restart },
  ...Object.entries(operations).map(([operation, arbitrary]) => ({
    weight: slowOperations.has(operation) ? 1 : 3,
    arbitrary,
  })),
);
