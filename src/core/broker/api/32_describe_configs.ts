// DescribeConfigs (32), v1-4: the configs of a topic, this broker, the cluster-wide broker
// defaults, this broker's loggers, a group or a client metrics subscription. A resource that is
// listed twice is described once. Any string is a valid group ID, so a small request can produce a
// huge response; the connection is closed as soon as the response exceeds the row limit. Topics do
// not count, because the size of the metadata bounds them, and they share their default entries.
//
// Errors per resource: UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION, and INVALID_REQUEST for
// a bad resource type or name.

import type {
  DescribeConfigsRequest,
  DescribeConfigsResponse,
} from "../../../../proto/kafka/32_describe_configs.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { truncateMessage, ErrorCode } from "../../../base/error_code.ts";
import { requestElementBytes } from "../../../limits/limits.ts";
import { responseEntriesMaxOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ConfigResource, validateTopicName } from "../../metadata/metadata.ts";
import { ResourceType, checkConfigAccess } from "./admin.ts";
import { type Broker, defineHandler } from "../broker.ts";
import {
  brokerEntries,
  clusterDefaultEntries,
  type ConfigEntry,
  type EntryOptions,
  loggerEntries,
  plainEntries,
  topicEntries,
} from "./config_entries.ts";
import { PairSet } from "./partition_set.ts";

type Resource = DescribeConfigsRequest["resources"][number];
type Result = DescribeConfigsResponse["results"][number];

type Description =
  | { readonly kind: "entries"; readonly entries: readonly ConfigEntry[] }
  | { readonly kind: "rejected"; readonly error: CommandResult };

const documentationSince = 3;

function handle(broker: Broker, call: Call<DescribeConfigsRequest, DescribeConfigsResponse>): void {
  const { resources, includeSynonyms, includeDocumentation } = call.request;
  const results: Result[] = [];
  const defaults: EntryOptions["defaults"] = new Map();
  let rows = 0;
  for (const resource of distinct(resources)) {
    const denial = checkConfigAccess(broker.access, call, resource);
    const description =
      denial !== null
        ? reject(denial.code, denial.message)
        : describe(broker, resource, {
            keys: new Set(resource.configurationKeys),
            defaults,
            synonyms: includeSynonyms,
            documentation: includeDocumentation && call.version >= documentationSince,
          });
    const error = description.kind === "rejected" ? description.error : null;
    const configs = description.kind === "entries" ? description.entries : [];
    for (const { value, synonyms } of resource.resourceType === ResourceType.topic ? [] : configs)
      rows += synonyms.reduce((sum, each) => sum + rowsOf(each.value), rowsOf(value));
    if (rows > responseEntriesMaxOf(broker.budgets))
      return broker.effects.close(call.connection, "response larger than the limit");
    results.push({
      errorCode: error?.code ?? ErrorCode.NONE,
      errorMessage: truncateMessage(error?.message ?? null),
      resourceType: resource.resourceType,
      resourceName: resource.resourceName,
      configs,
    });
  }
  broker.reply(call, { throttleTimeMs: 0, results });
}

function rowsOf(value: string | null): number {
  return 1 + Math.floor((value?.length ?? 0) / requestElementBytes);
}

function distinct(resources: readonly Resource[]): Iterable<Resource> {
  const seen = new PairSet<number, string>();
  return resources.filter(({ resourceType, resourceName }) => seen.add(resourceType, resourceName));
}

function reject(code: number, message: string): Description {
  return { kind: "rejected", error: { code, message } };
}

function entries(of: readonly ConfigEntry[]): Description {
  return { kind: "entries", entries: of };
}

function describe(broker: Broker, resource: Resource, options: EntryOptions): Description {
  const { configs } = broker.image;
  const name = resource.resourceName;
  switch (resource.resourceType) {
    case ResourceType.topic:
      return describeTopic(broker, name, options);
    case ResourceType.broker:
      if (name === "") return entries(clusterDefaultEntries(configs, options));
      return validateBrokerId(broker, name) ?? entries(brokerEntries(configs, name, options));
    case ResourceType.brokerLogger:
      return validateBrokerId(broker, name) ?? entries(loggerEntries(configs, options));
    case ResourceType.clientMetrics:
      if (name === "") return reject(ErrorCode.INVALID_REQUEST, "The subscription name is empty");
      return entries(plainEntries(configs, ConfigResource.clientMetrics, name, options));
    case ResourceType.group:
      if (name === "") return reject(ErrorCode.INVALID_REQUEST, "The group ID is empty");
      return entries(plainEntries(configs, ConfigResource.group, name, options));
    default:
      return reject(
        ErrorCode.INVALID_REQUEST,
        `Unsupported resource type ${resource.resourceType}`,
      );
  }
}

function validateBrokerId(broker: Broker, name: string): Description | null {
  if (name === String(broker.settings.nodeId)) return null;
  return reject(
    ErrorCode.INVALID_REQUEST,
    `Expected broker ID ${broker.settings.nodeId}, got "${name}"`,
  );
}

function describeTopic(broker: Broker, name: string, options: EntryOptions): Description {
  const problem = validateTopicName(name);
  if (problem !== null) return reject(ErrorCode.INVALID_TOPIC_EXCEPTION, problem);
  const { image } = broker;
  if (image.topicByName(name) === undefined) {
    return reject(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, `Topic ${name} does not exist`);
  }
  return entries(
    topicEntries(image.configs, image.configs.of(ConfigResource.topic, name), options),
  );
}

export const describeConfigs = defineHandler("DescribeConfigs", handle);
