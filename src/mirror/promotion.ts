// Makes mirrored topics writable: `promote` once the source has stopped and is fully copied, and
// `failOver` without the source. Both can be repeated after an interruption.

import { describeMirrorSources, keyOf, type PartitionId } from "../admin/admin.ts";
import { elementAt } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { stringBytesMax } from "../limits/limits.ts";
import { KafkaError, Time, type TopicMetadata } from "../client/client.ts";
import {
  mirrorPromotionConfig,
  mirrorSourceConfig,
  type Promotion,
} from "../contracts/operations/mirror.ts";
import { plural } from "../text/plural.ts";
import {
  type Cluster,
  type Clusters,
  forEachConcurrently,
  messageOf,
  partitionsOf,
  type Selector,
} from "./cluster.ts";
import { erasesKeys, isCompacted } from "./configs.ts";
import { findUnerasable } from "./erasures.ts";
import { compareTails } from "./compare.ts";
import { type Ends, findHiddenGroups, GroupOffsets, readGroups } from "./group_offsets.ts";
import {
  errorsOf,
  findLeftBehind,
  findLostConfigs,
  findMembers,
  findObstacles,
  findUnmatched,
} from "./obstacles.ts";
import { savePromotions } from "./ownership.ts";
import { comparedOffsets, type Log } from "./partition_copy.ts";
import { copyQueueConfigs } from "./queue_configs.ts";
import { findUnpaused } from "./companions.ts";
import { findGaps, leaveGaps } from "./failover_gaps.ts";
import { offsetGapsConfig } from "../contracts/operations/offset_gaps.ts";
import { mainTopicOf } from "../contracts/log/internal_topics.ts";

export interface PromotedPartition extends PartitionId {
  /** The offset of the first record that the destination accepts. */
  readonly end: number;
}

export interface PromoteOptions {
  /** The source's topics that must be mirrored, unless they have been promoted. */
  readonly topics: Selector;
  readonly groups: Selector;
  /** How long the source must have had no writes. */
  readonly quietMs: number;
  readonly timeoutMs: number;
  /** Proceeds although a group still has members in the source. */
  readonly ignoresMembers: boolean;
  /** Runs once the source has stopped, and throws if a schema cannot be copied. */
  readonly copySchemas: () => Promise<void>;
  /** Receives what the promotion is waiting for. */
  readonly onWait: (reason: string) => void;
  readonly log: Log;
}

type Mirrored = TopicMetadata & { readonly source: string };

const pollMs = 250;
/** What a config can hold, with room for the mark of a rollback. */
const promotionCharsMax = stringBytesMax - 32;

/** Returns why nothing was promoted, or the partitions and those that the source has written since. */
export async function promote(
  clusters: Clusters,
  topics: readonly Mirrored[],
  options: PromoteOptions,
): Promise<string | { partitions: PromotedPartition[]; overtaken: PartitionId[] }> {
  const { source, destination } = clusters;
  const ids = topics.flatMap(partitionsOf);
  const mismatch = await findMismatch(clusters, topics, options);
  if (mismatch !== null) return mismatch;
  const hidden = await findHiddenGroups(source, options.groups);
  if (hidden?.level === "error") return hidden.message;
  if (hidden !== null) options.log(`warning: ${hidden.message}`);
  const names = topics.map(({ name }) => name);
  const unpaused = await findUnpaused(source, "source", names);
  if (unpaused !== null) return unpaused;
  const unerasable = await findUnerasable(clusters, names, "destination");
  if (unerasable !== null) return unerasable;
  for (const message of await findLostConfigs({ ...clusters, kind: "promotion" }, names))
    options.log(`warning: ${message}`);
  const configs = await source.configs(names);
  const cleaned = new Set(
    names.filter((name) => isCompacted(configs.get(name)) || erasesKeys(configs.get(name))),
  );
  const deadline = performance.now() + options.timeoutMs;
  let quiet = { ends: new Array<number>(), since: 0, reason: "", isCompared: false };
  // The loop ends only if the source has not moved while the final offsets were copied.
  for (let isReady = false; ; await Bun.sleep(isReady ? 0 : pollMs)) {
    const ends = await source.offsets(ids, Time.latest);
    const moved = ids.find((_, i) => ends[i] !== quiet.ends[i]);
    if (moved !== undefined) {
      const reason =
        quiet.ends.length > 0
          ? `${keyOf(moved)} still gets records in the source; stop its producers`
          : "";
      quiet = { ends, since: performance.now(), reason, isCompared: false };
    } else if (isReady) break;
    const isQuiet = performance.now() - quiet.since >= options.quietMs;
    let reason = isQuiet ? await findUncopied(clusters, ids, ends) : quiet.reason;
    if (reason === null && !quiet.isCompared) {
      const difference = await compareEnds(clusters, ids, cleaned);
      // A record that arrives meanwhile is not a divergence.
      if (difference !== null && Bun.deepEquals(await source.offsets(ids, Time.latest), ends))
        return difference;
      await options.copySchemas();
      quiet.isCompared = true;
    }
    const byKey = new Map(ids.map((id, i) => [keyOf(id), elementAt(ends, i)]));
    reason ??= await copyGroups(clusters, topics, byKey, options);
    isReady = reason === null;
    if (reason === null || reason === "") continue;
    if (performance.now() >= deadline) return reason;
    options.onWait(reason);
  }
  // A topic or partition may have been added during the wait.
  const added = await findMismatch(clusters, topics, { ...options, log: () => {} });
  if (added !== null) return added;
  const partitions = await makeWritable(destination, topics, quiet.ends, options.log);
  const ends = await source.offsets(ids, Time.latest);
  return { partitions, overtaken: ids.filter((_, i) => ends[i] !== quiet.ends[i]) };
}

async function findMismatch(
  clusters: Clusters,
  topics: readonly Mirrored[],
  { topics: selects, log }: PromoteOptions,
): Promise<string | null> {
  const theirs = await clusters.source.topics(selects);
  const errors = findUnmatched(selects, [...theirs.topics.keys()]);
  for (const { name, partitions, source: id } of topics) {
    const original = theirs.topics.get(name);
    if (original === undefined || id !== `${theirs.id}/${original.topicId}`)
      return `${name} is a mirror of another cluster, or of a topic that was deleted`;
    if (original.partitions.length !== partitions.length)
      return `${name} has ${original.partitions.length} partitions in the source, but ${partitions.length} here`;
  }
  const names = new Set(topics.map(({ name }) => name));
  const others = [...theirs.topics.values()].filter(({ name }) => !names.has(name));
  for (const { level, message } of await findLeftBehind(clusters, theirs.id, others))
    if (level === "error") errors.push(message);
    else log(`warning: ${message}`);
  return errors.join("\n") || null;
}

async function findUncopied(
  { source, destination }: Clusters,
  ids: readonly PartitionId[],
  ends: readonly number[],
): Promise<string | null> {
  const [originals, copies] = await Promise.all([source.ranges(ids), destination.ranges(ids)]);
  for (const [i, id] of ids.entries()) {
    const original = elementAt(originals, i);
    const copy = elementAt(copies, i);
    const end = elementAt(ends, i);
    if (original.end < end)
      return `${keyOf(id)} has an open transaction in the source, from offset ${original.end}`;
    if (copy.end !== end || copy.start < original.start)
      return `${keyOf(id)} has offsets ${original.start} to ${end} in the source, but ${copy.start} to ${copy.end} here; check "pyralog mirror status"`;
  }
  return null;
}

/** Copies the final offsets, unless a group may still commit later ones or could not continue. */
async function copyGroups(
  clusters: Clusters,
  topics: readonly Mirrored[],
  ends: Ends,
  { groups: selects, ignoresMembers, log }: PromoteOptions,
): Promise<string | null> {
  const move = { ...clusters, kind: "promotion" } as const;
  const names = topics.map(({ name }) => name);
  const unprotected = await copyQueueConfigs(move, names, selects, log);
  if (unprotected !== null) return unprotected;
  const configs = await clusters.destination.configs(names);
  // The members come first, because they commit as they leave.
  const findings = await findMembers(move, selects, configs, ignoresMembers);
  if (errorsOf(findings).length > 0) return errorsOf(findings).join("\n");
  const groups = await readGroups(clusters.source, selects, ends);
  findings.push(...(await findObstacles(move, topics, configs, groups)));
  const errors = errorsOf(findings);
  const copier = new GroupOffsets(clusters, log);
  await forEachConcurrently(errors.length > 0 ? [] : groups, async (group) => {
    const reason = await copier.copy(group, ends, !ignoresMembers);
    if (reason !== null) errors.push(reason);
  });
  if (errors.length > 0) return errors.sort().join("\n");
  await copier.copyMissingConfigs(selects);
  for (const { message } of findings) log(`warning: ${message}`);
  log(`copied the offsets of ${plural(groups.length, "group")}`);
  return null;
}

/** Returns the first difference in the last records. */
async function compareEnds(
  clusters: Clusters,
  ids: readonly PartitionId[],
  cleaned: ReadonlySet<string>,
): Promise<string | null> {
  const tails = (await clusters.destination.ranges(ids)).map(({ start, end }, i) => {
    const id = elementAt(ids, i);
    return {
      ...id,
      start: Math.max(start, end - comparedOffsets),
      isCleaned: cleaned.has(id.topic),
    };
  });
  return compareTails(clusters, tails);
}

/**
 * `skippedOffsets` are left unused first, so that no offset of a lost record gets another one. A topic in
 * which that fails, or that is in `schemaConflicts`, stays a mirror and has its error in `failures`.
 */
export async function failOver(
  destination: Cluster,
  all: readonly Mirrored[],
  skippedOffsets: number,
  log: Log,
  schemaConflicts: ReadonlyMap<string, string> = new Map(),
): Promise<{ partitions: PromotedPartition[]; failures: ReadonlyMap<string, string> }> {
  // Without a gap, an unavailable partition must not keep its topic read-only.
  const queries = all.flatMap(partitionsOf).map((id) => ({ ...id, timestamp: Time.latest }));
  const found = await destination.admin.availableOffsets(queries);
  const ends = new Map(queries.map((id, i) => [keyOf(id), found[i]?.offset ?? -1]));
  const endsOf = (topic: Mirrored) => partitionsOf(topic).map((id) => ends.get(keyOf(id)) ?? -1);
  const gaps = new Map<string, string>();
  const failures = new Map<string, string>();
  for (const [name, message] of schemaConflicts) failures.set(mainTopicOf(name) ?? name, message);
  const leaveGapsOf = async (topic: Mirrored): Promise<void> => {
    if (skippedOffsets === 0) {
      const config = await findGaps(destination, topic, endsOf(topic));
      if (config !== "" || topic.offsetHistory?.gaps) gaps.set(topic.name, config);
      return;
    }
    const unavailable = endsOf(topic).indexOf(-1);
    if (unavailable >= 0) throw new Error(`partition ${unavailable} is unavailable`);
    gaps.set(topic.name, await leaveGaps(destination, topic, skippedOffsets));
  };
  // No client stores offsets of a delay topic or a results topic.
  const read = all.filter(({ name }) => mainTopicOf(name) === null && !failures.has(name));
  await forEachConcurrently(read, (topic) =>
    leaveGapsOf(topic).catch((error: unknown) =>
      failures.set(
        topic.name,
        `cannot leave a gap in the offsets: ${messageOf(error)}; repeat the command, or add --skip-offsets 0 if no reader stores offsets outside of its group`,
      ),
    ),
  );
  const topics = all.filter(({ name }) => !failures.has(mainTopicOf(name) ?? name));
  return {
    partitions: await makeWritable(destination, topics, topics.flatMap(endsOf), log, gaps),
    failures,
  };
}

/**
 * Returns once no reachable node rejects producers or accepts the mirror. `copied` has the end of each
 * partition's copy, or -1 if it is unavailable, which leaves it out of the result. `gaps` has the topics whose
 * `offsetGapsConfig` changes.
 */
async function makeWritable(
  destination: Cluster,
  topics: readonly Mirrored[],
  copied: readonly number[],
  log: Log,
  gaps: ReadonlyMap<string, string> = new Map(),
): Promise<PromotedPartition[]> {
  const names = topics.map(({ name }) => name);
  const remaining = [...copied];
  const promotions = topics.map(({ name, source, partitions }): [string, Promotion] => [
    name,
    { source, at: Date.now(), ends: remaining.splice(0, partitions.length) },
  ]);
  await forEachConcurrently(promotions, async ([name, promotion]) => {
    const text = JSON.stringify(promotion);
    const isRecorded = !promotion.ends.includes(-1) && text.length <= promotionCharsMax;
    if (!isRecorded)
      log(`warning: the promotion of ${name} cannot be recorded, so it cannot be rolled back`);
    const changes = {
      [mirrorSourceConfig]: null,
      ...(isRecorded && { [mirrorPromotionConfig]: text }),
    };
    const config = gaps.get(name);
    try {
      if (config !== undefined)
        return await destination.admin.configureTopic(name, {
          ...changes,
          [offsetGapsConfig]: config,
        });
    } catch (error) {
      log(
        `warning: the lags and counts of ${name} will include its unused offsets: ${messageOf(error)}`,
      );
    }
    return destination.admin.configureTopic(name, changes);
  });
  await destination.network.eachNode(async (node, id) => {
    if ((await describeMirrorSources(node, names)).size > 0)
      throw new KafkaError(ErrorCode.REQUEST_TIMED_OUT, `node ${id}`, "its metadata is stale");
  });
  const ids = topics.flatMap(partitionsOf).filter((_, i) => copied[i] !== -1);
  const ends = await destination.offsets(ids, Time.latest);
  await savePromotions(destination, log);
  return ids.map((id, i) => ({ ...id, end: elementAt(ends, i) }));
}
