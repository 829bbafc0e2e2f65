// The start position of `--from` and `--to`, as the assignments of a consumer.

import * as admin from "../admin/admin.ts";
import type { Assignment, Client } from "../client/client.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { checkPositions, markOf } from "../contracts/operations/offset_marks.ts";

export type StartPosition = admin.StartPosition;

export function parseStartPosition(text: string, option = "--from"): StartPosition {
  const position = admin.parseStartPosition(text);
  if (position !== null) return position;
  throw usageError(`invalid ${option} value "${text}"`, `use ${admin.startPositionForms}`);
}

/**
 * @throws CommandError if the position belongs to another topic, such as a deleted one of that name, or if
 * the topic has lost records before it.
 */
export async function checkTopicOf(
  client: Client,
  topic: string,
  from: StartPosition,
): Promise<void> {
  if (typeof from === "string" || !("topicIdPrefix" in from)) return;
  const { topicIdPrefix, positions, mark = "" } = from;
  const { topicId, partitions, offsetHistory } = await client.admin.topic(topic);
  if (!topicId.startsWith(topicIdPrefix))
    throw new CommandError(
      CommandExit.failed,
      `the position belongs to another topic, such as an earlier "${topic}" that was deleted, or the source of a mirror`,
      `if this topic was mirrored from that one, remove the tag from "@" on to continue at the same offsets; otherwise, start from earliest or latest`,
    );
  if (offsetHistory === undefined) return;
  const check = checkPositions(offsetHistory, partitions.length, positions, mark);
  if (check.kind === "valid") return;
  const cause = `a recovery, a restore or an unclean election of "${topic}"`;
  if (check.kind === "unknown" || check.kept.size === 0)
    throw new CommandError(
      CommandExit.failed,
      `the position is from before ${cause}, and its offsets may now belong to other records`,
      "start from earliest, or from a time",
    );
  const kept = Array.from(check.kept, (pair) => pair.join(":")).join();
  throw new CommandError(
    CommandExit.failed,
    `${cause} has lost records before the position, and new records get their offsets`,
    `to read those, use --from ${kept}@${topicIdPrefix}.${markOf(offsetHistory)}`,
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
