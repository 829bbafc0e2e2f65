// Resets the offsets of a consumer group or a share group. A reset never leaves a partition's range,
// because a group whose offset is beyond the end skips the records that are written until it gets there.
// Where it moves a queue ahead, the finished jobs stay finished (ADR 267).

import { ErrorCode } from "../base/error_code.ts";
import { partitionIndex } from "../base/ids.ts";
import { type Cluster, type Endpoint, keyOf, type PartitionId } from "./endpoint.ts";
import { groupOffsets } from "./groups.ts";
import { PartitionMap } from "./partition_map.ts";
import {
  addEffects,
  alterShareOffsets,
  checkNoJobRuns,
  describeQueue,
  type JobEffect,
} from "./share_groups.ts";
import {
  parseStartPosition,
  resolveStart,
  type StartAt,
  startPositionForms,
  Time,
} from "./start_position.ts";
import { type OffsetGaps, shiftOffset } from "../contracts/operations/offset_gaps.ts";

/** The requests of a reset that each interface routes in its own way. */
export interface ResetHost extends Pick<Cluster, "atCoordinator">, Pick<Endpoint, "errorOf"> {
  /** Call it after `offsetsAt`, which looks up the topic. */
  gapsOf(id: PartitionId): OffsetGaps;
  /** Fails for an unknown topic. */
  partitionCount(topic: string): Promise<number>;
  /** Like `OffsetsAt`, with uncommitted records. Fails if a partition is unknown or unavailable. */
  offsetsAt(
    topic: string,
    partitions: readonly number[],
    timestamp: number,
  ): Promise<readonly number[]>;
  /** For a consumer group. Fails while it has members. */
  commit(group: string, offsets: readonly (PartitionId & { offset: number })[]): Promise<void>;
}

export interface PlannedOffset extends PartitionId {
  readonly offset: number;
  /** The group's offset when the plan was made, or null for none. The reset fails if it has changed. */
  readonly before?: number | null;
}

export interface ResetRequest {
  /**
   * A position such as "earliest", "offset:1234", "last:10", "-5m" or "2026-01-31"; "shift:-40" from
   * the group's offsets; "group:NAME" for another group's; or the `offsets` of an earlier dry run.
   */
  readonly to: string | readonly PlannedOffset[];
  /** TOPIC or TOPIC/PARTITION. Default: every partition of the topics in which the group has offsets. */
  readonly topics?: readonly string[] | undefined;
  readonly dryRun?: boolean | undefined;
  /** Resets a tracked queue even to before the oldest canceled job or duplicate that it remembers. */
  readonly runCanceled?: boolean | undefined;
}

export interface Reset {
  readonly offsets: (Required<PlannedOffset> & {
    readonly end: number;
    readonly jobs?: JobEffect;
  })[];
  /** Only for a queue, here and in each offset. */
  readonly jobs?: JobEffect;
  /** One for each offset that was replaced with the nearest valid one, and each listed topic that was left out. */
  readonly warnings: string[];
}

type Target = StartAt | { readonly shift: number } | { readonly group: string };

/** Returns null unless the text is a valid `to`. */
export function parseResetTarget(text: string): Target | null {
  const [, shift] = /^shift:([+-]?\d{1,15})$/.exec(text) ?? [];
  if (shift !== undefined) return { shift: Number(shift) };
  if (/^group:./s.test(text)) return { group: text.slice("group:".length) };
  const position = parseStartPosition(text);
  return typeof position === "object" && position !== null && "positions" in position
    ? null
    : position;
}

export const resetTargetForms = `${startPositionForms}, shift:-40 or group:NAME`;

async function selectPartitions(host: ResetHost, names: Iterable<string>): Promise<PartitionId[]> {
  const selected = new PartitionMap<PartitionId>();
  for (const name of new Set(names)) {
    const [, topic = name, one] = /^(.*)\/(\d{1,9})$/.exec(name) ?? [];
    const all = new Array(one === undefined ? await host.partitionCount(topic) : 0).keys();
    for (const partition of one === undefined ? all : [Number(one)])
      selected.set({ topic, partition }, { topic, partition });
  }
  return selected.values();
}

function findConflict(offsets: readonly PlannedOffset[]): PartitionId | undefined {
  const last = PartitionMap.of(offsets);
  return offsets.find((each) => last.get(each)?.offset !== each.offset);
}

/** Plans a reset, and commits it unless it is a dry run. It changes nothing if the plan fails. */
export async function resetGroup(
  host: ResetHost,
  group: string,
  { to, topics, dryRun = false, runCanceled = false }: ResetRequest,
): Promise<Reset> {
  const fail = (code: number, message: string) => host.errorOf(code, `group ${group}`, message);
  const offsetsOf = (name: string) => host.atCoordinator(name, (node) => groupOffsets(node, name));
  const parsed = typeof to === "string" ? parseResetTarget(to) : { listed: to };
  if (parsed === null)
    throw fail(
      ErrorCode.INVALID_REQUEST,
      `${JSON.stringify(to)} is no position; use ${resetTargetForms}`,
    );
  const target =
    typeof parsed === "object" && "group" in parsed
      ? { listed: await offsetsOf(parsed.group) }
      : parsed;
  const conflict = typeof to === "string" ? undefined : findConflict(to);
  if (conflict !== undefined)
    throw fail(
      ErrorCode.INVALID_REQUEST,
      `${keyOf(conflict)} is listed with different offsets; keep one of them`,
    );
  const current = PartitionMap.of(await offsetsOf(group));
  const isSelected = (id: PartitionId): boolean =>
    topics === undefined || topics.includes(id.topic) || topics.includes(keyOf(id));
  const wanted: readonly (PartitionId & Partial<PlannedOffset>)[] =
    typeof target === "object" && "listed" in target
      ? PartitionMap.of<PlannedOffset>(target.listed.filter(isSelected)).values()
      : await selectPartitions(host, topics ?? current.values().map(({ topic }) => topic));
  if (wanted.length === 0) {
    const isCopy = typeof target === "object" && "listed" in target;
    const source = typeof to === "string" ? `"${to}"` : "the list";
    throw fail(
      ErrorCode.INVALID_GROUP_ID,
      isCopy ? `${source} has no offsets to copy` : "the group has no offsets; name its topics",
    );
  }
  const reset: Reset = { offsets: [], warnings: [] };
  const unselected = typeof to === "string" ? [] : to.filter((id) => !isSelected(id));
  for (const topic of new Set(unselected.map((id) => id.topic)))
    if (!wanted.some((id) => id.topic === topic))
      reset.warnings.push(`the list also has offsets of "${topic}", which is not selected`);
  for (const [topic, entries] of Map.groupBy(wanted, (each) => each.topic)) {
    const partitions = entries.map(({ partition }) => partition);
    const offsetsAt = (timestamp: number) => host.offsetsAt(topic, partitions, timestamp);
    const gapsOf = (partition: number) => host.gapsOf({ topic, partition });
    const isPosition = typeof target === "string" || !("listed" in target || "shift" in target);
    // The start is read before the position and the end after it, so only a given offset is outside.
    const starts = await offsetsAt(Time.earliest);
    const positionOf = isPosition ? await resolveStart(target, offsetsAt, gapsOf) : null;
    const ends = await offsetsAt(Time.latest);
    const shift = typeof target === "object" && "shift" in target ? target.shift : 0;
    for (const { partition, ...given } of entries) {
      const id = { topic, partition };
      const before = current.get(id)?.offset ?? null;
      if (given.before !== undefined && given.before !== before)
        throw fail(
          ErrorCode.INVALID_REQUEST,
          `the offset of ${keyOf(id)} has changed since the preview; preview the reset again`,
        );
      const start = starts[partition] ?? 0;
      const end = ends[partition] ?? 0;
      const requested =
        given.offset ??
        positionOf?.(partition) ??
        shiftOffset(gapsOf(partition), before ?? start, shift);
      const offset = Math.min(Math.max(requested, start), end);
      if (offset !== requested)
        reset.warnings.push(`${keyOf(id)}: offset ${requested} is out of range; using ${offset}`);
      reset.offsets.push({ ...id, before, offset, end });
    }
  }
  const resets = reset.offsets.map((each) => ({
    ...each,
    partition: partitionIndex(each.partition),
  }));
  const queue = await host.atCoordinator(group, (node) => describeQueue(node, group, { resets }));
  if (queue === null) {
    if (!dryRun) await host.commit(group, reset.offsets);
    return reset;
  }
  if (!dryRun) {
    checkNoJobRuns(host, group, queue.partitions);
    const offsets = reset.offsets.map((each) => {
      return { ...each, skipsAhead: each.before !== null && each.offset > each.before };
    });
    await host.atCoordinator(group, (node) => alterShareOffsets(node, group, offsets, runCanceled));
  }
  if (queue.effects === null) {
    const warning =
      "the group's coordinator is of an older release, so every job from the new offsets on runs again";
    return { ...reset, warnings: [...reset.warnings, warning] };
  }
  const effects = PartitionMap.of(queue.effects);
  const offsets = reset.offsets.map((each) => {
    const effect = effects.get(each);
    return { ...each, jobs: addEffects(effect === undefined ? [] : [effect]) };
  });
  return { offsets, warnings: reset.warnings, jobs: addEffects(queue.effects) };
}
