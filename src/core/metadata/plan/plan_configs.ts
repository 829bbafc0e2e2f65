// Plans config changes. AlterConfigs replaces all configs of a resource; IncrementalAlterConfigs
// changes individual ones. Each resource changes atomically and has its own result.

import type {
  Command,
  ConfigChange,
  OutcomeOf,
  CommandResult,
} from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  configCharsPerResource,
  configExcessCharsMax,
  configNameCharsMax,
  configsPerResourceMax,
  configuredResourcesMax,
} from "../../../limits/limits.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import { mirrorSourceConfig } from "../../../contracts/operations/mirror.ts";
import { copyOf } from "../../../text/abbreviate.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import { numberOf, validateValue, validateType } from "../configs/config_spec.ts";
import {
  validateDynamicBrokerConfig,
  validateClientMetricsConfigs,
  ConfigResource,
  excessCharsOf,
  specOf,
} from "../configs/configs.ts";
import {
  featureConfigs,
  release11Configs,
  validateConfigLevels,
} from "../configs/topic_configs.ts";
import type { ClusterImage } from "../image/image.ts";
import { configsWeightOf } from "../metadata_weights.ts";
import { singleReplicaConfig } from "../configs/broker_configs.ts";
import { expandSingleReplicas } from "./plan_expansion.ts";
import { MetadataSpace } from "./metadata_space.ts";
import { updatePlacements, updateWriteQuorums } from "./plan_partitions.ts";
import { validateTopicName } from "../image/topic_names.ts";
import { EntrySize } from "../placement/placement_table.ts";
import { success, type Plan, tooLargePlan } from "./plan_result.ts";
import { deleteRemoteData } from "./plan_remote.ts";
import { addKeyedConfigs, checkDefaultCompaction, checkTopicCompaction } from "./keyed_topics.ts";
import { validateErasureChange } from "./erasable_topics.ts";
import { validateQueueChange } from "./queue_topics.ts";
import { inheritedChangesOf, validateCompanionConfigs } from "./companion_topics.ts";
import { validateInternalChange } from "./internal_topics.ts";

type AlterConfigs = Extract<Command, { kind: "alter-configs" }>;

const resources = {
  topic: ConfigResource.topic,
  broker: ConfigResource.broker,
  group: ConfigResource.group,
  "client-metrics": ConfigResource.clientMetrics,
} as const satisfies Record<ConfigChange["resource"], number>;

/** The configs that the resource has before the change. */
export function configsOf(image: ClusterImage, change: ConfigChange): ReadonlyMap<string, string> {
  return image.configs.of(resources[change.resource], change.name);
}

const noConfigs: ReadonlyMap<string, string> = new Map();

export function planConfigs(
  image: ClusterImage,
  command: AlterConfigs,
): Plan<OutcomeOf<AlterConfigs>> {
  const records: MetadataRecord[] = [];
  const changes: CommandResult[] = [];
  /** By type, the number of resources that get their first config from this command. */
  const added = new Map<ConfigChange["resource"], number>();
  const space = new ConfigSpace(image, new MetadataSpace(image, "configs"));
  const size = new EntrySize();
  // The loop appends what delay topics inherit.
  const all = [...command.changes];
  for (const change of all) {
    const before = configsOf(image, change);
    const isNew = before.size === 0;
    const planned = planChange(image, change, added.get(change.resource) ?? 0);
    if (planned.kind === "rejected") {
      changes.push(planned.result);
      continue;
    }
    const full = space.reserve(change.name, planned.after, before);
    changes.push(full ?? success);
    if (full !== null || planned.changes.length === 0) continue;
    if (isNew) added.set(change.resource, (added.get(change.resource) ?? 0) + 1);
    const resource = resources[change.resource];
    records.push({ kind: "configs", resource, name: change.name, changes: planned.changes });
    if (change.resource === "broker") {
      const configs = image.configs.withBrokerChanges(change.name, planned.changes);
      // A command can have a change for every node, and the update visits every partition.
      const old = image.configs.topicConfigs(noConfigs);
      const next = configs.topicConfigs(noConfigs);
      if (
        old.minInsyncReplicas !== next.minInsyncReplicas ||
        old.hasMajorityFloor !== next.hasMajorityFloor
      )
        records.push(...updateWriteQuorums(image, configs));
      if (planned.changes.some(({ name }) => name === singleReplicaConfig))
        records.push(...expandSingleReplicas(image, [...image.nodes()], configs));
    }
    const topic = change.resource === "topic" ? image.topicByName(change.name) : undefined;
    if (topic === undefined) continue;
    const configs = image.configs.topicConfigs(planned.after);
    for (const inherited of inheritedChangesOf(image, topic.name, planned.changes, configs))
      if (!all.some(({ name }) => name === inherited.name)) all.push(inherited);
    records.push(...updatePlacements(image, topic, configs, size));
    if (size.isTooLarge) return tooLargePlan;
    if (topic.configs.isTiered && !configs.isTiered)
      records.push(...deleteRemoteData(image, topic));
  }
  changes.length = command.changes.length;
  return { records, outcome: { kind: "alter-configs", changes } };
}

/** The room that one command has left for configs. */
export class ConfigSpace {
  readonly #memory: MetadataSpace;
  #freeChars: number;

  constructor({ configs }: ClusterImage, memory: MetadataSpace) {
    this.#memory = memory;
    this.#freeChars = configExcessCharsMax - configs.excessChars;
  }

  /** Returns an error unless the change fits. One that adds nothing always does. */
  reserve(
    name: string,
    after: ReadonlyMap<string, string>,
    before: ReadonlyMap<string, string> = new Map(),
  ): CommandResult | null {
    const growth = excessCharsOf(name, after) - excessCharsOf(name, before);
    if (growth > Math.max(0, this.#freeChars)) {
      const message = `Large configs have used up their ${configExcessCharsMax} characters in this cluster; delete some, or keep this resource's configs within ${configCharsPerResource} characters`;
      return { code: ErrorCode.POLICY_VIOLATION, message };
    }
    const full = this.#memory.reserve(configsWeightOf(name, after) - configsWeightOf(name, before));
    if (full === null) this.#freeChars -= growth;
    return full;
  }
}

type ChangePlan =
  | { readonly kind: "rejected"; readonly result: CommandResult }
  | {
      readonly kind: "planned";
      readonly changes: readonly { name: string; value: string | null }[];
      /** All configs of the resource after the change. */
      readonly after: ReadonlyMap<string, string>;
    };

function reject(code: number, message: string): ChangePlan {
  return { kind: "rejected", result: { code, message } };
}

const tooManyConfigs = reject(
  ErrorCode.POLICY_VIOLATION,
  `A resource can have at most ${configsPerResourceMax} configs`,
);

function planChange(image: ClusterImage, change: ConfigChange, added: number): ChangePlan {
  const resource = resources[change.resource];
  const before = configsOf(image, change);
  // Enough to delete every config and set as many others.
  if (change.operations.length > 2 * configsPerResourceMax) return tooManyConfigs;
  const malformed = validateOperations(change, before);
  if (malformed !== null) return reject(ErrorCode.INVALID_REQUEST, malformed);
  const unknownBroker =
    change.resource === "broker" ? validateResource(image, change, added) : null;
  if (unknownBroker !== null) return { kind: "rejected", result: unknownBroker };
  const isKept = ([name, value]: [string, string]): boolean =>
    featureConfigs.has(name) && value !== specOf(resource, name)?.default;
  const after = new Map(change.replace ? [...before].filter(isKept) : before);
  for (const operation of change.operations) {
    if (!applyOperation(resource, after, operation)) {
      const key = operation.name;
      return reject(
        ErrorCode.INVALID_CONFIG,
        `Cannot ${operation.operation} ${key}: it is not a list config of a topic or broker`,
      );
    }
  }
  // Tools write back the defaults that they have read, which an older node would not know.
  for (const name of image.featureLevel < release11Level ? release11Configs : [])
    if (after.get(name) === specOf(resource, name)?.default) after.delete(name);
  if (after.size > configsPerResourceMax) return tooManyConfigs;
  const result = validateValues(image, change, after) ?? validateResource(image, change, added);
  if (result !== null) return { kind: "rejected", result };
  if (change.resource === "topic")
    addKeyedConfigs(image, image.topicByName(change.name), after, change.replace);
  return { kind: "planned", changes: difference(before, after), after };
}

/** Returns why the change needs force, or null. The controller rejects an invalid change afterward. */
export function checkUnforcedChange(
  image: ClusterImage,
  change: ConfigChange,
): CommandResult | null {
  const topic = change.resource === "topic" ? image.topicByName(change.name) : undefined;
  const setsPolicy =
    change.replace || change.operations.some(({ name }) => name === "cleanup.policy");
  if (topic?.isKeyed !== true || !setsPolicy) return null;
  const planned = planChange(image, change, 0);
  return planned.kind === "planned" ? checkTopicCompaction(image, topic, planned.after) : null;
}

type Operation = ConfigChange["operations"][number];

function validateOperations(
  change: ConfigChange,
  before: ReadonlyMap<string, string>,
): string | null {
  // Deleting a config that is not set succeeds, and the audit log records its name.
  const isMalformed = ({ name }: Operation): boolean =>
    (name.length > configNameCharsMax || /[^ -~]|["\\]/.test(name)) && !before.has(name);
  if (change.operations.some(isMalformed))
    return `A config name has at most ${configNameCharsMax} printable ASCII characters, without quotes or backslashes`;
  const nulls = change.operations.filter(
    (each) => each.operation !== "delete" && each.value === null,
  );
  if (nulls.length > 0)
    return `Null value not supported for: ${nulls.map((each) => each.name).join(", ")}`;
  const names = new Set(change.operations.map((each) => each.name));
  if (names.size < change.operations.length) return "Duplicate config keys in the request";
  return null;
}

/** Returns false for an append or subtract on a config that is not a list. */
function applyOperation(resource: number, values: Map<string, string>, of: Operation): boolean {
  const { name, operation } = of;
  const value = of.value ?? "";
  if (operation === "delete") {
    values.delete(name);
    return true;
  }
  if (operation === "set") {
    values.set(name, value);
    return true;
  }
  const spec = specOf(resource, name);
  const supportsLists = resource === ConfigResource.topic || resource === ConfigResource.broker;
  if (spec?.type !== "list" || !supportsLists) return false;
  // Like Kafka, start from the built-in default rather than an inherited value, and do not trim.
  const elements = (values.get(name) ?? spec.default ?? "")
    .split(",")
    .filter((each) => each !== "");
  const operands = [...new Set(value.replace(/,$/, "").split(","))];
  const excluded = new Set(operation === "append" ? elements : operands);
  const next =
    operation === "append"
      ? [...elements, ...operands.filter((each) => !excluded.has(each))]
      : elements.filter((each) => !excluded.has(each));
  // A single element is a slice of a longer list, and the controller's image keeps this string.
  values.set(name, copyOf(next.join(",")));
  return true;
}

function difference(
  before: ReadonlyMap<string, string>,
  after: ReadonlyMap<string, string>,
): { name: string; value: string | null }[] {
  const changes: { name: string; value: string | null }[] = [];
  for (const [name, value] of after) if (before.get(name) !== value) changes.push({ name, value });
  for (const name of before.keys()) if (!after.has(name)) changes.push({ name, value: null });
  return changes;
}

function validateValues(
  image: ClusterImage,
  change: ConfigChange,
  after: ReadonlyMap<string, string>,
): CommandResult | null {
  switch (change.resource) {
    case "topic": {
      if (change.name === "") return invalid(ErrorCode.INVALID_REQUEST, "The topic name is empty");
      const name = validateTopicName(change.name);
      if (name !== null) return { code: ErrorCode.INVALID_TOPIC_EXCEPTION, message: name };
      return invalid(
        ErrorCode.INVALID_CONFIG,
        image.configs.validateTopicConfigs(after) ??
          validateConfigLevels(image.featureLevel, after) ??
          validateCompanionConfigs(change.name, after) ??
          validateInternalChange(image, change.name, after) ??
          validateMirrorChange(image, change.name, after) ??
          validateErasureChange(image, change.name, after) ??
          validateQueueChange(image, change.name, after) ??
          validateTieringChange(image, change.name, after),
      );
    }
    case "group":
      if (change.name === "") return invalid(ErrorCode.INVALID_REQUEST, "The group ID is empty");
      return invalid(
        ErrorCode.INVALID_CONFIG,
        image.configs.validateGroupConfigs(after) ??
          validateConfigLevels(image.featureLevel, after),
      );
    case "client-metrics":
      if (change.name === "")
        return invalid(ErrorCode.INVALID_REQUEST, "The subscription name is empty");
      return validateClientMetrics(after);
    case "broker": {
      for (const [name, value] of after) {
        const error = validateDynamicBrokerConfig(name, value, change.name !== "");
        if (error !== null) return { code: ErrorCode.INVALID_REQUEST, message: error };
      }
      const tooNew = validateConfigLevels(image.featureLevel, after);
      if (tooNew !== null) return invalid(ErrorCode.INVALID_CONFIG, tooNew);
      const next = image.configs.withBrokerChanges(
        change.name,
        difference(image.configs.of(ConfigResource.broker, change.name), after),
      );
      const valueOf = (name: string): string => after.get(name) ?? next.brokerValue(name) ?? "";
      const perIp = "max.connections.per.ip";
      if (numberOf(valueOf(perIp)) === 0 && valueOf(`${perIp}.overrides`).trim() === "")
        return invalid(ErrorCode.INVALID_REQUEST, `${perIp}=0 requires ${perIp}.overrides`);
      return checkDefaultCompaction(image, next);
    }
  }
}

/** A topic that has had producers of its own may have open transactions, and its own offsets. */
function validateMirrorChange(
  image: ClusterImage,
  name: string,
  after: ReadonlyMap<string, string>,
): string | null {
  const source = after.get(mirrorSourceConfig);
  const before = image.configs.of(ConfigResource.topic, name).get(mirrorSourceConfig);
  if (source === undefined || source === before) return null;
  // Tools read all configs of a topic and write them back.
  if (source === "") return null;
  return `${mirrorSourceConfig} can be set only when the topic is created; "pyralog mirror" does that`;
}

/** Source: KIP-950. */
function validateTieringChange(
  image: ClusterImage,
  name: string,
  after: ReadonlyMap<string, string>,
): string | null {
  const { isTiered, deletesRemoteOnDisable } = image.configs.topicConfigs(after);
  if (isTiered || deletesRemoteOnDisable || image.topicByName(name)?.configs.isTiered !== true)
    return null;
  return "Disabling remote.storage.enable deletes the remote data: confirm with remote.log.delete.on.disable=true, or stop uploads with remote.log.copy.disable=true";
}

/** Kafka checks names, types, the interval and the selectors in this order, with alternating codes. */
function validateClientMetrics(configs: ReadonlyMap<string, string>): CommandResult | null {
  const error = validateClientMetricsConfigs(configs);
  let isMalformed = false;
  let isOutOfRange = false;
  for (const [name, value] of configs) {
    const spec = specOf(ConfigResource.clientMetrics, name);
    if (spec === undefined) return invalid(ErrorCode.INVALID_REQUEST, error);
    isMalformed ||= validateType(spec, value) !== null;
    isOutOfRange ||= spec.type === "int" && validateValue(spec, value) !== null;
  }
  return invalid(
    isOutOfRange && !isMalformed ? ErrorCode.INVALID_REQUEST : ErrorCode.INVALID_CONFIG,
    error,
  );
}

function invalid(code: number, message: string | null): CommandResult | null {
  return message === null ? null : { code, message };
}

/** A group can be configured before it exists. */
function validateResource(
  image: ClusterImage,
  change: ConfigChange,
  added: number,
): CommandResult | null {
  if (change.resource === "group" || change.resource === "client-metrics") {
    const resource = resources[change.resource];
    const known = image.configs.of(resource, change.name).size > 0;
    if (known || image.configs.count(resource) + added < configuredResourcesMax) return null;
    const message = `At most ${configuredResourcesMax} resources of one type can have configs`;
    return { code: ErrorCode.POLICY_VIOLATION, message };
  }
  if (change.resource === "topic" && image.topicByName(change.name) === undefined) {
    const message = `Topic ${change.name} does not exist`;
    return { code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message };
  }
  if (change.resource !== "broker" || change.name === "") return null;
  for (const { node } of image.nodes()) if (String(node) === change.name) return null;
  return { code: ErrorCode.INVALID_REQUEST, message: `Broker ${change.name} is not registered` };
}
