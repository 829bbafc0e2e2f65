// What would keep an application from continuing where it was after a promotion (ADR 119). `check`
// lists these findings, and `promote` refuses while one of them is an error.

import { type ConfigEntry, keyOf, type PartitionId } from "../admin/admin.ts";
import { elementAt, viewOf } from "../base/arrays.ts";
import { Time, type TopicMetadata } from "../client/client.ts";
import { plural } from "../text/plural.ts";
import { batchMaxTimestamp } from "../wire/batch.ts";
import {
  type Cluster,
  type Clusters,
  forEachConcurrently,
  partitionsOf,
  type Selector,
} from "./cluster.ts";
import { valueOf } from "./configs.ts";
import { type GroupPositions, planGroupConfigs } from "./group_offsets.ts";

export interface Finding {
  /** An error prevents the copy or the promotion. A warning needs a decision before the cutover. */
  readonly level: "error" | "warning";
  readonly subject: string;
  readonly message: string;
}

/** A longer backlog is not measured, and counts as endangered if its partition is above the limit. */
const measuredBytesMax = 64 * 1024 * 1024;

export function findUnmatched({ entries = [] }: Selector, names: readonly string[]): string[] {
  return entries
    .filter(({ matches }) => !names.some(matches))
    .map(
      ({ pattern }) =>
        `"${pattern}" in --topics selects no topic; correct or remove it, or grant Describe on the topic`,
    );
}

/**
 * Of source topics that are not mirrored, returns those with records that the destination lacks. It
 * is only a warning for a topic that is promoted already.
 */
export async function findLeftBehind(
  { source, destination }: Clusters,
  clusterId: string,
  originals: readonly TopicMetadata[],
): Promise<Finding[]> {
  if (originals.length === 0) return [];
  const promotions = await destination.promotions(originals.map(({ name }) => name));
  const ids = originals.flatMap(partitionsOf);
  const found = await source.offsets(ids, Time.latest);
  const ends = new Map(ids.map((id, i) => [keyOf(id), elementAt(found, i)]));
  return originals.flatMap((topic): Finding[] => {
    const { name: subject, topicId } = topic;
    const promotion = promotions.get(subject);
    if (promotion === undefined || promotion.rolledBackTo !== undefined) {
      const message = promotion
        ? `${subject} was rolled back to the source; to migrate it again, delete it in the destination, or else use --exclude`
        : `${subject} is not mirrored; if the destination has its own topic of that name, use --exclude, or remove that topic if it is unused`;
      return [{ level: "error", subject, message }];
    }
    // A forgotten producer can create a deleted topic again.
    const known = promotion.source === `${clusterId}/${topicId}` ? promotion.ends : [];
    const from = topic.partitions.map(({ partition }) => `${partition}:${known[partition] ?? 0}`);
    const strays = partitionsOf(topic).filter(
      (id) => (ends.get(keyOf(id)) ?? 0) > (known[id.partition] ?? 0),
    );
    const message = `${subject} was promoted, but the source has later records in ${plural(strays.length, "partition")}; stop their producer, and save them with "pyralog --profile SOURCE export ${subject} --from ${from.join()}"`;
    return strays.length > 0 ? [{ level: "warning", subject, message }] : [];
  });
}

/** `configs` are those that the topics will have in the destination. */
export async function findObstacles(
  clusters: Clusters,
  topics: readonly TopicMetadata[],
  configs: ReadonlyMap<string, readonly ConfigEntry[]>,
  groups: readonly GroupPositions[],
): Promise<Finding[]> {
  const logs = await describeLogs(clusters.source, topics.flatMap(partitionsOf), configs);
  const findings: Finding[] = [];
  const exceeding = [...logs.values()].filter(({ exceeded }) => exceeded.length > 0);
  for (const [subject, all] of Map.groupBy(exceeding, ({ topic }) => topic)) {
    const message = `${subject} may have records beyond its ${elementAt(all, 0).exceeded.join(" and ")} in ${plural(all.length, "partition")}, and Pyralog deletes those right after the promotion`;
    findings.push({ level: "warning", subject, message });
  }
  await forEachConcurrently(groups, async (positions) => {
    const subject = `group ${positions.group}`;
    const used = positions.offsets.flatMap(({ offset, ...id }) => {
      const log = logs.get(keyOf(id));
      return log === undefined ? [] : [{ ...log, offset }];
    });
    if (used.length === 0) return;
    const reasons = [
      await findUnread(clusters.source, used),
      ...(await findConfigObstacles(clusters, positions, used, configs)),
    ];
    for (const reason of reasons.filter((each) => each !== null)) {
      const message = `${subject} ${reason}, or leave it behind with --exclude-groups`;
      findings.push({ level: "error", subject, message });
    }
  });
  return findings;
}

/** Kafka deletes whole segments, so its logs can exceed their retention. */
async function describeLogs(
  source: Cluster,
  ids: readonly PartitionId[],
  configs: ReadonlyMap<string, readonly ConfigEntry[]>,
) {
  const limitOf = ({ topic }: PartitionId, name: string): number => {
    const deletes = valueOf(configs.get(topic), "cleanup.policy").includes("delete");
    const limit = Number(valueOf(configs.get(topic), name));
    return deletes && limit >= 0 ? limit : Infinity;
  };
  const queries = ids.map((id) => ({
    ...id,
    timestamp: Math.max(0, Date.now() - limitOf(id, "retention.ms")),
    bytesMax: limitOf(id, "retention.bytes"),
  }));
  const [ranges, retained] = await Promise.all([source.ranges(ids), source.admin.offsets(queries)]);
  const sized = queries.filter(({ bytesMax }) => bytesMax < Infinity);
  const sizes = await findSizes(source, [...Map.groupBy(sized, ({ topic }) => topic).keys()]);
  const logs = queries.map((query, i) => {
    const [{ start, end }, { offset }] = [elementAt(ranges, i), elementAt(retained, i)];
    const expiredTo = query.timestamp === 0 ? start : offset < 0 ? end : offset;
    const isLarge = start < end && (sizes.get(keyOf(query)) ?? Infinity) > query.bytesMax;
    const exceeded = [
      ...(start < expiredTo ? ["retention.ms"] : []),
      ...(isLarge ? ["retention.bytes"] : []),
    ];
    return { ...query, start, end, expiredTo, isLarge, exceeded };
  });
  return new Map(logs.map((log) => [keyOf(log), log]));
}

/** Omits what is unknown: a replica may not hold the whole log, and sizes need a permission. */
async function findSizes(source: Cluster, topics: readonly string[]) {
  const configs = await source.configs(topics);
  const sizes = new Map<string, number>();
  for (const replica of topics.length > 0 ? await source.admin.sizes().catch(() => []) : []) {
    const own = configs.get(replica.topic);
    if (valueOf(own, "remote.storage.enable") === "true") continue;
    if (["", "per_partition"].includes(valueOf(own, "pyralog.copyset.strategy")))
      sizes.set(keyOf(replica), Math.max(replica.bytes, sizes.get(keyOf(replica)) ?? 0));
  }
  return sizes;
}

/** A partition of the source, and a group's position in it. */
type Position = NonNullable<ReturnType<Awaited<ReturnType<typeof describeLogs>>["get"]>> & {
  readonly offset: number;
};

async function findUnread(source: Cluster, positions: readonly Position[]): Promise<string | null> {
  for (const { offset, start, end, expiredTo, isLarge, timestamp, bytesMax, ...id } of positions) {
    const from = Math.max(offset, start);
    if (from >= end || (from >= expiredTo && !isLarge)) continue;
    const reason = (config: string) =>
      `has not read ${keyOf(id)} from offset ${from}, which ${config} could delete right after the promotion; let it catch up, raise ${config} in the source`;
    let bytes = 0;
    for await (const { batch } of source.batchesFrom(id, from)) {
      if (bytes === 0 && from < expiredTo && batchMaxTimestamp(viewOf(batch), 0) < timestamp)
        return reason("retention.ms");
      if (!isLarge) break;
      bytes += batch.length;
      // The other half is for the records that arrive before the group has restarted.
      if (bytes > Math.min(bytesMax / 2, measuredBytesMax)) return reason("retention.bytes");
    }
  }
  return null;
}

async function findConfigObstacles(
  clusters: Clusters,
  group: GroupPositions,
  positions: readonly Position[],
  promoted: ReadonlyMap<string, unknown>,
): Promise<string[]> {
  const { destination } = clusters;
  const planned = await planGroupConfigs(clusters, group);
  if (typeof planned === "string") return [planned];
  if (group.type !== "share") return [];
  const reasons: string[] = [];
  // Kafka's leader keeps the start offset in memory until the first acknowledgment.
  const unknown = positions.find(({ offset, start, end }) => offset < 0 && start < end);
  if (unknown && valueOf(planned.configs, "share.auto.offset.reset") !== "earliest")
    reasons.push(
      `has no stored start offset for ${keyOf(unknown)}, and could skip waiting jobs; set one in the source with kafka-share-groups.sh --reset-offsets`,
    );
  const deadLetters = valueOf(planned.configs, "errors.deadletterqueue.topic.name");
  if (deadLetters === "" || promoted.has(deadLetters)) return reasons;
  const selects = (name: string) => name === deadLetters;
  const { topics } = await destination.topics(selects);
  if (topics.size === 0 || (await destination.mirroredTopics(selects)).length > 0)
    reasons.push(`needs its dead-letter topic; add ${deadLetters} to --topics`);
  return reasons;
}
