// Describing and altering configs. Names come from Pyralog's tables. A config that is missing there
// shows up when all configs of a resource are described.

import * as fc from "fast-check";
import {
  brokerConfigs,
  ConfigResource,
  type ConfigSpec,
  specsOf,
} from "../../../../src/core/metadata/metadata.ts";
import { command, type Family, mostly, versionOf, weighted } from "../family.ts";
import { awaitMetadata } from "../metadata_barrier.ts";
import type { Session } from "../session.ts";
import { createTopic, deleteTopics, topicRef } from "./topics.ts";

const brokerLogger = 8;
type Entry = { readonly name: string; readonly value: string | null };

/** Valid values in unusual spellings, boundary values and invalid values. */
function valuesOf({ type, rule, default: defaultValue }: ConfigSpec): readonly string[] {
  if (rule.kind === "one-of")
    return [...rule.values, ` ${rule.values[0]} `, rule.values.join(", "), "", "NOPE"];
  if (type === "boolean") return ["false", " TRUE ", "yes"];
  if (type === "double") return ["0.5", ".25", "1e-4", "1", "1.5", "x"];
  if (type === "list" || type === "string")
    return [defaultValue ?? "", "*", "0:1, 1:1", "a,a", "a,,b"];
  const bounds = "min" in rule ? [rule.min, rule.min - 1, rule.max, rule.max + 1] : [0, -1, -2];
  const usual = defaultValue ?? "1000";
  return [
    usual,
    ` +0${usual} `,
    ...bounds.filter(Number.isFinite).map(String),
    "2147483647",
    "2147483648",
    "1.0",
    "",
  ];
}

/** Kafka applies broker configs to itself, so these values stay near the default. */
function brokerValuesOf(spec: ConfigSpec): readonly string[] {
  const usual = spec.default ?? "86400000";
  if (spec.rule.kind === "one-of" || spec.type === "boolean") return valuesOf(spec);
  if (spec.type === "list" || spec.type === "string") return [usual];
  const near = /^\d{1,9}$/.test(usual) ? String(Number(usual) + 1) : usual;
  return [
    near,
    near,
    // Kafka 4.4.0 accepts a padded group.* value and then fails to apply any further change.
    spec.name.startsWith("group.") ? usual : ` ${usual} `,
    "x",
    ...("min" in spec.rule ? [String(spec.rule.min - 1)] : []),
  ];
}

function entriesOf(specs: readonly ConfigSpec[], values = valuesOf): fc.Arbitrary<Entry> {
  const entries = specs
    .filter(({ name }) => !/^(pyralog|confluent)\./.test(name))
    .map((spec) => fc.constantFrom(...values(spec)).map((value) => ({ name: spec.name, value })));
  const odd = fc.constantFrom(
    { name: "no.such.config", value: "1" },
    { name: specs[0]?.name ?? "", value: null },
  );
  return weighted<Entry>([20, fc.oneof(...entries)], [1, odd]);
}

function resourceOf(session: Session, resourceType: number, name: string) {
  const isBroker = resourceType === ConfigResource.broker || resourceType === brokerLogger;
  return { resourceType, resourceName: isBroker ? name : topicRef(session, name).name };
}

/** Alters a resource and, if that succeeds, describes the configs that it named. */
function alter(
  type: number,
  names: fc.Arbitrary<string>,
  entries: fc.Arbitrary<Entry>,
  operations: fc.Arbitrary<number> = mostly(0, 1, 1, 2, 3),
) {
  return command(
    `Alter(${type})`,
    {
      api: mostly("IncrementalAlterConfigs", "AlterConfigs"),
      version: fc.nat(1),
      name: names,
      changes: fc.array(fc.tuple(entries, operations), { minLength: 1, maxLength: 2 }),
      validateOnly: mostly(false, true),
    },
    async (session, { api, version, name, changes, validateOnly }) => {
      const resource = resourceOf(session, type, name);
      const configs = changes.map(([entry, configOperation]) => ({ ...entry, configOperation }));
      const response = await session.send(api, version, {
        resources: [{ ...resource, configs }],
        validateOnly,
      });
      if (response?.responses[0]?.errorCode !== 0) return;
      await awaitMetadata(session);
      const resources = [{ ...resource, configurationKeys: configs.map((each) => each.name) }];
      await session.send("DescribeConfigs", 4, { resources, includeSynonyms: true });
    },
  );
}

function describe(type: number, names: fc.Arbitrary<string>) {
  return command(
    `Describe(${type})`,
    {
      version: versionOf("DescribeConfigs"),
      name: names,
      configurationKeys: mostly(null, [], ["no.such.config"]),
      includeSynonyms: fc.boolean(),
    },
    (session, args) =>
      session.send("DescribeConfigs", args.version, {
        ...args,
        resources: [{ ...args, ...resourceOf(session, type, args.name) }],
      }),
  );
}

const { topic, group, clientMetrics, broker } = ConfigResource;
const names = mostly("t", "missing", "", "a b");
const listsOf = (type: number) => entriesOf(specsOf(type).filter((spec) => spec.type === "list"));

export const configFamily: Family = {
  name: "configs",
  description:
    "Set, delete, append and subtract on every topic, group and client metrics config, with boundary values; sources and synonyms",
  weight: 2,
  setup: command("CreateTopic", {}, (session) => createTopic(session)),
  commands: weighted(
    [8, alter(topic, names, entriesOf(specsOf(topic)))],
    [2, alter(topic, names, listsOf(topic), fc.nat(3))],
    [3, alter(group, mostly("t", ""), entriesOf(specsOf(group)))],
    [1, alter(clientMetrics, mostly("t", ""), entriesOf(specsOf(clientMetrics)))],
    [3, fc.oneof(...[topic, group, clientMetrics].map((type) => describe(type, names)))],
  ),
  async cleanUp(session) {
    const resources = [group, clientMetrics].map((type) => resourceOf(session, type, "t"));
    await session.query("AlterConfigs", 2, { resources });
    await deleteTopics(session);
  },
};

const brokerIds = weighted<string>([10, fc.constantFrom("1", "")], [1, fc.constantFrom("2", "x")]);
const alterable = brokerConfigs.filter(
  ({ name, update }) => update !== "read-only" || name === "num.partitions",
);
/** A few configs that are altered often, so that changes at both levels and deletions meet. */
const frequent = alterable.filter(({ name }) =>
  ["log.cleaner.threads", "max.connections", "log.retention.ms"].includes(name),
);
const logLevels = fc.record({
  name: mostly("root", "no.such.logger"),
  value: fc.constantFrom("WARN", "ERROR", "FATAL", "warn", "OFF", null),
});

export async function resetBroker(session: Session): Promise<void> {
  // Kafka stores this default itself when the cluster is created, and does not let it be deleted.
  const defaults = {
    ...resourceOf(session, broker, ""),
    configs: [{ name: "min.insync.replicas", value: "1" }],
  };
  await session.query("AlterConfigs", 2, {
    resources: [resourceOf(session, broker, "1"), defaults],
  });
  const root = {
    ...resourceOf(session, brokerLogger, "1"),
    configs: [{ name: "root", value: "INFO" }],
  };
  await session.query("IncrementalAlterConfigs", 1, { resources: [root] });
}

export const brokerConfigFamily: Family = {
  name: "broker-configs",
  description:
    "Every dynamic broker config, per broker and cluster-wide; their effect on topic defaults; log levels",
  weight: 1,
  isExclusive: true,
  setup: command("CreateTopic", {}, async (session) => {
    await resetBroker(session);
    await createTopic(session);
  }),
  commands: weighted(
    [10, alter(broker, brokerIds, entriesOf(alterable, brokerValuesOf))],
    [4, alter(broker, brokerIds, entriesOf(frequent, brokerValuesOf), fc.nat(1))],
    [3, alter(brokerLogger, mostly("1", "", "2"), logLevels)],
    [2, describe(broker, brokerIds)],
    [1, describe(brokerLogger, brokerIds)],
    [2, describe(topic, names)],
  ),
  async cleanUp(session) {
    await resetBroker(session);
    await deleteTopics(session);
    await awaitMetadata(session);
  },
};
