// Parses the start position of `--from` and `--to`: every form of the HTTP API's `from`, plus short
// ones.

import type { Assignment, Client, StartAt } from "../client/client.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { parseCount, parseDuration } from "./format.ts";
import { parseTime } from "../record_codec/record_codec.ts";

/** Offsets by partition, as in the `next` field of an HTTP response. */
interface Positions {
  readonly positions: ReadonlyMap<number, number>;
  /** The start of their topic's ID, which follows the `@` in a position from the HTTP API. */
  readonly topicIdPrefix?: string;
}

export type StartPosition = StartAt | Positions;

const forms =
  "use earliest, latest, offset:1234, last:10, -5m (five minutes ago) or 2026-01-31T10:00:00Z";

/** Fills in a missing time of day, and the zone. As in Kafka's tools, the default is UTC. */
function completeTime(text: string): string {
  const [, date, time = "00:00", seconds = ":00", zone = "Z"] =
    /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:[\d.]+)?(Z|[+-]\d\d:\d\d)?)?$/.exec(text) ?? [];
  return date === undefined ? text : `${date}T${time}${seconds}${zone}`;
}

export function parseStartPosition(text: string, option = "--from"): StartPosition {
  if (text === "earliest" || text === "latest") return text;
  const [, offset] = /^(?:offset:)?(\d+)$/.exec(text) ?? [];
  if (offset !== undefined) return { offset: parseCount(offset, option) };
  const [, last] = /^(?:last:|-)(\d+)$/.exec(text) ?? [];
  if (last !== undefined) return { last: parseCount(last, option) };
  if (/^-\d+(\.\d+)?(ms|s|m|h|d)$/.test(text))
    return { timestamp: Date.now() - parseDuration(text.slice(1)) };
  const timestamp = parseTime(completeTime(text.replace(/^time:/, "")));
  if (timestamp >= 0) return { timestamp };
  const [, list, topicIdPrefix] = /^(\d+:\d+(?:,\d+:\d+)*)(?:@([\w-]+))?$/.exec(text) ?? [];
  if (list !== undefined) {
    const pairs = list.split(",").map((pair) => pair.split(":"));
    const number = (digits = ""): number => parseCount(digits, option);
    const positions = new Map(pairs.map(([at, next]) => [number(at), number(next)]));
    return { positions, ...(topicIdPrefix !== undefined && { topicIdPrefix }) };
  }
  throw usageError(`invalid ${option} value "${text}"`, forms);
}

/** @throws CommandError if the position belongs to another topic, such as a deleted one of that name. */
export async function checkTopicOf(
  client: Client,
  topic: string,
  from: StartPosition,
): Promise<void> {
  if (typeof from === "string" || !("topicIdPrefix" in from)) return;
  if ((await client.admin.topic(topic)).topicId.startsWith(from.topicIdPrefix)) return;
  throw new CommandError(
    CommandExit.failed,
    `the position belongs to another topic, such as an earlier "${topic}" that was deleted`,
    `start from earliest or latest, or remove "@${from.topicIdPrefix}" to use the same offsets`,
  );
}

/** Returns the consumer assignments for a topic or one of its partitions. */
export function assignmentsOf(
  selection: { readonly topic: string; readonly partition?: number },
  from: StartPosition,
): readonly Assignment[] {
  if (typeof from === "string" || !("positions" in from)) return [{ ...selection, from }];
  const { topic, partition } = selection;
  const { positions } = from;
  if (partition !== undefined)
    return [{ ...selection, from: { offset: positions.get(partition) ?? 0 } }];
  // Unlisted partitions start at the earliest offset. A later assignment overrides an earlier one.
  const named = [...positions].map(([at, offset]) => ({ topic, partition: at, from: { offset } }));
  return [{ topic, from: "earliest" }, ...named];
}
