// Counts the work of a failover, a start and a rebuild in a cluster whose partitions have a given number
// of epochs. The batches are the same for every number.

import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { producerSnapshotDelayMs } from "../../../src/limits/limits.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { offset } from "../../../src/base/ids.ts";
import { controlLimits } from "../../../src/core/controller/control_contract.ts";
import { SealedEpochs } from "../../../src/core/metadata/image/sealed_epochs.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { Connection } from "../client.ts";
import { fail } from "../violation.ts";
import { statements } from "./statements.ts";
import { SteadyCluster } from "./steady_cluster.ts";

const name = "events";
const partitionCount = 6;
const batchCount = 500;

export type HistoryWork = Record<
  "failover" | "start" | "rebuild",
  Record<"messages" | "statements", number>
>;

class AgedCluster extends SteadyCluster {
  get topic() {
    return this.image.topicByName(name) ?? fail("the topic is missing");
  }

  get slots() {
    return [...this.topic.partitionSlots()];
  }

  /** Writes a batch to each partition. A producer id makes a new leader load the producer state. */
  write(producerId = -1): void {
    const producer = producerId < 0 ? {} : { producerId, producerEpoch: 0, baseSequence: 0 };
    let count = 0;
    this.slots.forEach((slot, index) => {
      const { process, wallMs } = this.node(this.image.leaderOf(slot));
      const records = buildBatch([{ key: null, value: null, timestamp: wallMs }], producer);
      const request = {
        acks: -1,
        timeoutMs: 5000,
        topics: [{ name, partitions: [{ index, records }] }],
      };
      new Connection(process?.data ?? fail("no leader")).send("Produce", 9, request, (response) => {
        const code = (response as ProduceResponse).topics[0]?.partitions[0]?.errorCode;
        count += code === 0 ? 1 : fail(`Produce failed with error ${code}`);
      });
    });
    this.runUntil("a write", () => count === partitionCount);
  }

  bump(end: number): void {
    const { image } = this;
    const bumps = this.slots.map((slot) => {
      const { epoch, leaderIncarnation: incarnation } = elementAt(image.epochsOf(slot).unsealed, 0);
      const partition = { topic: this.topic.id, partition: image.slotPartition(slot) };
      return { ...partition, epoch, incarnation, end: offset(end), isTransactional: false };
    });
    this.commit({ kind: "soft-bumps", bumps });
    this.runFor(10);
  }

  count(event: string, isDone: () => boolean, producerId: number) {
    const sent = (): number =>
      this.nodes.reduce(
        (sum, { traffic }) => sum + traffic.data.messagesOut + traffic.control.messagesOut,
        0,
      );
    const before = sent();
    statements.count = 0;
    this.runUntil(event, uncounted(isDone));
    this.runFor(20);
    this.write(producerId);
    return { messages: sent() - before, statements: statements.count };
  }
}

function uncounted<T, A extends unknown[], R>(run: (this: T, ...args: A) => R) {
  return function (this: T, ...args: A): R {
    const { count } = statements;
    const result = run.apply(this, args);
    statements.count = count;
    return result;
  };
}

// A snapshot has every epoch.
SealedEpochs.of = uncounted(SealedEpochs.of.bind(SealedEpochs));

export function measureHistory(epochCount: number): HistoryWork {
  const limits = { ...controlLimits, raft: { ...controlLimits.raft, retainedBytes: 0 } };
  const cluster = new AgedCluster(3, {}, () => null, limits).start();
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
