// Commands that a client can send for thousands of resources. The controller plans a command in one step
// on the thread that sends heartbeats, so large ones are split. As in Kafka, a request is atomic only for
// each resource.

import type { Command, CommandResult, Outcome } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  partitionsPerCommandMax,
  planningWorkPerTick,
  topicNameMax,
} from "../../../limits/limits.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import type { ClusterImage } from "../image/image.ts";
import { configsOf } from "./plan_configs.ts";
import { requestedPartitions } from "./plan_topics.ts";

export type BulkCommand = Extract<
  Command,
  { kind: "alter-configs" | "create-topics" | "create-partitions" | "delete-topics" }
>;

/** Placing a topic takes about as long as validating this many configs. */
const placementWork = 10;
/** Deleting one takes every node about as long as validating this many. */
const deletionWork = 4;
/** Validating or merging this many characters of a list takes about as long as one config. */
const charsPerWork = 32;
/** So does visiting this many partitions. */
const partitionsPerWork = 4;
/** So does passing this `sizeOf` to the controller. */
const sizePerWork = 128;
const resourceSizeMax = 1024 * 1024;

export function isBulk(command: Command): command is BulkCommand {
  const { kind } = command;
  return (
    kind === "alter-configs" ||
    kind === "create-topics" ||
    kind === "create-partitions" ||
    kind === "delete-topics"
  );
}

/** The cost of planning each resource. A short config is 1, even an unchanged one. */
export function planningWorkOf(image: ClusterImage, command: BulkCommand): number[] {
  if (command.kind === "delete-topics")
    return command.topics.map(
      (id) =>
        deletionWork + Math.floor((image.topicById(id)?.slots.length ?? 0) / partitionsPerWork),
    );
  if (command.kind === "create-partitions")
    return command.topics.map((topic) => {
      const added = topic.count - (image.topicByName(topic.name)?.slots.length ?? topic.count);
      return (
        placementWork +
        (topic.assignments?.length ?? 0) +
        Math.floor(Math.min(Math.max(0, added), partitionsPerCommandMax) / partitionsPerWork) +
        workOfSize(topic)
      );
    });
  if (command.kind === "create-topics")
    return command.topics.map(
      (topic) =>
        placementWork +
        topic.assignments.length +
        Math.floor(requestedPartitions(image, [topic]) / partitionsPerWork) +
        workOfValues(topic.configs.map(({ value }) => value)) +
        workOfSize(topic),
    );
  return command.changes.map((change) => {
    const topic = change.resource === "topic" ? image.topicByName(change.name) : undefined;
    return (
      1 +
      Math.floor((topic?.slots.length ?? 0) / partitionsPerWork) +
      workOfValues(change.operations.map(({ value }) => value)) +
      workOfValues(configsOf(image, change).values()) +
      workOfSize(change)
    );
  });
}

/** Even an invalid name or assignment is encoded, forwarded and decoded. */
function workOfSize(resource: object): number {
  return Math.floor(sizeOf(resource) / sizePerWork);
}

/** The characters of all strings, and 4 for each other value. */
function sizeOf(value: unknown): number {
  if (typeof value === "string") return value.length;
  if (typeof value !== "object" || value === null) return 4;
  return Object.values(value).reduce((sum: number, field) => sum + sizeOf(field), 0);
}

/** One resource cannot be split. Returns an error if one is too large for the control thread. */
export function validateResourceSizes(command: BulkCommand): CommandResult | null {
  if (command.kind === "delete-topics") return null;
  const resources = command.kind === "alter-configs" ? command.changes : command.topics;
  const large = resources.find((resource) => sizeOf(resource) > resourceSizeMax);
  if (large === undefined) return null;
  const message = `the configs and assignments of ${abbreviate(large.name, topicNameMax)} exceed ${resourceSizeMax} bytes; send them in several requests`;
  return { code: ErrorCode.POLICY_VIOLATION, message };
}

function workOfValues(values: Iterable<string | null>): number {
  let work = 0;
  for (const value of values) work += 1 + Math.floor((value?.length ?? 0) / charsPerWork);
  return work;
}

/** Returns commands for consecutive resources, each with about `planningWorkPerTick` at most. */
export function splitCommand(image: ClusterImage, command: BulkCommand): BulkCommand[] {
  const works = planningWorkOf(image, command);
  const parts: BulkCommand[] = [];
  let start = 0;
  let total = 0;
  for (const [index, work] of works.entries()) {
    total += work;
    if (total < planningWorkPerTick && index < works.length - 1) continue;
    parts.push(sliceOf(command, start, index + 1));
    [start, total] = [index + 1, 0];
  }
  return parts;
}

function sliceOf(command: BulkCommand, start: number, end: number): BulkCommand {
  if (command.kind === "alter-configs")
    return { ...command, changes: command.changes.slice(start, end) };
  if (command.kind === "create-topics")
    return { ...command, topics: command.topics.slice(start, end) };
  if (command.kind === "delete-topics")
    return { ...command, topics: command.topics.slice(start, end) };
  return { ...command, topics: command.topics.slice(start, end) };
}

/** Joins the outcomes of a command's first parts. The resources of the others fail with `rest`. */
export function joinOutcomes(
  command: BulkCommand,
  outcomes: readonly Outcome[],
  rest: CommandResult,
): Outcome {
  const { kind } = command;
  if (kind === "alter-configs") {
    const results = outcomes.flatMap((each) => (each.kind === kind ? each.changes : []));
    return { kind, changes: command.changes.map((_, i) => results[i] ?? rest) };
  }
  if (kind === "delete-topics") {
    const results = outcomes.flatMap((each) => (each.kind === kind ? each.topics : []));
    return { kind, topics: command.topics.map((_, i) => results[i] ?? rest) };
  }
  if (kind === "create-partitions") {
    const results = outcomes.flatMap((each) => (each.kind === kind ? each.topics : []));
    return { kind, topics: command.topics.map((_, i) => results[i] ?? rest) };
  }
  const results = outcomes.flatMap((each) => (each.kind === kind ? each.topics : []));
  const failed = { ...rest, id: null, partitions: -1, replicationFactor: -1 };
  return { kind, topics: command.topics.map(({ name }, i) => results[i] ?? { ...failed, name }) };
}
