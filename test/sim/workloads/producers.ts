// Producers that pipeline batches and retry them in order until each is acknowledged. They skip no
// sequence, and react to OUT_OF_ORDER_SEQUENCE_NUMBER as real clients do:
//
//                 the oldest unacknowledged batch    a later batch
//   librdkafka    fatal error                        new epoch
//   Java          new epoch                          retry
//
// A new epoch renumbers the unacknowledged batches, so the leader stores some of them again.

import { ErrorCode } from "../../../src/base/error_code.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { PartitionModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import { type SimNode, wallClockStartMs } from "../node/node.ts";
import { fullStateErrorsOf } from "../pools.ts";
import type { Scenario, Task } from "../scenario.ts";

/** Kafka's max.in.flight.requests.per.connection. */
const inFlightMax = 5;

interface Batch {
  readonly values: readonly string[];
  readonly timestamp: number;
  sequence: number;
  isAcknowledged: boolean;
  /** The batch cannot have been stored below this offset. */
  readonly offsetMin: number;
}

export function producers(scenario: Scenario): void {
  function* run(isIdempotent: boolean, isSlow = false): Task {
    while (scenario.isActive)
      yield* produce(
        scenario,
        scenario.random.pick(scenario.topic.partitions),
        isIdempotent,
        isSlow,
      );
  }
  for (const isIdempotent of [true, true, true, false])
    scenario.spawn("producer", run(isIdempotent));
  for (let i = 0; i < 2; i += 1) scenario.spawn("producer", run(true, true));
}

/** Runs one producer, with a new producer id, until at least one batch is acknowledged. */
export function* produce(
  scenario: Scenario,
  partition: PartitionModel,
  isIdempotent: boolean,
  isSlow = false,
): Task {
  const client = new Client(scenario);
  let producerId = -1;
  while (isIdempotent && producerId < 0) {
    const response = yield* client.request(client.anyNode(), "InitProducerId", 1, {});
    if (response && isOk(response)) producerId = response.producerId;
    else yield* scenario.think();
  }
  yield* new Producer(scenario, client, partition, producerId, isSlow).run();
}

class Producer {
  readonly #scenario: Scenario;
  readonly #client: Client;
  readonly #partition: PartitionModel;
  readonly #producerId: number;
  readonly #kind: "librdkafka" | "Java";
  /** A slow producer still has new batches late in an outage, and a trim can delete all of its old ones. */
  readonly #isSlow: boolean;
  /** In sequence order. */
  #unacknowledged: Batch[] = [];
  readonly #inFlight = new Set<Batch>();
  /** After an error, in-flight requests drain before retries start from the oldest batch. */
  #isDraining = false;
  /** A response was lost. The retry waits until the batch may be deleted, compacted or offloaded. */
  #hasTimedOut = false;
  #needsEpoch = false;
  #epoch = 0;
  #nextSequence = 0;
  #batchesLeft: number;

  constructor(
    scenario: Scenario,
    client: Client,
    partition: PartitionModel,
    producerId: number,
    isSlow: boolean,
  ) {
    this.#isSlow = isSlow;
    this.#scenario = scenario;
    this.#client = client;
    this.#partition = partition;
    this.#producerId = producerId;
    this.#kind = scenario.random.pick(["librdkafka", "Java"] as const);
    this.#batchesLeft = isSlow ? 40 : scenario.random.pick([2, 6, 40]);
  }

  *run(): Task {
    const scenario = this.#scenario;
    const { topic, index } = this.#partition;
    let leader = this.#client.anyNode();
    let process = leader.process;
    while (!topic.isDeleted && this.#batchesLeft + this.#unacknowledged.length > 0) {
      if (this.#batchesLeft > 0 && this.#unacknowledged.length < inFlightMax) this.#addBatch();
      if (!scenario.isActive) this.#batchesLeft = 0;
      if (this.#hasTimedOut) yield* scenario.sleep(500);
      this.#hasTimedOut = false;
      if (this.#inFlight.size === 0) {
        leader = this.#client.guessLeader(topic.name, index);
        process = leader.process;
        this.#isDraining = false;
        if (this.#needsEpoch) this.#bumpEpoch();
      }
      // A pipeline never spans two connections.
      if (!this.#isDraining && leader.process === process)
        for (const batch of this.#unacknowledged)
          if (!this.#inFlight.has(batch)) this.#send(leader, batch);
      if (this.#isSlow && scenario.isActive)
        yield* scenario.sleep(scenario.random.pick([1, 300, 900]));
      else yield* scenario.think(scenario.random.pick([0.05, 3]));
    }
    yield* scenario.waitFor(() => (this.#inFlight.size === 0 ? null : "Produce response"));
  }

  #addBatch(): void {
    const { random, cluster } = this.#scenario;
    // An error in another partition also starts a new epoch.
    if (this.#unacknowledged.length === 0 && random.chance(30)) this.#bumpEpoch();
    // Sizes vary so that a batch can fit where its predecessor did not.
    const values = Array.from({ length: 1 + random.below(4) }, () =>
      `${this.#scenario.count("recordsSent")}`.padEnd(random.chance(250) ? 100 : 0, "."),
    );
    const timestamp = wallClockStartMs + Math.floor(cluster.clock.now);
    const sequence = this.#nextSequence;
    const offsetMin = this.#partition.highWatermark;
    this.#partition.onSend(values, this.#producerId, timestamp);
    this.#unacknowledged.push({ values, timestamp, sequence, offsetMin, isAcknowledged: false });
    this.#nextSequence += values.length;
    this.#batchesLeft -= 1;
  }

  #bumpEpoch(): void {
    this.#needsEpoch = false;
    this.#epoch += 1;
    this.#nextSequence = 0;
    this.#unacknowledged = this.#unacknowledged.filter((batch) => !batch.isAcknowledged);
    for (const batch of this.#unacknowledged) {
      batch.sequence = this.#nextSequence;
      this.#nextSequence += batch.values.length;
    }
  }

  #send(leader: SimNode, batch: Batch): void {
    const scenario = this.#scenario;
    const partition = this.#partition;
    const producerId = this.#producerId;
    const { topic, index } = partition;
    const records = buildBatch(
      batch.values.map((value) => partition.recordOf(value, batch.timestamp)),
      producerId < 0
        ? {}
        : { producerId, producerEpoch: this.#epoch, baseSequence: batch.sequence },
    );
    const topics = [{ name: topic.name, partitions: [{ index, records }] }];
    this.#inFlight.add(batch);
    scenario.trace?.(
      `producer ${producerId} sends record ${Number.parseInt(batch.values.join(), 10)} as ${this.#epoch}/${batch.sequence}`,
    );
    this.#client.send(leader, "Produce", 9, { acks: -1, timeoutMs: 300, topics }, (response) => {
      this.#inFlight.delete(batch);
      const result = response?.topics[0]?.partitions[0];
      const outOfOrder = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER;
      if (result && isOk(result, outOfOrder, ...fullStateErrorsOf(scenario))) {
        partition.onAcknowledge(batch.values, result.baseOffset);
        const isTrimmed = topic.isCompacted || topic.isTiered || partition.requestedLogStart > 0;
        const isLost =
          isTrimmed && scenario.random.chance(this.#isSlow && scenario.isActive ? 300 : 30);
        if (!isLost) return this.#onAcknowledged(batch);
        this.#hasTimedOut = true;
      }
      this.#isDraining = true;
      scenario.count("produceRetries");
      if (result?.errorCode === outOfOrder) this.#onOutOfOrder(leader, batch);
    });
  }

  #onAcknowledged(batch: Batch): void {
    batch.isAcknowledged = true;
    // The window does not slide past an unacknowledged batch, which the leader would forget.
    if (!this.#isDraining) this.#unacknowledged.shift();
  }

  #onOutOfOrder(leader: SimNode, batch: Batch): void {
    const partition = this.#partition;
    const [oldest] = this.#unacknowledged;
    if (oldest === undefined || (this.#kind === "Java" && batch !== oldest)) return;
    const isFatal = this.#kind === "librdkafka" && batch === oldest;
    partition.check(
      partition.mayHaveForgotten(oldest.values, oldest.offsetMin),
      () =>
        `node ${leader.id} rejected a batch of producer ${this.#producerId} as out of order, so ${this.#kind} ${isFatal ? "fails" : "renumbers its batches"}`,
    );
    this.#scenario.count("forgottenProducers");
    for (const { values, timestamp } of this.#unacknowledged)
      partition.onSend(values, -1, timestamp);
    this.#needsEpoch = true;
    if (!isFatal) return;
    this.#unacknowledged = [];
    this.#batchesLeft = 0;
  }
}
