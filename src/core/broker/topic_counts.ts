// Per-topic traffic and disk usage on this node, for metrics. Internal topics are included, as in
// Kafka.

import type { Slot } from "../../base/ids.ts";
import { partitionMetricsMax, topicMetricsMax } from "../../limits/limits.ts";
import type { ClusterImage, Topic } from "../metadata/metadata.ts";
import type { Partitions } from "../partition/partition.ts";

interface Counts {
  producedRecords: number;
  producedBytes: number;
  fetchedBytes: number;
}

const noCounts: Counts = { producedRecords: 0, producedBytes: 0, fetchedBytes: 0 };

export class TopicCounts {
  /** All topics, including deleted ones. */
  readonly total: Counts = { producedRecords: 0, producedBytes: 0, fetchedBytes: 0 };
  readonly #image: ClusterImage;
  readonly #partitions: Pick<Partitions, "isStored">;
  /** In order of first use, so busy topics tend to be within the reporting limit. */
  readonly #counts = new Map<Topic, Counts & { taken: Counts }>();

  constructor(image: ClusterImage, partitions: Pick<Partitions, "isStored">) {
    this.#image = image;
    this.#partitions = partitions;
  }

  addProduced(slot: Slot, records: number, bytes: number): void {
    this.total.producedRecords += records;
    this.total.producedBytes += bytes;
    const counts = this.#of(slot);
    if (counts === null) return;
    counts.producedRecords += records;
    counts.producedBytes += bytes;
  }

  addFetched(slot: Slot, bytes: number): void {
    this.total.fetchedBytes += bytes;
    const counts = this.#of(slot);
    if (counts !== null) counts.fetchedBytes += bytes;
  }

  remove(topic: Topic): void {
    this.#counts.delete(topic);
  }

  /** What the topic's counters have gained since the last call of `takeIncreases`. */
  increaseOf(topic: Topic): Counts {
    const counts = this.#counts.get(topic);
    if (counts === undefined) return noCounts;
    return {
      producedRecords: counts.producedRecords - counts.taken.producedRecords,
      producedBytes: counts.producedBytes - counts.taken.producedBytes,
      fetchedBytes: counts.fetchedBytes - counts.taken.fetchedBytes,
    };
  }

  /** Returns what the counters have gained since the last call, for the topics that had traffic. */
  takeIncreases(): (readonly [Topic, Counts])[] {
    const increases: (readonly [Topic, Counts])[] = [];
    for (const [topic, counts] of this.#counts) {
      const { producedRecords, producedBytes, fetchedBytes, taken } = counts;
      if (producedBytes === taken.producedBytes && fetchedBytes === taken.fetchedBytes) continue;
      increases.push([topic, this.increaseOf(topic)]);
      counts.taken = { producedRecords, producedBytes, fetchedBytes };
    }
    return increases;
  }

  /** Counters of all topics used since startup. */
  all(): ReadonlyMap<Topic, Readonly<Counts>> {
    return this.#counts;
  }

  /** Counters of the topics used since startup, up to `topicMetricsMax`. */
  *entries(): Generator<readonly [topic: string, counts: Readonly<Counts>]> {
    let left = topicMetricsMax;
    for (const [{ name }, counts] of this.#counts) {
      if (left === 0) return;
      left -= 1;
      yield [name, counts];
    }
  }

  /** Disk usage of the topics stored on this node, oldest topic first. */
  *diskBytes(bytesOf: (slot: Slot) => number): Generator<readonly [topic: string, bytes: number]> {
    let topicsLeft = topicMetricsMax;
    let partitionsLeft = partitionMetricsMax;
    for (const { name, slots } of this.#image.topics()) {
      // Skip the topic rather than report a partial sum.
      if (slots.length > partitionsLeft) continue;
      partitionsLeft -= slots.length;
      let bytes = -1;
      for (const each of slots) {
        const slot = each as Slot; // proof: the image stores only valid slots
        if (this.#partitions.isStored(slot)) bytes = Math.max(bytes, 0) + bytesOf(slot);
      }
      if (bytes < 0) continue;
      yield [name, bytes];
      topicsLeft -= 1;
      if (topicsLeft === 0) return;
    }
  }

  /** Returns null if the topic was deleted. */
  #of(slot: Slot): Counts | null {
    const topic = this.#image.slotTopic(slot);
    if (topic === undefined) return null;
    let counts = this.#counts.get(topic);
    if (counts === undefined) {
      counts = { producedRecords: 0, producedBytes: 0, fetchedBytes: 0, taken: noCounts };
      this.#counts.set(topic, counts);
    }
    return counts;
  }
}
