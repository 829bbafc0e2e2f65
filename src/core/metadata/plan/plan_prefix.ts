// Plans the commit of a compaction pass or an offload. The leader sees the result only in the metadata.

import type { Command } from "../../../contracts/host/commands.ts";
import { chunksOnly } from "../../../contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { compareIds, isReplicated, localEndOf, replicasOf } from "../../../contracts/log/prefix.ts";
import { chunksBelow } from "../../../contracts/log/remote_log.ts";
import { keepsMore } from "../configs/deleting_defaults.ts";
import type { ClusterImage } from "../image/image.ts";
import { recordGaps } from "./plan_isr.ts";
import type { Plan } from "./plan_result.ts";

type CommitPrefix = Extract<Command, { kind: "commit-prefix" }>;

export function planPrefix(image: ClusterImage, command: CommitPrefix): Plan {
  const { kind, topic: topicId, partition, prefix } = command;
  const slot = image.topicById(topicId)?.slotOf(partition);
  if (slot === undefined || !canCommit(image, slot, command) || hasStaleConfigs(image, command))
    return { records: [], outcome: { kind } };
  const gaps = nodesLackingChunks(image, slot, command).map((node) => ({
    topic: topicId,
    partition,
    node,
    from: chunksOnly,
    epoch: 0,
  }));
  return {
    records: [{ kind: "prefix", topicId, partition, prefix }, ...recordGaps(image, gaps)],
    outcome: { kind },
  };
}

/** Whether a pass may have removed records or tombstones that the topic's configs now keep. */
function hasStaleConfigs(image: ClusterImage, pass: CommitPrefix): boolean {
  const configs = image.topicById(pass.topic)?.configs;
  if (configs === undefined || pass.deleteRetentionMs < 0) return false;
  // A pass that began while the topic was compacted has removed more than markers erase.
  const hasRule = pass.prefix.erasure === null ? configs.compacts : configs.isErasable;
  return (
    !hasRule ||
    keepsMore(configs.deleteRetentionMs, pass.deleteRetentionMs) ||
    keepsMore(configs.minCompactionLagMs, pass.minCompactionLagMs)
  );
}

function nodesLackingChunks(
  image: ClusterImage,
  slot: Slot,
  { parent, prefix, acks }: CommitPrefix,
): readonly NodeId[] {
  const epochs = image.epochsOf(slot);
  const nodes = new Set<NodeId>();
  for (const chunk of prefix.chunks) {
    if (compareIds(chunk, parent) <= 0 || chunk.end <= image.logStartOf(slot)) continue;
    const storedOn = acks.filter(({ sequences }) => sequences.includes(chunk.sequence));
    for (const node of replicasOf(epochs, chunk))
      if (!storedOn.some((ack) => ack.node === node)) nodes.add(node);
  }
  return [...nodes];
}

function canCommit(
  image: ClusterImage,
  slot: Slot,
  { parent, prefix, acks }: CommitPrefix,
): boolean {
  // In both cases the replicas may already have deleted the chunks as garbage.
  if (prefix.version.epoch < image.leaderSinceOf(slot)) return false;
  if (compareIds(parent, image.prefixOf(slot).version) !== 0) return false;

  const added = prefix.chunks.filter((chunk) => compareIds(chunk, parent) > 0);
  const isOffload = prefix.isRemote && localEndOf(prefix) === 0;
  if (added.length > 0 && image.slotTopic(slot)?.isCleaned === isOffload) return false;
  const uploaded = chunksBelow(image.remoteLogOf(slot).chunks, prefix.end);
  if (added.length > 0 && isOffload && uploaded.at(-1)?.end !== prefix.end) return false;
  // A node that has registered again may have a new disk.
  const valid = acks.filter((ack) => image.nodeOf(ack.node)?.incarnation === ack.incarnation);
  const epochs = image.epochsOf(slot);
  return added.every(
    (chunk) =>
      chunk.end <= image.logStartOf(slot) ||
      isReplicated(epochs, chunk, (node) =>
        valid.some((ack) => ack.node === node && ack.sequences.includes(chunk.sequence)),
      ),
  );
}
