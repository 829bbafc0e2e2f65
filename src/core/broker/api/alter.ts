// Shared by AlterConfigs and IncrementalAlterConfigs. Log levels change locally; all other
// resources go to the controller.
//
// Errors per resource: UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION, REQUEST_TIMED_OUT,
// POLICY_VIOLATION (too many configs, bytes or epochs, or the compaction of a keyed topic),
// THROTTLING_QUOTA_EXCEEDED (too many changes),
// INVALID_CONFIG, and INVALID_REQUEST (duplicate resource or key, null value, bad resource or
// operation, invalid or read-only broker config).

import type { ConfigChange, CommandResult } from "../../../contracts/host/commands.ts";
import { truncateMessage, ErrorCode } from "../../../base/error_code.ts";
import { topicNameMax, warnedResourcesMax } from "../../../limits/limits.ts";
import { configWarning } from "../../../contracts/operations/ineffective_configs.ts";
import { loggerLevels, loggerNames } from "../../../contracts/operations/loggers.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { brokerConfigByName, checkUnforcedChange } from "../../metadata/metadata.ts";
import {
  changeResources,
  duplicatesOf,
  mergeResults,
  ResourceType,
  warnAboutConfig,
  checkConfigAccess,
} from "./admin.ts";
import type { Broker } from "../broker.ts";
import { PairSet } from "./partition_set.ts";

export interface ResourceToAlter {
  readonly resourceType: number;
  readonly resourceName: string;
  readonly operations: readonly {
    readonly name: string;
    /** Null for an unknown operation code. */
    readonly operation: "set" | "delete" | "append" | "subtract" | null;
    readonly value: string | null;
  }[];
}

export interface AlteredResource {
  readonly errorCode: number;
  readonly errorMessage: string | null;
  readonly resourceType: number;
  readonly resourceName: string;
}

export function alter(
  broker: Broker,
  call: Call,
  requested: readonly ResourceToAlter[],
  { replace, validateOnly, force }: Record<"replace" | "validateOnly" | "force", boolean>,
  reply: (responses: readonly AlteredResource[]) => void,
): void {
  const seen = new PairSet<number, string>();
  const duplicates = new PairSet<number, string>();
  for (const { resourceType, resourceName } of requested)
    if (!seen.add(resourceType, resourceName)) duplicates.add(resourceType, resourceName);
  const changes: ConfigChange[] = [];
  const tooLarge = broker.access.checkAuditSize(call);
  const localResults = requested.map((resource): CommandResult | null => {
    if (duplicates.has(resource.resourceType, resource.resourceName))
      return invalid("Duplicate resource in the request");
    const isLogger = resource.resourceType === ResourceType.brokerLogger;
    if (isLogger && replace) return invalid("Use IncrementalAlterConfigs to change log levels");
    const denial = checkConfigAccess(broker.access, call, resource) ?? tooLarge;
    if (denial !== null) return denial;
    if (isLogger)
      return broker.access.checkAuditBacklog(call) ?? alterLoggers(broker, resource, validateOnly);
    const change = toChange(resource, replace);
    if (typeof change === "string") return invalid(change);
    const unforced = force ? null : checkUnforcedChange(broker.image, change);
    if (unforced !== null) return unforced;
    changes.push(change);
    return null;
  });
  const respond = (results: readonly CommandResult[]): void => {
    reply(requested.map((resource, i) => responseOf(resource, results[i])));
  };
  if (changes.length === 0) return respond(mergeResults(localResults, []));
  broker.clientProposals.propose(
    call,
    { kind: "alter-configs", changes, validateOnly },
    (outcome) => {
      const controllerResults =
        outcome.kind === "rejected" ? changes.map(() => outcome.result) : outcome.changes;
      for (const [i, change] of changes.slice(0, warnedResourcesMax).entries())
        if (!validateOnly && controllerResults[i]?.code === ErrorCode.NONE)
          warnAboutConfigs(broker, change);
      respond(mergeResults(localResults, controllerResults));
    },
  );
}

/** The response has no field for warnings, so a config without effect is reported in the log. */
function warnAboutConfigs(broker: Broker, change: ConfigChange): void {
  const topic = change.resource === "topic" ? broker.image.topicByName(change.name) : undefined;
  for (const { name, operation, value } of change.operations) {
    if (value === null || operation === "delete" || operation === "subtract") continue;
    if (topic !== undefined) {
      warnAboutConfig(broker, topic.name, topic.replicationFactor, name, value);
      continue;
    }
    const isUnknown = change.resource === "broker" && !brokerConfigByName.has(name);
    const warning = isUnknown
      ? `${name} has no effect: unknown config`
      : configWarning(name, value);
    if (warning !== null)
      broker.effects.log("warn", "config-warning", {
        [change.resource]: change.name.slice(0, topicNameMax),
        warning,
      });
  }
}

function alterLoggers(
  broker: Broker,
  resource: ResourceToAlter,
  validateOnly: boolean,
): CommandResult {
  const { resourceName, operations } = resource;
  if (resourceName !== String(broker.settings.nodeId))
    return invalid(`Expected broker ID ${broker.settings.nodeId}, got "${resourceName}"`);
  if (duplicatesOf(operations.map(({ name }) => name)).size > 0)
    return invalid("Duplicate config keys in the request");
  if (operations.some(({ operation, value }) => operation !== "delete" && value === null))
    return invalid("A log level cannot be null");
  const code = ErrorCode.INVALID_CONFIG;
  for (const { name, operation, value } of operations) {
    if (operation !== "set" && operation !== "delete")
      return invalid("A log level can only be set or deleted");
    if (!loggerNames.includes(name))
      return { code, message: `Logger ${name} does not exist; use ${loggerNames.join(", ")}` };
    if (operation === "delete" && name === "root")
      return invalid("The level of the root logger cannot be deleted");
    if (operation === "set" && !loggerLevels.includes(value ?? ""))
      return { code, message: `Invalid log level ${value}; use ${loggerLevels.join(", ")}` };
  }
  for (const { name, operation, value } of validateOnly ? [] : operations)
    broker.image.configs.loggers.setLevel(name, operation === "set" ? value : null);
  return { code: ErrorCode.NONE, message: null };
}

function invalid(message: string): CommandResult {
  return { code: ErrorCode.INVALID_REQUEST, message };
}

/** Returns the change, or an error message. */
function toChange(requested: ResourceToAlter, replace: boolean): ConfigChange | string {
  const resource = changeResources.get(requested.resourceType);
  if (resource === undefined) return `Unsupported resource type ${requested.resourceType}`;
  const operations: ConfigChange["operations"][number][] = [];
  for (const { name, operation, value } of requested.operations) {
    if (operation === null) return `Unknown operation for config ${name}`;
    operations.push({ name, operation, value });
  }
  return { resource, name: requested.resourceName, replace, operations };
}

function responseOf(
  requested: ResourceToAlter,
  result: CommandResult | undefined,
): AlteredResource {
  return {
    errorCode: result?.code ?? ErrorCode.NONE,
    errorMessage: truncateMessage(result?.message ?? null),
    resourceType: requested.resourceType,
    resourceName: requested.resourceName,
  };
}
