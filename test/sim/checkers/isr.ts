// The ISR tells the truth: a replica that misses a committed batch leaves it promptly, and returns only
// once the batch is on its disk. Its verified offset never passes that batch.

import { copysetAt } from "../../../src/contracts/log/copyset.ts";
import { type Gap, epochContaining } from "../../../src/contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../../src/base/ids.ts";
import { placementsHash } from "../../../src/core/replication/verified_offsets.ts";
import type { Cluster } from "../cluster.ts";
import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

const sampleMs = 200;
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
  let gaps = new Map<Slot, readonly Gap[]>();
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
      const samples = (before.get(description) ?? 0) + 1;
      if (samples > unreportedSamplesMax) fail(`ISR: ${description}, but has no recorded gap`);
      unreported.set(description, samples);
    }
    clock.schedule(sampleMs, sample);
  };
  clock.schedule(sampleMs, sample);
  return {
    onCommitted() {
      for (const [slot, before] of gaps)
        for (const gap of before) {
          if (image.gaps.find(slot, gap.node) !== undefined || !isLossless()) continue;
          scenario.count("isrExpansions");
          for (const { node, epoch, base, description } of missingBatches(cluster, slot, Infinity))
            if (node === gap.node && base >= gap.from && epoch <= gap.epoch)
              fail(`ISR: ${description}, but rejoined`);
        }
      gaps = new Map(image.gaps.slots().map((slot) => [slot, image.gaps.of(slot)]));
    },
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

/** Covers the batches of current leaders that are running and have no proposal outstanding. */
function* findUnreported(cluster: Cluster): Iterable<MissingBatch> {
  const { image, nodes } = cluster;
  if (nodes.length === 1) return;
  for (const topic of image.topics())
    for (const [index, each] of topic.slots.entries()) {
      const slot = each as Slot;
      const { process } = cluster.node(image.leaderOf(slot));
      if (process?.data.image.index !== image.index || !process.control.core.isIdle) continue;
      if (process.control.loop.isPaused || process.data.loop.isPaused) continue;
      const local = process.data.image.topicById(topic.id)?.slotOf(index);
      const { partitions } = process.data.node.broker;
      if (local === undefined || !partitions.isOpen(local)) continue;
      for (const batch of missingBatches(cluster, slot, partitions.highWatermarkOf(local)))
        if (
          batch.epoch >= image.leaderSinceOf(slot) &&
          image.gaps.find(slot, batch.node) === undefined
        )
          yield batch;
    }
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
