// Two mirrors copy a model source with transactions and gaps at the same time, while a producer tries
// to write to the topic and a consumer reads it.
//
//   M1  The topic has exactly the source's committed records, each at its offset.
//   M2  It rejects every other producer.
//   M3  A fetch returns a batch with records, unless none is left below the high watermark.
//   M4  Each marker of the source is a marker, until it is compacted.

import { viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import {
  batchEndOffset,
  batchesOf,
  batchRecordsCount,
  stampBatch,
} from "../../../src/wire/batch.ts";
import { buildMarker, readMarker } from "../../../src/wire/markers.ts";
import { convertBatches } from "../../../src/wire/mirrored_batches.ts";
import { buildBatch, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { awaitConvergence } from "../checkers/convergence.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import type { SimRandom } from "../random.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { createTopic } from "./topics.ts";

const name = "mirrored";
const keyCount = 40;
const endOf = (batch: Uint8Array): number => batchEndOffset(viewOf(batch), 0);

/** A log that grows on demand. A record's value is its offset. */
class Source {
  readonly markers = new Set<number>();
  readonly committed = new Set<number>();
  readonly #batches: Uint8Array[] = [];
  readonly #aborted: { producerId: number; firstOffset: number }[] = [];
  readonly #random: SimRandom;
  #end = 0;

  constructor(random: SimRandom) {
    this.#random = random;
  }

  fetch(position: number) {
    while (this.#end <= position) this.#grow();
    const first = this.#batches.findIndex((batch) => endOf(batch) > position);
    const batches = this.#batches.slice(first, first + 1 + this.#random.below(4));
    return { records: new Uint8Array(Buffer.concat(batches)), abortedTransactions: this.#aborted };
  }

  #grow(): void {
    const random = this.#random;
    this.#end += random.pick([0, 0, 0, 0, 0, 3, 40, 100_000]);
    const outcome = random.pick(["plain", "commit", "abort"]);
    const baseOffset = this.#end;
    const producerId = this.#end;
    const offsets = Array.from({ length: 1 + random.below(4) }, (_, i) => baseOffset + i);
    const records = offsets.map((offset) => ({
      key: Buffer.from(`${offset % keyCount}`),
      value: Buffer.from(`${offset}`),
      timestamp: 1,
    }));
    const producer = { producerId, producerEpoch: 0, baseSequence: 0 };
    const attributes = outcome === "plain" ? 0 : Attribute.transactional;
    this.#add(buildBatch(records, { ...producer, attributes }));
    if (outcome === "abort") this.#aborted.push({ producerId, firstOffset: baseOffset });
    else for (const offset of offsets) this.committed.add(offset);
    if (outcome !== "plain")
      this.#add(
        buildMarker({ ...producer, coordinatorEpoch: 0, isCommit: outcome === "commit" }, 1),
      );
  }

  #add(batch: Uint8Array): void {
    if (readMarker(batch, 0) !== null) this.markers.add(this.#end);
    stampBatch(viewOf(batch), 0, this.#end, 0);
    this.#end = endOf(batch);
    this.#batches.push(batch);
  }
}

export function mirror(scenario: Scenario): void {
  scenario.spawn("mirrored topic", run(scenario));
}

function* run(scenario: Scenario): Task {
  const { random, cluster } = scenario;
  const isCompacted = random.chance(300);
  const model = new TopicModel(scenario, name, 1);
  yield* createTopic(scenario, model, {
    [mirrorSourceConfig]: "cluster/topic",
    // The records are decades old, so this deletes them unless it is suspended.
    "retention.ms": "1000",
    ...(isCompacted && { "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0" }),
  });
  // The model of the other workloads knows no gaps.
  for (const [id, each] of scenario.createdTopics)
    if (each === model) scenario.createdTopics.delete(id);
  const source = new Source(random);
  const client = new Client(scenario);
  /** The highest offset that any append was acknowledged up to. */
  let end = 0;

  function* produce(from: Client, batches: readonly Uint8Array[]) {
    const topics = [{ name, partitions: batches.map((records) => ({ index: 0, records })) }];
    const request = { acks: -1, timeoutMs: 300, topics };
    const response = yield* from.request(from.guessLeader(name, 0), "Produce", 9, request);
    return response?.topics[0]?.partitions ?? [];
  }

  function* copy(): Task {
    const own = new Client(scenario);
    for (let position = -1; scenario.isActive; yield* scenario.think()) {
      if (position < 0) {
        const topics = [{ name, partitions: [{ partitionIndex: 0, timestamp: -1 }] }];
        const found = yield* own.request(own.guessLeader(name, 0), "ListOffsets", 7, {
          replicaId: -1,
          topics,
        });
        const result = found?.topics[0]?.partitions[0];
        if (result === undefined || !isOk(result)) continue;
        position = result.offset;
      }
      const converted = convertBatches(source.fetch(position), position);
      if (converted.error !== null) fail(`M1: ${converted.error}`);
      const results = yield* produce(own, converted.batches);
      const isCopied =
        results.length > 0 && results.every((each) => isOk(each, ErrorCode.OFFSET_OUT_OF_RANGE));
      position = isCopied ? converted.end : -1;
      end = Math.max(end, position);
      if (isCopied) scenario.count("mirroredBatches", results.length);
    }
  }

  /** Returns the offset after the response, or `from` after an error. */
  function* read(from: number, maxBytes: number): Task<number> {
    const topics = [
      {
        topic: name,
        partitions: [{ partition: 0, fetchOffset: from, partitionMaxBytes: maxBytes }],
      },
    ];
    const request = { maxWaitMs: 50, minBytes: 1, maxBytes, topics };
    const response = yield* client.request(client.guessLeader(name, 0), "Fetch", 12, request);
    const result = response?.responses[0]?.partitions[0];
    if (!result?.records?.length || !isOk(result, ErrorCode.OFFSET_OUT_OF_RANGE)) return from;
    const batches = [...batchesOf(result.records)];
    const next = Math.max(...batches.map(endOf));
    const found = new Set<number>();
    for (const batch of batches) {
      const marker = readMarker(batch, 0);
      if (marker === null && source.markers.has(endOf(batch) - 1) && !isCompacted)
        fail(`M4: offset ${endOf(batch) - 1} has lost its marker`);
      if (marker !== null) continue;
      const records = readBatch(batch);
      for (const { offset, value } of isRejected(records)
        ? fail("M1: a batch is malformed")
        : records) {
        if (!source.committed.has(offset) || Buffer.from(value ?? []).toString() !== `${offset}`)
          fail(`M1: offset ${offset} has a record that the source does not have there`);
        found.add(offset);
      }
    }
    const slot = cluster.image.topicByName(name)?.slotOf(0) ?? fail("a topic disappeared");
    const compactedTo = isCompacted ? cluster.image.prefixOf(slot).end : 0;
    // A pass commits in steps, so the record that supersedes another can still be in the tail.
    const storedTo = Math.max(compactedTo, end, result.highWatermark);
    const all = [...source.committed];
    for (const offset of all.filter((each) => each >= from && each < next && !found.has(each)))
      scenario.checkDurable(
        offset < compactedTo &&
          all.some(
            (later) => later > offset && later < storedTo && (later - offset) % keyCount === 0,
          ),
        () => `M1: offset ${offset} is missing`,
      );
    if (
      next < result.highWatermark &&
      batches.every((each) => batchRecordsCount(viewOf(each), 0) === 0)
    )
      fail(`M3: a fetch at offset ${from} returned only empty batches`);
    return next;
  }

  for (let i = 0; i < 2; i += 1) scenario.spawn("mirror", copy());
  while (scenario.isActive) {
    const record = { key: new Uint8Array(1), value: null, timestamp: 1 };
    const [result] = random.chance(200) ? yield* produce(client, [buildBatch([record])]) : [];
    if (isOk(result, ErrorCode.POLICY_VIOLATION)) fail("M2: a mirrored topic accepted a producer");
    yield* read(
      random.pick([0, ...source.committed].filter((each) => each <= end)) + random.below(5),
      random.pick([1, 500]),
    );
    yield* scenario.think();
  }
  yield* awaitConvergence(scenario);
  for (let next = 0; next < end && !scenario.mayHaveLostData; yield* scenario.sleep(1))
    next = yield* read(next, 1 << 20);
}
