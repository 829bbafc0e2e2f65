// Which dead letters a request selects.

import type { DescribeDeadJobsRequest } from "../../../../proto/kafka/1073_describe_dead_jobs.ts";
import { jobsPerRequestMax } from "../../../contracts/log/jobs.ts";
import type { OffsetRange } from "../../../contracts/operations/search.ts";
import { sentOptionsOf } from "../../../wire/job_options.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Letter, LetterLog } from "./letter_log.ts";
import type { Source } from "./redrive_originals.ts";

type Request = Pick<
  DescribeDeadJobsRequest,
  "groupId" | "id" | "key" | "positions" | "deadLetters" | "ranges" | "limit"
>;

export interface Selection {
  /** No selected letter is outside them. */
  readonly ranges: readonly OffsetRange[];
  /** If set, every selected letter has this key. */
  readonly key: Uint8Array | undefined;
  /** For a letter of the request's group. */
  readonly matches: (letter: Letter) => boolean;
  /** Of the request's `deadLetters`, those that were handled before, and those that the group does not have. */
  readonly handledBefore: number;
  readonly unknown: number;
}

/** A failover can write a dead letter twice. Selecting one also selects a repeat this close to it. */
const repeatDistanceMax = 10_000;
/** Selected letters that are this close are read together. */
const nearbyMax = 100;

/** `copiesRecords` is the group's config. */
export function validateSelection(request: Request, copiesRecords: boolean): void {
  const { groupId, id, key, positions, deadLetters, limit } = request;
  const given = [id !== null, key !== null, positions.length > 0, deadLetters.length > 0];
  if (given.filter(Boolean).length > 1)
    throw new Problem("validation", "select dead jobs in only one way, such as by ID or by key.");
  if (limit < 1 || Math.max(limit, positions.length, deadLetters.length) > jobsPerRequestMax)
    throw new Problem("validation", `a request is about 1 to ${jobsPerRequestMax} dead jobs.`);
  if ((id ?? key) !== null && !copiesRecords)
    throw new Problem(
      "rejected",
      `the dead letters of group "${groupId}" have no keys and no IDs, because errors.deadletterqueue.copy.record.enable is false. Select them by their offsets instead.`,
    );
}

export async function select(log: LetterLog, request: Request): Promise<Selection> {
  const { id, key, positions } = request;
  const ranges = await log.findRanges(request.ranges);
  if (request.deadLetters.length > 0) return selectLetters(log, request, ranges);
  const wanted = new Set(positions.map(({ partition, offset }) => `${partition} ${offset}`));
  const matches = ({ record, source }: Letter): boolean =>
    (id === null || sentOptionsOf(record.headers).id === id) &&
    (wanted.size === 0 || wanted.has(`${source.partition} ${source.offset}`));
  return { ranges, key: key ?? undefined, matches, handledBefore: 0, unknown: 0 };
}

async function selectLetters(
  log: LetterLog,
  { groupId, deadLetters, ranges: given }: Request,
  stored: readonly OffsetRange[],
): Promise<Selection> {
  const all = log.withHandled();
  const jobs = new Set<string>();
  const keys = new Set<string | undefined>();
  const ranges: OffsetRange[] = [];
  let handledBefore = 0;
  let foundCount = 0;
  for (const { partition, start, end } of await all.findRanges([])) {
    const own = deadLetters.filter((each) => each.partition === partition);
    const offsets = new Set(own.map(({ offset }) => offset));
    const selected: number[] = [];
    for (const run of runsOf([...offsets].filter((offset) => start <= offset && offset < end)))
      for await (const { letters } of all.read({ partition, ...run }))
        for (const { record, source } of letters) {
          const { offset } = record;
          if (!offsets.has(offset) || source.group !== groupId) continue;
          foundCount += 1;
          const isHandled =
            log.pendingIn({ partition, start: offset, end: offset + 1 }).length === 0;
          // In a later request, an earlier one may have handled the letter, but not yet its repeat.
          if (isHandled && given.length === 0) handledBefore += 1;
          else {
            jobs.add(jobOf(source));
            keys.add(record.key?.toBase64());
            selected.push(offset);
          }
        }
    const range = stored.find((each) => each.partition === partition);
    if (range === undefined || selected.length === 0) continue;
    ranges.push({
      partition,
      start: Math.max(range.start, Math.min(...selected) - repeatDistanceMax),
      end: Math.min(range.end, Math.max(...selected) + repeatDistanceMax),
    });
  }
  const [key, ...otherKeys] = keys;
  const distinct = new Set(deadLetters.map(({ partition, offset }) => `${partition} ${offset}`));
  return {
    ranges,
    key: key === undefined || otherKeys.length > 0 ? undefined : Uint8Array.fromBase64(key),
    matches: ({ source }) => jobs.has(jobOf(source)),
    handledBefore,
    unknown: distinct.size - foundCount,
  };
}

function jobOf({ origin, partition, offset, topic }: Source): string {
  return JSON.stringify([origin, topic, partition, offset]);
}

function runsOf(offsets: readonly number[]): { start: number; end: number }[] {
  const runs: { start: number; end: number }[] = [];
  for (const offset of offsets.toSorted((a, b) => a - b)) {
    const last = runs.at(-1);
    if (last !== undefined && offset - last.end < nearbyMax) last.end = offset + 1;
    else runs.push({ start: offset, end: offset + 1 });
  }
  return runs;
}
