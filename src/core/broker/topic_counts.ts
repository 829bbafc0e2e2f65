// What is written to each topic and read from it at this node, and what it takes of the disk: for the
// metrics. Internal topics count as any other, as in Kafka.

import type { Slot } from "../../base/ids.ts";
import { partitionsMeasuredMax, topicsMeasuredMax } from "../../base/limits.ts";
import type { ClusterImage, Topic } from "../metadata/metadata.ts";
import type { Partitions } from "../partition/partition.ts";

interface Counts {
  producedRecords: number;
  producedBytes: number;
  fetchedBytes: number;
}

export class TopicCounts {
  readonly #image: ClusterImage;
  readonly #partitions: Pick<Partitions, "isStored">;
  /** In the order in which they were first used: what is busy is among the first. */
  readonly #counts = new Map<Topic, Counts>();

  constructor(image: ClusterImage, partitions: Pick<Partitions, "isStored">) {
    this.#image = image;
    this.#partitions = partitions;
  }

  produced(slot: Slot, records: number, bytes: number): void {
    const counts = this.#of(slot);
    if (counts === null) return;
    counts.producedRecords += records;
    counts.producedBytes += bytes;
  }

  fetched(slot: Slot, bytes: number): void {
    const counts = this.#of(slot);
    if (counts !== null) counts.fetchedBytes += bytes;
  }

  deleted(topic: Topic): void {
    this.#counts.delete(topic);
  }

  /** Names of topics that were used since the start. */
  *used(): Generator<readonly [topic: string, counts: Readonly<Counts>]> {
    let left = topicsMeasuredMax;
    for (const [{ name }, counts] of this.#counts) {
      if (left === 0) return;
      left -= 1;
      yield [name, counts];
    }
  }

  /** Of topics with partitions on this node, the oldest first. */
  *diskBytes(bytesOf: (slot: Slot) => number): Generator<readonly [topic: string, bytes: number]> {
    let [topicsLeft, partitionsLeft] = [topicsMeasuredMax, partitionsMeasuredMax];
    for (const { name, slots } of this.#image.topics()) {
      // A part of a topic would look like all of it.
      if (slots.length > partitionsLeft) continue;
      partitionsLeft -= slots.length;
      let bytes = -1;
      for (const each of slots) {
        const slot = each as Slot; // proof: slots of the image
        if (this.#partitions.isStored(slot)) bytes = Math.max(bytes, 0) + bytesOf(slot);
      }
      if (bytes < 0) continue;
      yield [name, bytes];
      topicsLeft -= 1;
      if (topicsLeft === 0) return;
    }
  }

  /** Null: the topic was deleted. */
  #of(slot: Slot): Counts | null {
    const topic = this.#image.slotTopic(slot);
    if (topic === undefined) return null;
    let counts = this.#counts.get(topic);
    if (counts === undefined) {
      counts = { producedRecords: 0, producedBytes: 0, fetchedBytes: 0 };
      this.#counts.set(topic, counts);
    }
    return counts;
  }
}
