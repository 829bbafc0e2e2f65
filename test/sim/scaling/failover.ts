// Counts the work from a crash until every partition has taken an idempotent write, beyond the work of
// such a write without a crash.

import { producerSnapshotDelayMs } from "../../../src/limits/limits.ts";
import { fail } from "../violation.ts";
import { CountingCluster, name } from "./counting_cluster.ts";

const partitionCount = 300;

/** Each is per partition whose leader has crashed. */
export type FailoverWork = Record<"statements" | "frames" | "reads", number>;

export function measureFailover(): FailoverWork {
  const cluster = new CountingCluster(3).start();
  cluster.createTopic(name, partitionCount);
  cluster.runFor(500);
  const { image, slots } = cluster;
  cluster.write(1);
  cluster.runFor(producerSnapshotDelayMs + 2000);
  const write = cluster.count("nothing", () => true, 2);
  cluster.runFor(1000);

  const node = cluster.nodes.find((each) => each !== cluster.controller) ?? fail("no follower");
  const movedCount = slots.filter((slot) => image.leaderOf(slot) === node.id).length;
  const hasFailedOver = (): boolean =>
    slots.every((slot) => image.leaderOf(slot) !== node.id && image.epochStateOf(slot) === "open");
  node.crash();
  const countReads = (): number =>
    cluster.nodes.reduce((sum, { process }) => sum + (process?.data.readCount ?? 0), 0);
  const readsBefore = countReads();
  const failover = cluster.count("the failover", hasFailedOver, 3);
  return {
    statements: (failover.statements - write.statements) / movedCount,
    frames: (failover.messages - write.messages) / movedCount,
    reads: (countReads() - readsBefore) / movedCount,
  };
}
