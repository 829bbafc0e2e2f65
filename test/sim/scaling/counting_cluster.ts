// A steady cluster with one topic, which counts the messages and statements that an event takes.

import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { offset } from "../../../src/base/ids.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { Connection } from "../client.ts";
import { fail } from "../violation.ts";
import { statements } from "./statements.ts";
import { SteadyCluster } from "./steady_cluster.ts";

export const name = "events";

export class CountingCluster extends SteadyCluster {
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
    this.runUntil("a write", () => count === this.topic.slots.length);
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

export function uncounted<T, A extends unknown[], R>(run: (this: T, ...args: A) => R) {
  return function (this: T, ...args: A): R {
    const { count } = statements;
    const result = run.apply(this, args);
    statements.count = count;
    return result;
  };
}
