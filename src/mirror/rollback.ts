// `pyralog mirror rollback`: appends to the source what the destination has received since the
// promotion, and moves the groups to the same records there (ADR 119).

import { fetchCommits, keyOf } from "../admin/admin.ts";
import { elementAt } from "../base/arrays.ts";
import { stringBytesMax } from "../limits/limits.ts";
import { Time } from "../client/client.ts";
import { mirrorPromotionConfig, type Promotion } from "../contracts/operations/mirror.ts";
import { plural } from "../text/plural.ts";
import { type Clusters, forEachConcurrently, partitionsOf, type Selector } from "./cluster.ts";
import { isCompacted, valueOf } from "./configs.ts";
import {
  commitPositions,
  findHiddenGroups,
  type GroupPositions,
  hasMembers,
  noGroups,
  offsetsByKey,
  readGroups,
} from "./group_offsets.ts";
import {
  errorsOf,
  findLostConfigs,
  findMembers,
  findObstacles,
  findUnmatched,
  type Move,
} from "./obstacles.ts";
import { findUnerasable } from "./erasures.ts";
import { savePromotions } from "./ownership.ts";
import type { Log } from "./partition_copy.ts";
import { PartitionReturn, rollbackGroup } from "./partition_return.ts";
import { copyQueueConfigs } from "./queue_configs.ts";
import { copyQueueStates } from "./queue_states.ts";
import { jobsTopicOf, resultsTopicOf } from "../contracts/log/results.ts";
import { delayPausedConfig, targetOf } from "../contracts/log/delays.ts";
import { adoptCompanions, copyResultGroups, findUnpaused } from "./companions.ts";

export interface RollbackOptions {
  readonly topics: Selector;
  readonly groups: Selector;
  /** The compacted topics that go back although tombstones may have expired. */
  readonly allowsGaps: Selector;
  readonly ignoresMembers: boolean;
  /** Proceeds although other producers have written to the source since the promotion. */
  readonly ignoresStrays: boolean;
  /** Runs before the first record is copied, with the topics that go back. */
  readonly copySchemas: (topics: ReadonlySet<string>) => Promise<void>;
  readonly onProgress: Log;
  readonly log: Log;
}

/** Each partition holds a fetch response and a decompressed batch. */
const concurrency = 8;

/** Returns why the rollback is incomplete, or the partitions with their new ends in the source. */
export async function rollBack(clusters: Clusters, options: RollbackOptions) {
  const { source, destination } = clusters;
  const plan = await planRollback(clusters, options);
  if (typeof plan === "string") return plan;
  const { partitions, promotions, returning } = plan;
  const byKey = new Map(partitions.map((each) => [keyOf(each), each]));
  const names = [...promotions.keys()];
  const unpaused = await findUnpaused(destination, "destination", names);
  if (unpaused !== null) return unpaused;
  const move = { source: destination, destination: source, kind: "rollback" } as const;
  const unerasable = await findUnerasable(move, names, "source");
  if (unerasable !== null) return unerasable;
  const hidden = await findHiddenGroups(destination, options.groups, "destination");
  if (hidden?.level === "error") return hidden.message;
  const findings = await findMembers(move, options.groups, promotions, options.ignoresMembers);
  if (errorsOf(findings).length > 0) return errorsOf(findings).join("\n");
  // The source keeps its own retention, and the holds of the queues that have stayed there.
  const unprotected = await copyQueueConfigs(move, names, noGroups, options.log);
  if (unprotected !== null) return unprotected;
  const limits = await source.configs(names);
  const groups = await readGroups(destination, options.groups, byKey);
  findings.push(...(await findObstacles(move, returning, limits, groups)));
  const errors = [...errorsOf(findings), ...(await findStayed(clusters, groups, promotions))];
  if (errors.length > 0) return errors.sort().join("\n");
  for (const { message } of hidden ? [hidden, ...findings] : findings)
    options.log(`warning: ${message}`);
  for (const message of await findLostConfigs(move, names)) options.log(`warning: ${message}`);
  for (const { group, offsets } of groups)
    for (const { offset, ...id } of offsets)
      if (byKey.get(keyOf(id))?.addPosition(offset) === false)
        return `group ${group} has not read ${keyOf(id)} from offset ${offset}, which the source has deleted; let it catch up, or use --exclude-groups`;
  await forEachConcurrently(partitions, (each) => each.resume());
  // Nothing reads a results topic in order, so the results that were never copied are in no one's way.
  const stray = partitions.find(
    ({ topic, strayFrom }) => strayFrom !== null && jobsTopicOf(topic) === null,
  );
  if (stray !== undefined && !options.ignoresStrays)
    return `another producer has written to ${keyOf(stray)} in the source, from offset ${stray.strayFrom}, and groups could skip those records; stop it, save them with "pyralog --profile SOURCE export", and add --ignore-stray-records`;

  await options.copySchemas(new Set(names));
  await copyResultGroups(destination, source, names);
  let copied = 0;
  const onCopied = (count: number) =>
    options.onProgress(`copied ${plural((copied += count), "record")}`);
  await forEachConcurrently(partitions, (each) => each.copy(onCopied), concurrency);

  for (const group of groups) {
    const reason = await returnGroup(move, group, byKey, options.log);
    if (reason !== null) return `group ${group.group} ${reason}`;
  }
  const ends = await destination.offsets(partitions, Time.latest);
  const moved = partitions.find(({ end }, i) => end !== ends[i]);
  if (moved !== undefined)
    return `${keyOf(moved)} still gets records, or has an open transaction; stop its producers`;
  const latest = await readGroups(destination, options.groups, byKey);
  const advanced = latest.find(({ offsets }, i) => !Bun.deepEquals(offsets, groups[i]?.offsets));
  if (advanced !== undefined) return `group ${advanced.group} still commits offsets; stop it`;
  // From now on, a repeated command must not move the groups of the running applications.
  await forEachConcurrently(promotions, ([name, promotion]) => {
    const text = JSON.stringify(promotion);
    return destination.admin.configureTopic(name, {
      [mirrorPromotionConfig]:
        text.length <= stringBytesMax ? text : JSON.stringify({ ...promotion, rolledBackTo: [] }),
    });
  });
  await savePromotions(destination, options.log);
  options.log(
    `copied ${plural(copied, "record")} and the offsets of ${plural(groups.length, "group")}`,
  );
  for (const target of names.flatMap((name) => targetOf(name) ?? []))
    options.log(
      `to deliver the delayed records of ${target} again, run "pyralog topic config ${target} --set ${delayPausedConfig}=false" in the source`,
    );
  return partitions.map(({ topic, partition, sourceEnd: end }) => ({ topic, partition, end }));
}

/** Moves the group to the same records in `move.destination`. Returns why it cannot, or null. */
async function returnGroup(
  move: Move,
  positions: GroupPositions,
  byKey: ReadonlyMap<string, PartitionReturn>,
  log: Log,
): Promise<string | null> {
  const { group, type } = positions;
  const hasMembersReason = "has members in the source; stop them";
  const used = positions.offsets.flatMap((position) => {
    const copy = byKey.get(keyOf(position));
    return copy === undefined || position.offset < 0 ? [] : [{ position, copy }];
  });
  if (used.length === 0) return null;
  if (type === "share") {
    const partitions = [];
    for (const { position, copy } of used) {
      const results = byKey.get(keyOf({ topic: resultsTopicOf(position.topic), partition: 0 }));
      const mapping = await copy.mapFrom(position.offset);
      partitions.push({ ...position, ...mapping, resultsShift: results?.shift });
    }
    const outcome = await copyQueueStates(move, {
      group,
      partitions,
      requiresMirror: false,
      copied: new Map(),
    });
    if (outcome.kind === "has-members") return hasMembersReason;
    if (outcome.kind === "changed") return "is in use in the source; stop its workers";
    if (outcome.kind === "copied") {
      for (const id of outcome.truncated)
        log(
          `warning: group ${group} can run finished jobs of ${keyOf(id)} again, because the source has other records among them`,
        );
      return null;
    }
    const cause =
      outcome.kind === "denied"
        ? "the source's user lacks ClusterAction, or Read on its topics"
        : "the source cannot import more";
    log(
      `warning: group ${group} keeps only its start offsets, and can run finished jobs again, because ${cause}`,
    );
  }
  const offsets = [];
  for (const { position, copy } of used)
    offsets.push({ ...position, offset: await copy.translate(position.offset) });
  return (await commitPositions(move.destination, { ...positions, offsets }))
    ? null
    : hasMembersReason;
}

/**
 * Names the groups that run in the source, or have read further there. Only the operator knows whether
 * such a group never moved, or was rewound in the destination.
 */
async function findStayed(
  { source }: Clusters,
  groups: readonly GroupPositions[],
  promotions: ReadonlyMap<string, Promotion>,
): Promise<string[]> {
  const active = new Set(
    (await source.admin.groups.list()).filter(hasMembers).map(({ group }) => group),
  );
  const errors: string[] = [];
  await forEachConcurrently(groups, async (positions) => {
    const theirs = await offsetsByKey(source, positions);
    // Above the end at the promotion, the clusters' offsets are not comparable.
    const behind = positions.offsets.find(
      ({ offset, ...id }) =>
        offset >= 0 &&
        offset <= (promotions.get(id.topic)?.ends[id.partition] ?? 0) &&
        offset < (theirs.get(keyOf(id)) ?? -1),
    );
    const reason = active.has(positions.group)
      ? "has members in the source; stop them"
      : behind &&
        `is at offset ${theirs.get(keyOf(behind))} of ${keyOf(behind)} in the source, and would be rewound to ${behind.offset}; reset it there`;
    if (reason)
      errors.push(`group ${positions.group} ${reason}, or keep its offsets with --exclude-groups`);
  });
  return errors;
}

async function planRollback(
  clusters: Clusters,
  { topics: selects, allowsGaps, log }: RollbackOptions,
) {
  const { source, destination } = clusters;
  const { topics } = await destination.topics(selects);
  const unmatched = findUnmatched(selects, [...topics.keys()]);
  if (unmatched.length > 0) return unmatched.join("\n");
  // The source never stopped being the only place to write these.
  for (const { name } of await destination.mirroredTopics(selects)) topics.delete(name);
  const names = [...topics.keys()];
  const recorded = await destination.promotions(names);
  await adoptCompanions(source, names, recorded);
  const theirs = await source.topics(selects);
  const limits = await source.configs(names);
  const configs = await destination.configs(names);
  const commits = await destination.network.atCoordinator(rollbackGroup, (node) =>
    fetchCommits(node, rollbackGroup),
  );
  const checkpoints = new Map(commits.map((each) => [keyOf(each), each.metadata]));
  const promotions = new Map<string, Promotion>();
  const partitions: PartitionReturn[] = [];
  for (const [name, topic] of topics) {
    const promotion = recorded.get(name);
    const original = theirs.topics.get(name);
    if (promotion?.source !== `${theirs.id}/${original?.topicId}`)
      return `${name} was not promoted from a topic that the source has; use --exclude, and move it with "pyralog export" and "pyralog import"`;
    const ids = partitionsOf(topic);
    const copies = await destination.ranges(ids);
    const { rolledBackTo } = promotion;
    if (rolledBackTo !== undefined) {
      const from = ids.map((_, i) => `${i}:${rolledBackTo[i] ?? 0}`);
      if (rolledBackTo.length > 0 && copies.some(({ end }, i) => end > (rolledBackTo[i] ?? 0)))
        return `${name} has received records here since its rollback; stop their producer, save them with "pyralog export ${name} --from ${from.join()}", import them in the source, and add the topic to --exclude`;
      log(`skipping ${name}: it was rolled back already`);
      continue;
    }
    if (original?.partitions.length !== ids.length)
      return `${name} has ${original?.partitions.length} partitions in the source, but ${ids.length} here; add the missing ones`;
    const tombstoneMs = Number(valueOf(configs.get(name), "delete.retention.ms"));
    if (
      isCompacted(configs.get(name)) &&
      Date.now() - promotion.at > tombstoneMs &&
      !allowsGaps(name)
    )
      return `${name} was promoted more than delete.retention.ms ago, so keys that were deleted since can remain in the source; to accept that, add --allow-gaps ${name}`;
    const originals = await source.ranges(ids);
    promotions.set(name, { ...promotion, rolledBackTo: copies.map(({ end }) => end) });
    for (const [i, id] of ids.entries())
      partitions.push(
        new PartitionReturn(clusters, id, {
          promotedAt: promotion.ends[id.partition] ?? 0,
          sourceStart: elementAt(originals, i).start,
          range: elementAt(copies, i),
          batchBytesMax: Number(valueOf(limits.get(name), "max.message.bytes")),
          checkpoint: checkpoints.get(keyOf(id)),
        }),
      );
  }
  const returning = [...topics.values()].filter(({ name }) => promotions.has(name));
  return { partitions, promotions, returning };
}
