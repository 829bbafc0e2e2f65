// A compacted topic with updates and tombstones, and consumers that rebuild its table while they move
// between nodes. All producers are idempotent, so their acknowledgments give the full history.

import type { Slot } from "../../../src/base/ids.ts";
import { minCopysetOverlap, nodesetOf } from "../../../src/contracts/log/copyset.ts";
import type { Prefix } from "../../../src/contracts/log/prefix.ts";
import { type Scan, verifyPrefix, verifyScan } from "../checkers/compaction.ts";
import { awaitConvergence, duringOutage } from "../checkers/convergence.ts";
import { keyedRecordOf, type PartitionModel, TopicModel } from "../checkers/topic_model.ts";
import { Client } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import { slotsOf } from "../outage.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { consume, deleteRecords, fetch } from "./consumers.ts";
import { produce } from "./producers.ts";
import { createTopic } from "./topics.ts";

const deleteRetentionMs = 300;

interface Table {
  readonly partition: PartitionModel;
  readonly slot: Slot;
  /** The end of the last complete pass at each change of the prefix, in virtual time. */
  readonly prefixEnds: { readonly at: number; readonly end: number }[];
}

export function compaction(scenario: Scenario): void {
  scenario.spawn("compaction", run(scenario));
}

function* run(scenario: Scenario): Task {
  const { random, cluster } = scenario;
  const topic = new TopicModel(scenario, "table", 1, { isCompacted: true });
  const partition = random.pick(topic.partitions);
  const deletes = random.chance(300);
  yield* createTopic(scenario, topic, {
    "cleanup.policy": deletes ? "compact,delete" : "compact",
    "delete.retention.ms": `${deleteRetentionMs}`,
    "min.cleanable.dirty.ratio": "0",
    "segment.ms": random.pick(["1", "300"]),
  });
  const slot = cluster.image.topicByName(topic.name)?.slotOf(0) ?? fail("a topic disappeared");
  if (deletes) deleteRecords(scenario, topic);
  scenario.spawn("table consumer", consume(scenario, topic));
  let producerCount = 0;
  function* write(): Task {
    producerCount += 1;
    while (scenario.isActive) yield* produce(scenario, partition, true);
    producerCount -= 1;
  }
  for (let i = 0; i < 2; i += 1) scenario.spawn("table producer", write());

  const client = new Client(scenario);
  const leader = (): SimNode => client.guessLeader(topic.name, 0);
  const anyReplica = (): SimNode => (random.chance(700) ? client.anyNode() : leader());
  const scans: Scan[] = [];
  const table: Table = { partition, slot, prefixEnds: [] };
  watchOtherPasses(scenario, slot);
  let checked = cluster.image.prefixOf(slot);
  cluster.observers.push({
    onCommitted() {
      const prefix = cluster.image.prefixOf(slot);
      if (prefix === checked) return;
      if (prefix.end > checked.end) scenario.onProgress("compaction");
      checked = prefix;
      // A tombstone ages from the end of its pass.
      const end = prefix.dirtyStart < 0 ? prefix.end : prefix.dirtyStart;
      table.prefixEnds.push({ at: cluster.clock.now, end });
      if (prefix.dirtyStart >= 0) scenario.count("partialPasses");
      verifyPrefix(cluster, partition, slot);
    },
  });
  while (scenario.isActive) {
    scans.push(yield* scan(scenario, table, anyReplica));
    yield* scenario.think(2);
  }
  yield* scenario.waitFor(() => (producerCount === 0 ? null : "table producers"));
  for (const each of scans) verifyScan(partition, each);
  if (scenario.mayHaveLostData) return;

  yield* scenario.waitFor(() => {
    const { end, tombstones, dirtyStart } = cluster.image.prefixOf(slot);
    if (isPausedByOutage(scenario, slot)) return duringOutage;
    if (Math.max(end, cluster.image.logStartOf(slot)) < partition.highWatermark)
      return `the log is compacted only up to offset ${end}`;
    if (dirtyStart >= 0) return "a pass does not complete";
    // The last record of the log stays.
    return tombstones.every((age) => age.end >= partition.highWatermark)
      ? null
      : "tombstones do not expire";
  });
  yield* awaitConvergence(scenario);
  const last = yield* scan(scenario, table, leader);
  const keyCount = verifyScan(partition, { ...last, isTimely: true });
  const lastValue = partition.valueAt(last.end - 1);
  const endsInTombstone = lastValue !== undefined && keyedRecordOf(lastValue).isTombstone;
  if (last.start < last.end && !last.offsets.has(last.end - 1)) fail("the last record is missing");
  if (last.offsets.size > keyCount + Number(endsInTombstone))
    fail(`${last.offsets.size} records are left for ${keyCount} keys`);
  partition.verify(last.start, last.end);
}

/**
 * The table waits while its leader runs the pass of another large partition (ADR 34), so the steps of
 * that pass count as progress. Only a step that gets further counts, so repeated work cannot hide a hang.
 */
function watchOtherPasses(scenario: Scenario, table: Slot): void {
  const { cluster } = scenario;
  const reached = new Map<Slot, Prefix>();
  cluster.observers.push({
    onCommitted() {
      const { image, nodes } = cluster;
      const leader = nodes.find(({ id }) => id === image.leaderOf(table));
      const cleaner = leader?.process?.data.node.broker.partitions.cleaner;
      if (cleaner === undefined || cleaner.isCleaning(table)) return;
      for (const slot of slotsOf(scenario)) {
        if (!cleaner.isCleaning(slot) || image.slotTopic(slot)?.compacts !== true) continue;
        const prefix = image.prefixOf(slot);
        const { end = 0, cleanedTo = 0 } = reached.get(slot) ?? {};
        if (prefix.end < end || (prefix.end === end && prefix.cleanedTo <= cleanedTo)) continue;
        reached.set(slot, prefix);
        scenario.onProgress("compaction");
      }
    },
  });
}

/** A new chunk needs a write quorum of its epoch's copyset, and every target of a reassignment (ADR 34). */
function isPausedByOutage({ cluster, faultyNodes }: Scenario, slot: Slot): boolean {
  if (faultyNodes.size === 0) return false;
  const healthy = cluster.nodes.filter((node) => !faultyNodes.has(node)).map(({ id }) => id);
  const { reassignment, placement: target, ranges } = cluster.image.epochsOf(slot);
  return (
    (reassignment !== null && nodesetOf(target.table).some((id) => !healthy.includes(id))) ||
    ranges.some(
      ({ placement }) => minCopysetOverlap(placement.table, healthy) < placement.writeQuorum,
    )
  );
}

/** Reads up to the high watermark that clients have seen. Starts over if records are deleted. */
function* scan(scenario: Scenario, table: Table, pickNode: () => SimNode): Task<Scan> {
  const { partition, slot, prefixEnds } = table;
  const { clock, image } = scenario.cluster;
  const client = new Client(scenario);
  const start = image.logStartOf(slot);
  const target = partition.highWatermark;
  const startedAt = clock.now;
  const offsets = new Set<number>();
  let end: number = start;
  while (end < target && (scenario.isActive || !scenario.mayHaveLostData)) {
    if (image.logStartOf(slot) > end) return yield* scan(scenario, table, pickNode);
    const limits = { maxWaitMs: 20, minBytes: 1, maxBytes: scenario.random.pick([300, 1 << 20]) };
    const next = yield* fetch(client, pickNode(), partition, end, limits, offsets);
    if (next === null) yield* scenario.sleep(10);
    else end = next;
  }
  scenario.count("tableScans");
  // A monotonic clock that jumps shortens the retention and the read lease in progress.
  const hasJumped = clock.now - scenario.monotonicJumpAt < 3 * deleteRetentionMs;
  const horizon = hasJumped ? Infinity : clock.now - deleteRetentionMs;
  const unexpiredFrom = prefixEnds.findLast(({ at }) => at <= horizon)?.end ?? 0;
  const isTimely = startedAt >= horizon;
  const compactedTo = image.prefixOf(slot).end;
  // A pass may rely on the tail only if no power loss can take it.
  const isSynced = image.slotTopic(slot)?.durability !== "os";
  const replacingTo = isSynced ? Math.max(compactedTo, storedEnd(scenario, slot)) : compactedTo;
  return { start, end, offsets, compactedTo, replacingTo, unexpiredFrom, isTimely };
}

/** No pass has mapped beyond this offset. */
function storedEnd({ cluster: { nodes, image } }: Scenario, slot: Slot): number {
  const key = `${image.slotTopic(slot)?.id}/${image.slotPartition(slot)}`;
  return Math.max(
    ...nodes.map(({ drive }) => drive.log.streams.get(key)?.batches.at(-1)?.end ?? 0),
  );
}
