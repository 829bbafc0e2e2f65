// What would keep an application from continuing where it was in the other cluster (ADR 119). `check`
// lists these findings, and `promote` and `rollback` refuse while one of them is an error.

import { type ConfigEntry, describeConfigs, keyOf, type PartitionId } from "../admin/admin.ts";
import { elementAt, viewOf } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { Time, type TopicMetadata } from "../client/client.ts";
import { plural } from "../text/plural.ts";
import { batchMaxTimestamp } from "../wire/batch.ts";
import {
  type Cluster,
  type Clusters,
  forEachConcurrently,
  ignoring,
  messageOf,
  partitionsOf,
  type Selector,
} from "./cluster.ts";
import { configChanges, findStricter, valueOf } from "./configs.ts";
import { type GroupPositions, hasMembers, offsetsOf, planGroupConfigs } from "./group_offsets.ts";
import { findOwnership, isPromoted } from "./ownership.ts";
import { isHeldAgainst } from "./queue_configs.ts";
import { canCopyQueueState } from "./queue_states.ts";

export interface Finding {
  /** An error prevents the copy or the promotion. A warning needs a decision before the cutover. */
  readonly level: "error" | "warning";
  readonly subject: string;
  readonly message: string;
}

/** Applications move from `source` to `destination`, so a rollback passes the clusters in reverse. */
export interface Move extends Clusters {
  readonly kind: "promotion" | "rollback";
}

/** What the user calls the clusters. */
const sides = {
  promotion: { from: "source", to: "destination" },
  rollback: { from: "destination", to: "source" },
} as const;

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
  const ownership = await findOwnership({ source, destination });
  const existing = (await destination.topics(() => true)).topics;
  const ids = originals.flatMap(partitionsOf);
  const found = await source.offsets(ids, Time.latest);
  const ends = new Map(ids.map((id, i) => [keyOf(id), elementAt(found, i)]));
  return originals.flatMap((topic): Finding[] => {
    const { name: subject, topicId } = topic;
    const promotion = (isPromoted(ownership, topic) ? ownership.promoted : promotions).get(subject);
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
    const deleted = `${subject} was promoted and then deleted in the destination; to copy it again, run the mirror with --recopy ${subject}`;
    const messages = [strays.length > 0 && message, !existing.has(subject) && deleted];
    return messages.flatMap((each) => (each ? { level: "warning", subject, message: each } : []));
  });
}

/** Returns the topic and broker configs that the applications would lose. */
export async function findLostConfigs(move: Move, topics: readonly string[]): Promise<string[]> {
  const { from, to } = sides[move.kind];
  const before = await move.source.configs(topics);
  const after = await move.destination.configs(topics);
  const lost = topics.flatMap((topic) =>
    Object.entries(configChanges(before.get(topic) ?? [], after.get(topic) ?? []))
      .filter(([name, value]) => value !== valueOf(after.get(topic), name))
      .map(([name, value]) => `${topic} has ${name}=${value} only in the ${from}`),
  );
  const read = ({ network }: Cluster) =>
    network.eachNode((each, node) => describeConfigs(each, { node }));
  const limits = await Promise.all([read(move.source), read(move.destination)]).then(
    ([[first = []], brokers]) =>
      brokers.flatMap((each) => findStricter(first, each)).map((text) => `the ${to} ${text}`),
    (error: unknown) => [`cannot compare the configs of the brokers: ${messageOf(error)}`],
  );
  return [...lost, ...new Set(limits)];
}

/** A consumer that is caught up counts too: it would get no more records, and never show any lag. */
export async function findMembers(
  { source, kind }: Move,
  selects: Selector,
  topics: ReadonlyMap<string, unknown>,
  isIgnored: boolean,
): Promise<Finding[]> {
  const { groups } = source.admin;
  const findings: Finding[] = [];
  const active = (await groups.list()).filter((each) => selects(each.group) && hasMembers(each));
  await forEachConcurrently(active, async ({ group, type }) => {
    const described = await groups.describe(group).catch(ignoring(ErrorCode.GROUP_ID_NOT_FOUND));
    const assigned = described ? described.members.flatMap((each) => each.assigned) : [];
    const used = [...assigned, ...(await offsetsOf(source, { group, type }))];
    const message = `group ${group} is still consuming in the ${sides[kind].from}, which gets no records after the ${kind}; stop it${isIgnored ? "" : ", or use --ignore-members"}`;
    if (used.some(({ topic }) => topics.has(topic)))
      findings.push({ level: isIgnored ? "warning" : "error", subject: `group ${group}`, message });
  });
  return findings;
}

export function errorsOf(findings: readonly Finding[]): string[] {
  return findings.flatMap(({ level, message }) => (level === "error" ? [message] : [])).sort();
}

/** `configs` are those that the topics will have in the destination. */
export async function findObstacles(
  move: Move,
  topics: readonly TopicMetadata[],
  configs: ReadonlyMap<string, readonly ConfigEntry[]>,
  groups: readonly GroupPositions[],
): Promise<Finding[]> {
  const logs = await describeLogs(move.source, topics.flatMap(partitionsOf), configs);
  const findings: Finding[] = [];
  const exceeding = [...logs.values()].filter(({ exceeded }) => exceeded.length > 0);
  for (const [subject, all] of Map.groupBy(exceeding, ({ topic }) => topic)) {
    const message = `${subject} may have records beyond its ${elementAt(all, 0).exceeded.join(" and ")} in ${plural(all.length, "partition")}, and the ${sides[move.kind].to} can delete those right after the ${move.kind}`;
    findings.push({ level: "warning", subject, message });
  }
  await forEachConcurrently(groups, async (positions) => {
    const subject = `group ${positions.group}`;
    const used = positions.offsets.flatMap(({ offset, ...id }) => {
      const log = logs.get(keyOf(id));
      if (log === undefined) return [];
      const isHeld = (limit: string) =>
        isHeldAgainst(configs.get(id.topic) ?? [], positions.group, limit);
      const expiredTo = isHeld("retention.ms") ? log.start : log.expiredTo;
      return [{ ...log, offset, expiredTo, isLarge: log.isLarge && !isHeld("retention.bytes") }];
    });
    if (used.length === 0) return;
    const planned = await planGroupConfigs(move, positions);
    const reasons = [await findUnread(move, used)];
    if (typeof planned !== "string" && positions.type === "share")
      reasons.push(...(await findShareObstacles(move, planned.configs, used, configs)));
    // A rollback warns when it moves the group, because it has more causes for this.
    const isPromotedQueue = move.kind === "promotion" && positions.type === "share";
    if (isPromotedQueue && !(await canCopyQueueState(move, positions.group))) {
      const message = `${subject} keeps only its start offsets, and can run finished jobs again, because one cluster is Kafka or an older release; let its workers finish every job first`;
      findings.push({ level: "warning", subject, message });
    }
    // A rollback copies no configs.
    if (move.kind === "promotion") reasons.push(typeof planned === "string" ? planned : null);
    else if (typeof planned !== "string" && Object.keys(planned.changes).length > 0) {
      const message = `${subject} has another ${Object.keys(planned.changes).join(" and ")} in the source`;
      findings.push({ level: "warning", subject, message });
    }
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
    const { start, end } = elementAt(ranges, i);
    const { offset } = elementAt(retained, i);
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

async function findUnread(
  { source, kind }: Move,
  positions: readonly Position[],
): Promise<string | null> {
  for (const { offset, start, end, expiredTo, isLarge, timestamp, bytesMax, ...id } of positions) {
    const from = Math.max(offset, start);
    if (from >= end || (from >= expiredTo && !isLarge)) continue;
    const reason = (config: string) =>
      `has not read ${keyOf(id)} from offset ${from}, which ${config} could delete right after the ${kind}; let it catch up, raise ${config} in the source`;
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

async function findShareObstacles(
  { destination, kind }: Move,
  configs: readonly ConfigEntry[],
  positions: readonly Position[],
  promoted: ReadonlyMap<string, unknown>,
): Promise<string[]> {
  const reasons: string[] = [];
  // Kafka's leader keeps the start offset in memory until the first acknowledgment.
  const unknown = positions.find(({ offset, start, end }) => offset < 0 && start < end);
  if (unknown && valueOf(configs, "share.auto.offset.reset") !== "earliest")
    reasons.push(
      `has no stored start offset for ${keyOf(unknown)}, and could skip waiting jobs; set one in the ${sides[kind].from} with kafka-share-groups.sh --reset-offsets`,
    );
  const deadLetters = valueOf(configs, "errors.deadletterqueue.topic.name");
  if (deadLetters === "" || promoted.has(deadLetters)) return reasons;
  const selects = (name: string) => name === deadLetters;
  const { topics } = await destination.topics(selects);
  if (topics.size === 0 || (await destination.mirroredTopics(selects)).length > 0)
    reasons.push(
      `needs its dead-letter topic; ${kind === "promotion" ? `add ${deadLetters} to --topics` : `create ${deadLetters} in the source`}`,
    );
  return reasons;
}
