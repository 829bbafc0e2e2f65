// The ISR tells the truth: a replica that misses a committed batch leaves it promptly, and returns only
// once the batch is on its disk. Its verified offset never passes that batch. A replica that has
// restarted is in the ISR only with all its batches that were committed before that.

import { isOffline } from "../../../src/contracts/host/commands.ts";
import { copysetAt } from "../../../src/contracts/log/copyset.ts";
import { type RecordedGap, epochContaining } from "../../../src/contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../../src/base/ids.ts";
import { isCaughtUp } from "../../../src/core/metadata/metadata.ts";
import { placementsHash } from "../../../src/core/replication/verified_offsets.ts";
import { retryIntervalMs } from "../../../src/limits/limits.ts";
import { portionOf } from "../../../src/limits/portions.ts";
import type { Cluster } from "../cluster.ts";
import type { SimNode } from "../node/node.ts";
import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

const sampleMs = 200;
const catchUpMsMax = 30_000;
/** Well above the time that a leader with a controller needs to report a gap. */
const unreportedSamplesMax = 7;

interface MissingBatch {
  readonly node: NodeId;
  readonly epoch: number;
  readonly base: number;
  readonly description: string;
}

export function checkIsr(scenario: Scenario): Checker {
  const { cluster } = scenario;
  const { image, clock } = cluster;
  let gaps = new Map<Slot, readonly (RecordedGap & { knownTo: number })[]>();
  let unreported = new Map<string, number>();
  const checked = new WeakSet<object>();
  // A node that loses data enters limbo instead.
  const isLossless = (): boolean => scenario.lossyFaults === 0;
  const sample = (): void => {
    if (!isLossless()) return;
    checkVerified(cluster, checked);
    const before = unreported;
    unreported = new Map();
    for (const { description } of findUnreported(cluster)) {
      const samples = (before.get(description) ?? -backlogSamplesOf(cluster)) + 1;
      if (samples > unreportedSamplesMax) fail(`ISR: ${description}, but has no recorded gap`);
      unreported.set(description, samples);
    }
    clock.schedule(sampleMs, sample);
  };
  clock.schedule(sampleMs, sample);
  const checkProofs = watchProofs(scenario);
  const unfences = watchUnfences(scenario);
  return {
    onLog: (node, _level, event) => unfences.onLog(node, event),
    onCommitted() {
      checkProofs();
      unfences.onCommitted();
      for (const [slot, before] of gaps)
        for (const gap of before) {
          if (image.gaps.find(slot, gap.node) !== undefined || !isLossless()) continue;
          scenario.count("isrExpansions");
          for (const { node, epoch, base, description } of missingBatches(
            cluster,
            slot,
            gap.knownTo,
          ))
            if (node === gap.node && base >= gap.from && epoch <= gap.epoch)
              fail(`ISR: ${description}, but rejoined`);
        }
      const seen = gaps;
      gaps = new Map(
        image.gaps.slots().map((slot) => [
          slot,
          image.gaps.of(slot).map(
            (gap) =>
              seen
                .get(slot)
                ?.find(({ node, version }) => node === gap.node && version === gap.version) ?? {
                ...gap,
                knownTo: knownEndOf(cluster, slot, gap),
              },
          ),
        ]),
      );
    },
  };
}

/** The samples that the longest queue of reports needs, if a run allows only a few gaps in each report. */
function backlogSamplesOf({ nodes }: Cluster): number {
  const reportCounts = nodes.map(({ process }) => {
    if (process === null) return 0;
    const count = process.data.node.broker.partitions.isr.unreportedCount;
    return count / portionOf(process.data.settings, "gapsPerReport");
  });
  return Math.floor((Math.max(...reportCounts) * retryIntervalMs) / sampleMs);
}

/** Call after the faults and while the clients still write: each replica must get into the ISR once. */
export function awaitCatchUp(scenario: Scenario): void {
  const { image, nodes } = scenario.cluster;
  if (scenario.mayHaveLostData) return;
  let behind = [...image.topics()].flatMap((topic) =>
    [...topic.partitionSlots()].flatMap((slot) => nodes.map(({ id }) => ({ topic, slot, id }))),
  );
  scenario.runUntil(catchUpMsMax, () => {
    behind = behind.filter(
      ({ topic, slot, id }) => image.slotTopic(slot) === topic && !isCaughtUp(image, slot, id),
    );
    const [first] = behind;
    if (first === undefined) return null;
    return `node ${first.id} does not catch up on ${first.topic.name}/${image.slotPartition(first.slot)}`;
  });
}

/**
 * The offset up to which a gap that has just been recorded must be filled. In an open epoch, that is what
 * the leader no longer retains. A batch that it drops later makes a gap of its own.
 */
function knownEndOf(cluster: Cluster, slot: Slot, gap: RecordedGap): number {
  const { image } = cluster;
  if (gap.epoch < image.targetOf(slot)) return Infinity;
  const view = viewOf(cluster, image.leaderOf(slot), slot);
  const leader = view?.partitions.roles.leaderOf(view.slot);
  const droppedTo =
    leader?.currentEpoch === gap.epoch ? (leader["window"][0]?.base ?? leader.committedTo) : 0;
  return Math.max(image.targetStartOf(slot), droppedTo);
}

/** A running node's partitions, and its own slot for the partition. */
function viewOf(cluster: Cluster, node: NodeId, slot: Slot) {
  const { process } = cluster.node(node);
  const topic = cluster.image.slotTopic(slot);
  const local =
    topic && process?.data.image.topicById(topic.id)?.slotOf(cluster.image.slotPartition(slot));
  if (process === null || local === undefined || process.data.image.isLoadingSnapshot) return null;
  return { partitions: process.data.node.broker.partitions, slot: local };
}

/** Returns a check to run after each commit. It applies after lost and restored disks too. */
function watchProofs(scenario: Scenario): () => void {
  const { cluster } = scenario;
  const { image } = cluster;
  const incarnations = new Map<NodeId, number>();
  const owed = new Set<{ node: NodeId; bootId: number; slot: Slot; topic: object; to: number }>();
  const committedTo = (slot: Slot): number => {
    const key = `${image.slotTopic(slot)?.id}/${image.slotPartition(slot)}`;
    const known = cluster.nodes.flatMap(({ id, drive }) => {
      const view = viewOf(cluster, id, slot);
      const stored = drive.log.streams.get(key)?.batches.at(-1)?.highWatermark ?? 0;
      return [stored, view?.partitions.roles.leaderOf(view.slot)?.committedTo ?? 0];
    });
    return Math.max(image.targetStartOf(slot), ...known);
  };
  return () => {
    for (const { node, incarnation, bootId } of image.nodes()) {
      const before = incarnations.get(node) ?? incarnation;
      incarnations.set(node, incarnation);
      if (before === incarnation) continue;
      for (const topic of image.topics())
        for (const slot of topic.partitionSlots())
          owed.add({ node, bootId, slot, topic, to: committedTo(slot) });
    }
    for (const each of owed) {
      const { node, bootId, slot, topic, to } = each;
      const isRunning = cluster.node(node).process?.data.image.settings.bootId === bootId;
      if (!isRunning || image.slotTopic(slot) !== topic || scenario.mayHaveLostData)
        owed.delete(each);
      else if (image.nodeOf(node)?.isLimbo === false && isCaughtUp(image, slot, node)) {
        owed.delete(each);
        scenario.count("replicasProven");
        for (const batch of missingBatches(cluster, slot, to))
          if (batch.node === node)
            fail(`ISR: ${batch.description} from before its start, but is in sync`);
      }
    }
  };
}

/** Checks each verified offset on a disk once, if a restart would use it. */
function checkVerified(cluster: Cluster, checked: WeakSet<object>): void {
  const { image, nodes } = cluster;
  for (const topic of image.topics())
    for (const [index, each] of topic.slots.entries())
      for (const { id, drive } of nodes) {
        const slot = each as Slot;
        const verified = drive.log.streams.get(`${topic.id}/${index}`)?.verified;
        if (verified === undefined || checked.has(verified)) continue;
        if (verified.hash !== placementsHash(image.epochsOf(slot), verified.offset)) continue;
        checked.add(verified);
        for (const { node, description } of missingBatches(cluster, slot, verified.offset))
          if (node === id) fail(`repair: ${description}, below its verified offset`);
      }
}

/** Whether the node's threads run, have the latest metadata and have no proposal outstanding. */
function canReport({ image }: Cluster, { process }: SimNode): boolean {
  if (process?.data.image.index !== image.index || !process.control.core.isIdle) return false;
  return !process.control.loop.isPaused && !process.data.loop.isPaused;
}

/**
 * A leader reports the gaps in its own batches. For those of earlier leaders, a replica in the ISR
 * reports its own gap. A replica that is offline or has restarted is not in the ISR (ADR 150).
 */
function* findUnreported(cluster: Cluster): Iterable<MissingBatch> {
  const { image, nodes } = cluster;
  if (nodes.length === 1) return;
  for (const topic of image.topics())
    for (const slot of topic.partitionSlots()) {
      const leader = cluster.node(image.leaderOf(slot));
      const view = canReport(cluster, leader) ? viewOf(cluster, leader.id, slot) : null;
      const isOpen = view?.partitions.isOpen(view.slot) === true;
      const end = isOpen ? view.partitions.highWatermarkOf(view.slot) : image.targetStartOf(slot);
      for (const batch of missingBatches(cluster, slot, end)) {
        if (image.gaps.find(slot, batch.node) !== undefined) continue;
        const isOwn = batch.epoch >= image.leaderSinceOf(slot);
        const isDue = isOwn
          ? isOpen && !hasSlowCommit(cluster, slot, batch.base)
          : isInIsr(cluster, slot, cluster.node(batch.node));
        if (isDue) yield batch;
      }
    }
}

/** A follower gets twice as long as the quorum took, so that a slower disk stays in the ISR (`Leader.evict`). */
function hasSlowCommit(cluster: Cluster, slot: Slot, base: number): boolean {
  const node = cluster.node(cluster.image.leaderOf(slot));
  const view = viewOf(cluster, node.id, slot);
  const window = view?.partitions.roles.leaderOf(view.slot)?.["window"] ?? [];
  return window.some(
    (each) => each.base <= base && node.nowMs < each.firstSentAt + 2 * each.commitMs,
  );
}

function isInIsr(cluster: Cluster, slot: Slot, node: SimNode): boolean {
  const record = cluster.image.nodeOf(node.id);
  if (record === undefined || isOffline(record.state) || record.isLimbo) return false;
  if (record.bootId !== node.process?.data.settings.bootId) return false;
  return isCaughtUp(cluster.image, slot, node.id) && canReport(cluster, node);
}

/**
 * Returns the parts of a check that a node is unfenced only with a gap for each batch that it lacks of
 * the epochs that were sealed meanwhile. A controller does not know the seals of a snapshot (ADR 150).
 */
function watchUnfences(scenario: Scenario) {
  const { cluster } = scenario;
  const { image } = cluster;
  const offline = new Map<
    NodeId,
    { incarnation: number; targets: Map<Slot, number>; unaware: Set<SimNode> }
  >();
  return {
    onLog(node: SimNode, event: string): void {
      const isLoad = ["start", "metadata-restored", "metadata-rebuilt"].includes(event);
      if (!isLoad && event !== "raft-leader") return;
      const isController = !isLoad || node.process?.control.core.leader === node.id;
      for (const { targets, unaware } of offline.values()) {
        if (isLoad && node.drive.metadata.snapshot !== null) unaware.add(node);
        if (isController && unaware.has(node)) targets.clear();
      }
    },
    onCommitted(): void {
      for (const { node, state, incarnation } of image.nodes()) {
        const before = offline.get(node);
        if (isOffline(state)) {
          if (before?.incarnation === incarnation) continue;
          const slots = [...image.topics()].flatMap((topic) => [...topic.partitionSlots()]);
          const targets = new Map(slots.map((slot) => [slot, image.targetOf(slot)]));
          offline.set(node, { incarnation, targets, unaware: new Set() });
          continue;
        }
        offline.delete(node);
        if (before?.incarnation !== incarnation || scenario.lossyFaults > 0) continue;
        for (const [slot, first] of before.targets) {
          if (image.slotTopic(slot) === undefined || image.targetOf(slot) === first) continue;
          scenario.count("unfencedReplicas");
          if (image.gaps.find(slot, node) !== undefined) continue;
          // The leader reports the misses of its own epochs, also of those that it has ended itself.
          const since = image.leaderSinceOf(slot);
          for (const batch of missingBatches(cluster, slot, image.targetStartOf(slot)))
            if (batch.node === node && batch.epoch >= first && batch.epoch < since)
              fail(`ISR: ${batch.description}, but was unfenced without a gap`);
        }
      }
    },
  };
}

/** Batches below `limit` that are on some disk, but not on every disk of their copyset. */
function* missingBatches(
  { image, nodes }: Cluster,
  slot: Slot,
  limit: number,
): Iterable<MissingBatch> {
  const topic = image.slotTopic(slot);
  // After an unclean election, a replica in sync may lack what only abandoned nodes store.
  if (topic === undefined || image.uncleanElectionOf(slot) !== undefined) return;
  const index = image.slotPartition(slot);
  const epochs = image.epochsOf(slot);
  const holders = new Map<number, NodeId[]>();
  for (const { id, drive } of nodes)
    for (const { base, epoch } of drive.log.streams.get(`${topic.id}/${index}`)?.batches ?? [])
      if (base >= epochs.logStart && base < limit && epochContaining(epochs, base)?.epoch === epoch)
        holders.set(base, [...(holders.get(base) ?? []), id]);
  for (const [base, storedOn] of holders) {
    const owner = epochContaining(epochs, base);
    if (owner === undefined) continue;
    for (const node of copysetAt(owner.placement, base))
      if (!storedOn.includes(node))
        yield {
          node,
          epoch: owner.epoch,
          base,
          description: `node ${node} lacks ${topic.name}/${index}@${base}`,
        };
  }
}
