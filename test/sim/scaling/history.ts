// Counts the work of a failover, a start and a rebuild in a cluster whose partitions have a given number
// of epochs. The batches are the same for every number.

import { producerSnapshotDelayMs } from "../../../src/limits/limits.ts";
import { controlLimits } from "../../../src/core/controller/control_contract.ts";
import { SealedEpochs } from "../../../src/core/metadata/image/sealed_epochs.ts";
import { fail } from "../violation.ts";
import { CountingCluster, name, uncounted } from "./counting_cluster.ts";

const partitionCount = 6;
const batchCount = 500;

export type HistoryWork = Record<
  "failover" | "start" | "rebuild",
  Record<"messages" | "statements", number>
>;

// A snapshot has every epoch.
SealedEpochs.of = uncounted(SealedEpochs.of.bind(SealedEpochs));

export function measureHistory(epochCount: number): HistoryWork {
  const limits = { ...controlLimits, raft: { ...controlLimits.raft, retainedBytes: 0 } };
  const cluster = new CountingCluster(3, {}, () => null, limits).start();
  cluster.createTopic(name, partitionCount);
  cluster.runFor(100);
  const { image, slots } = cluster;
  for (let end = 1; end <= batchCount; end += 1) {
    cluster.write();
    if (end % (batchCount / epochCount) === 0) cluster.bump(end);
  }
  if (slots.some((slot) => image.epochsOf(slot).sealed.count !== epochCount)) fail("a bump failed");
  cluster.write(1);
  // Nodes then start from snapshots of the metadata and the producers, as they do after months.
  limits.snapshotAfterEntries = 1;
  cluster.createTopic("other", 1);
  cluster.runFor(producerSnapshotDelayMs + 2000);
  limits.snapshotAfterEntries = Infinity;

  const node = cluster.nodes.find((each) => each !== cluster.controller) ?? fail("no follower");
  const hasFailedOver = (): boolean =>
    slots.every((slot) => image.leaderOf(slot) !== node.id && image.epochStateOf(slot) === "open");
  const isInSync = (): boolean => {
    const record = image.nodeOf(node.id);
    if (!node.isReady || record?.isLimbo !== false || record.isUnproven) return false;
    return slots.every((slot) => image.gaps.of(slot).length === 0);
  };
  node.crash();
  const failover = cluster.count("the failover", hasFailedOver, 2);
  cluster.runFor(1000);
  node.start();
  const start = cluster.count("the start", isInSync, 3);
  node.crash();
  cluster.runFor(1000);
  node.replaceDrive();
  node.start();
  return { failover, start, rebuild: cluster.count("the rebuild", isInSync, 4) };
}
