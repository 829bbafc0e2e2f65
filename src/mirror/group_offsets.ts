// Copies committed offsets with their metadata, the state of share groups, and group configs. Unless
// both clusters can move that state (queue_states.ts), a share group keeps only its start offsets.
// While a topic is mirrored, the source's offsets replace the destination's, also if they are lower:
// keeping a higher one could skip records.
//
// An offset is capped at the end of the copy: after a failover, a higher one would skip new records.
// It is committed without a leader epoch, because the Java consumer would compare the source's epoch
// with the destination's and reset or stall.

import {
  alterShareOffsets,
  type CommittedOffset,
  fetchOffsets,
  fetchShareOffsets,
  type GroupSummary,
  keyOf,
  listConfiguredGroups,
} from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { IncompleteListError, KafkaError } from "../client/client.ts";
import { commitOffsets } from "../client/internal.ts";
import { redriveGroupSuffix, redriveRetentionMs } from "../contracts/log/share.ts";
import { mirrorGroup } from "../contracts/operations/mirror.ts";
import { plural } from "../text/plural.ts";
import { type Cluster, type Clusters, forEachConcurrently, type Selector } from "./cluster.ts";
import { findOwnership, type Ownership } from "./ownership.ts";
import type { Log } from "./partition_copy.ts";
import { type CopiedVersions, copyQueueStates } from "./queue_states.ts";

/** The destination's log end, by `keyOf` a partition. Offsets of other partitions are not copied. */
export type Ends = ReadonlyMap<string, number>;

/** Unchanged offsets are committed again after this long, in case a consumer has moved them. */
const refreshMs = 60_000;

/** Selects no group, and so needs no permission for them. */
export const noGroups: Selector = () => false;

/**
 * ListGroups omits what the user may not describe. Returns a warning if that can have happened, which
 * is an error if it has left no group.
 */
export async function findHiddenGroups(source: Cluster, selects: Selector, side = "source") {
  if (selects === noGroups) return null;
  const request = { groups: [crypto.randomUUID()], includeAuthorizedOperations: false };
  const { groups } = await source.atAnyNode((node) => node.call("DescribeGroups", request));
  if (groups[0]?.errorCode !== ErrorCode.GROUP_AUTHORIZATION_FAILED) return null;
  const { length } = selectGroups(await source.admin.groups.list(), selects);
  return {
    level: length === 0 ? "error" : "warning",
    message: `the ${side}'s user may not describe every group, and sees ${plural(length, "group")}; the others lose their offsets unless you grant Describe on them${length === 0 ? ". If there are none, use --no-groups" : ""}`,
  } as const;
}

function selectGroups(groups: readonly GroupSummary[], selects: Selector): GroupSummary[] {
  return groups.filter(({ group }) => group !== mirrorGroup && selects(group));
}

type Group = Pick<GroupSummary, "group" | "type">;

export interface GroupPositions extends GroupSummary {
  /** A share group has -1 where it has not stored a start offset. */
  readonly offsets: readonly CommittedOffset[];
}

export function hasMembers({ state }: GroupSummary): boolean {
  return !["Empty", "Dead", ""].includes(state);
}

export function offsetsOf({ network }: Cluster, { group, type }: Group, requireStable = false) {
  return network.atCoordinator<CommittedOffset[]>(group, (node) =>
    type === "share"
      ? fetchShareOffsets(node, group)
      : fetchOffsets(node, group, null, requireStable),
  );
}

/** Returns the stable offsets in these partitions, by `keyOf`, of the groups that have any. */
export async function readGroups(
  cluster: Cluster,
  selects: Selector,
  partitions: ReadonlyMap<string, unknown>,
): Promise<GroupPositions[]> {
  const found: GroupPositions[] = [];
  const isSelected = (each: CommittedOffset) => partitions.has(keyOf(each));
  await forEachConcurrently(
    selectGroups(await cluster.admin.groups.list(), selects),
    async (group) => {
      // A transaction that stays open in an unrelated group must not hold up the command.
      if (!(await offsetsOf(cluster, group)).some(isSelected)) return;
      const offsets = (await offsetsOf(cluster, group, true)).filter(isSelected);
      found.push({ ...group, offsets });
    },
  );
  return found.sort((a, b) => (a.group < b.group ? -1 : 1));
}

/** The source's broker defaults count for these, because they decide when a job is given up. */
const deliveryConfigs = /^share\.(delivery\.count\.limit|record\.lock\.duration\.ms)$/;

/** Returns the source's configs and the destination's valid changes, or what is wrong with the group. */
export async function planGroupConfigs({ source, destination }: Clusters, { group, type }: Group) {
  const changes: Record<string, string | null> = {};
  // No config applies to a classic group, which is all that Kafka has before version 4.
  if (type === "classic" || type === "") return { configs: [], changes };
  try {
    const configs = await source.admin.groups.configs(group);
    for (const ours of await destination.admin.groups.configs(group)) {
      const theirs = configs.find(({ name }) => name === ours.name);
      if (theirs === undefined || ours.name.startsWith("streams.")) continue;
      if (theirs.source === "group" || (type === "share" && deliveryConfigs.test(ours.name))) {
        if (theirs.value !== ours.value) changes[ours.name] = theirs.value;
      } else if (ours.source === "group") changes[ours.name] = null;
    }
    if (Object.keys(changes).length > 0)
      await destination.admin.configure({ group }, changes, true);
    return { configs, changes };
  } catch (error) {
    if (!(error instanceof KafkaError) || error.retriable) throw error;
    return `has configs that cannot be copied (${error.message}); correct that`;
  }
}

export class GroupOffsets {
  readonly #clusters: Clusters;
  readonly #log: Log;
  /** By group: what this process last committed, and when. */
  readonly #copied = new Map<string, { offsets: readonly CommittedOffset[]; at: number }>();
  /** By share group, and when its configs were last copied. */
  readonly #states = new Map<string, { readonly copied: CopiedVersions; at: number }>();
  #configuredAt = -Infinity;
  /** Found at most once in each `copyAll`. */
  #ownership: Promise<Ownership> | null = null;

  constructor(clusters: Clusters, log: Log) {
    this.#clusters = clusters;
    this.#log = log;
  }

  /**
   * Copies the groups that are available, and then throws the first error. Offsets are fetched by topic
   * name, so `findEnds` runs afterward and must leave out the topics that have been replaced.
   */
  async copyAll(selects: Selector, findEnds: () => Promise<Ends>): Promise<void> {
    const { source } = this.#clusters;
    const errors: unknown[] = [];
    this.#ownership = null;
    const listed = await source.admin.groups.list().catch((error: unknown) => {
      if (!(error instanceof IncompleteListError)) throw error;
      errors.push(error);
      return error.found;
    });
    const groups = new Map(selectGroups(listed, selects).map((each) => [each.group, each]));
    for (const known of [this.#copied, this.#states])
      for (const group of known.keys()) if (!groups.has(group)) known.delete(group);
    const fetched: GroupPositions[] = [];
    const onError = (error: unknown) => errors.push(error);
    const report = (reason: string | null) => reason && this.#log(reason);
    await forEachConcurrently(groups.values(), (group) =>
      offsetsOf(source, group).then((offsets) => fetched.push({ ...group, offsets }), onError),
    );
    const ends = fetched.length > 0 ? await findEnds() : new Map<string, number>();
    await forEachConcurrently(fetched, (group) => this.copy(group, ends).then(report, onError));
    if (performance.now() - this.#configuredAt >= refreshMs)
      await this.copyMissingConfigs(selects).catch(onError);
    if (errors.length > 0) throw errors[0];
  }

  /** Configs can precede a group's first offset. A group that the destination knows keeps its own. */
  async copyMissingConfigs(selects: Selector): Promise<void> {
    const { source, destination } = this.#clusters;
    this.#configuredAt = performance.now();
    const configured = (await source.atAnyNode(listConfiguredGroups)).filter(selects);
    if (configured.length === 0) return;
    const known = new Set((await destination.admin.groups.list()).map(({ group }) => group));
    const shared = (await source.admin.groups.list()).filter(({ type }) => type === "share");
    await forEachConcurrently(configured, async (group) => {
      const type = shared.find((each) => each.group === group)?.type ?? "unknown";
      const reason = known.has(group) ? null : await this.#copyConfigs({ group, type });
      if (reason !== null) this.#log(reason);
    });
  }

  async #copyConfigs({ group, type }: Group): Promise<string | null> {
    const planned = await planGroupConfigs(this.#clusters, { group, type });
    if (typeof planned === "string") return `group ${group} ${planned}`;
    if (Object.keys(planned.changes).length === 0) return null;
    const { source, destination } = this.#clusters;
    const { promoted } = await (this.#ownership ??= findOwnership(this.#clusters));
    const sides = promoted.size > 0 ? [source, destination] : [];
    const offsets = await Promise.all(sides.map((each) => offsetsOf(each, { group, type })));
    if (offsets.flat().some(({ topic }) => promoted.has(topic)))
      this.#log(`not copying the configs of group ${group}, which reads a promoted topic`);
    else await destination.admin.configure({ group }, planned.changes);
    return null;
  }

  /** Returns why the destination does not have the offsets and configs now, or null. See `OffsetMapping` for `isFinal`. */
  async copy(positions: GroupPositions, ends: Ends, isFinal = false): Promise<string | null> {
    const { group, type, offsets } = positions;
    const partitions = offsets.flatMap(({ topic, partition }) => {
      const to = ends.get(keyOf({ topic, partition }));
      return to === undefined
        ? []
        : [{ topic, partition, ranges: [{ from: 0, to }], baseOffset: 0, isFinal }];
    });
    if (partitions.length === 0) return null;
    if (type !== "share") return this.#copyOffsets(positions, ends);
    const states = this.#states.getOrInsert(group, { copied: new Map(), at: -Infinity });
    const copy = { group, partitions, requiresMirror: true, copied: states.copied };
    const outcome = await copyQueueStates(this.#clusters, copy);
    switch (outcome.kind) {
      case "unsupported":
        return this.#copyOffsets(positions, ends);
      case "denied":
        return `group ${group} cannot be copied; grant Read on its topics in both clusters, Read on the group in the source if it stores results, and ClusterAction in the destination`;
      case "has-members":
        return membersMessageOf(group);
      case "changed":
        return `group ${group} has changed in the destination while it was copied`;
      case "copied":
        if (outcome.count === 0 && performance.now() - states.at < refreshMs) return null;
        states.at = performance.now();
        return this.#copyConfigs(positions);
    }
  }

  async #copyOffsets(positions: GroupPositions, ends: Ends): Promise<string | null> {
    const { source, destination } = this.#clusters;
    const { group, offsets } = positions;
    const wanted = offsets.flatMap((each) => {
      const end = ends.get(keyOf(each));
      return end === undefined ? [] : [{ ...each, offset: Math.min(each.offset, end) }];
    });
    const previous = this.#copied.get(group);
    const isFresh = previous !== undefined && performance.now() - previous.at < refreshMs;
    if (isFresh && Bun.deepEquals(wanted, previous.offsets)) return null;
    // A promotion or a second mirror may have copied later offsets since these were fetched.
    const current = await offsetsByKey(destination, positions);
    const lowered = wanted.filter((each) => each.offset < (current.get(keyOf(each)) ?? -1));
    const latest = lowered.length > 0 ? await offsetsByKey(source, positions) : current;
    if (lowered.map(keyOf).some((key) => (latest.get(key) ?? -1) >= (current.get(key) ?? -1)))
      return `group ${group} has moved in the source while it was copied`;
    if (!(await commitPositions(destination, { ...positions, offsets: wanted })))
      return membersMessageOf(group);
    this.#copied.set(group, { offsets: wanted, at: performance.now() });
    return this.#copyConfigs(positions);
  }
}

function membersMessageOf(group: string): string {
  return `group ${group} has members in the destination, so its offsets are not copied; stop them, or use --exclude-groups`;
}

/** Returns false if the group has members in this cluster. */
export async function commitPositions(
  { network }: Cluster,
  { group, type, offsets }: GroupPositions,
): Promise<boolean> {
  // OffsetFetch does not return the retention of an offset.
  const retentionMs = group.endsWith(redriveGroupSuffix) ? redriveRetentionMs : -1;
  try {
    if (type === "share")
      await network.atCoordinator(group, (node) => alterShareOffsets(node, group, offsets, true));
    else
      await commitOffsets(network, group, offsets, { id: "", epoch: -1 }, undefined, {
        retentionMs,
      });
    return true;
  } catch (error) {
    const code = error instanceof KafkaError ? error.code : null;
    if (code === ErrorCode.UNKNOWN_MEMBER_ID || code === ErrorCode.NON_EMPTY_GROUP) return false;
    throw error;
  }
}

export async function offsetsByKey(cluster: Cluster, group: Group): Promise<Map<string, number>> {
  return new Map((await offsetsOf(cluster, group)).map((each) => [keyOf(each), each.offset]));
}
