// Producers that pipeline batches and retry them in order until each is acknowledged.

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
  readonly records: Uint8Array;
  /** The batch cannot have been stored below this offset. */
  readonly offsetMin: number;
}

export function producers(scenario: Scenario): void {
  function* run(isIdempotent: boolean): Task {
    while (scenario.isActive)
      yield* produce(scenario, scenario.random.pick(scenario.topic.partitions), isIdempotent);
  }
  for (const isIdempotent of [true, true, true, false])
    scenario.spawn("producer", run(isIdempotent));
}

/** Runs one producer, with a new producer id, until at least one batch is acknowledged. */
export function* produce(
  scenario: Scenario,
  partition: PartitionModel,
  isIdempotent: boolean,
): Task {
  const client = new Client(scenario);
  let producerId = -1;
  while (isIdempotent && producerId < 0) {
    const response = yield* client.request(client.anyNode(), "InitProducerId", 1, {});
    if (response && isOk(response)) producerId = response.producerId;
    else yield* scenario.think();
  }
  yield* new Producer(scenario, client, partition, producerId).run();
}

class Producer {
  readonly #scenario: Scenario;
  readonly #client: Client;
  readonly #partition: PartitionModel;
  readonly #producerId: number;
  /** In sequence order. */
  #unacknowledged: Batch[] = [];
  readonly #inFlight = new Set<Batch>();
  /** After an error, in-flight requests drain before retries start from the oldest batch. */
  #isDraining = false;
  /** A response was lost. The retry waits until the batch may have been compacted or offloaded. */
  #hasTimedOut = false;
  #nextSequence = 0;
  #batchesLeft: number;

  constructor(scenario: Scenario, client: Client, partition: PartitionModel, producerId: number) {
    this.#scenario = scenario;
    this.#client = client;
    this.#partition = partition;
    this.#producerId = producerId;
    this.#batchesLeft = scenario.random.pick([2, 6, 40]);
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
      }
      // A pipeline never spans two connections.
      if (!this.#isDraining && leader.process === process)
        for (const batch of this.#unacknowledged)
          if (!this.#inFlight.has(batch)) this.#send(leader, batch);
      yield* scenario.think(scenario.random.pick([0.05, 3]));
    }
    yield* scenario.waitFor(() => (this.#inFlight.size === 0 ? null : "Produce response"));
  }

  #addBatch(): void {
    const { random, cluster } = this.#scenario;
    // Sizes vary so that a batch can fit where its predecessor did not.
    const values = Array.from({ length: 1 + random.below(4) }, () =>
      `${this.#scenario.count("recordsSent")}`.padEnd(random.chance(250) ? 100 : 0, "."),
    );
    const timestamp = wallClockStartMs + Math.floor(cluster.clock.now);
    const [producerId, baseSequence] = [this.#producerId, this.#nextSequence];
    const records = buildBatch(
      values.map((value) => this.#partition.recordOf(value, timestamp)),
      producerId < 0 ? {} : { producerId, producerEpoch: 0, baseSequence },
    );
    this.#partition.onSend(values, producerId, baseSequence);
    this.#unacknowledged.push({ values, records, offsetMin: this.#partition.highWatermark });
    this.#nextSequence += values.length;
    this.#batchesLeft -= 1;
  }

  #send(leader: SimNode, batch: Batch): void {
    const partition = this.#partition;
    const isOldest = this.#unacknowledged[0] === batch;
    const topics = [
      {
        name: partition.topic.name,
        partitions: [{ index: partition.index, records: batch.records }],
      },
    ];
    this.#inFlight.add(batch);
    this.#scenario.trace?.(
      `producer ${this.#producerId} sends record ${Number.parseInt(batch.values.join(), 10)}`,
    );
    this.#client.send(leader, "Produce", 9, { acks: -1, timeoutMs: 300, topics }, (response) => {
      this.#inFlight.delete(batch);
      const isLost =
        (partition.topic.isCompacted || partition.topic.isTiered) &&
        this.#scenario.random.chance(30);
      this.#hasTimedOut ||= isLost;
      const result = isLost ? undefined : response?.topics[0]?.partitions[0];
      const expected = [
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ...fullStateErrorsOf(this.#scenario),
      ];
      if (result && isOk(result, ...expected)) {
        partition.onAcknowledge(batch.values, result.baseOffset);
        // The window does not slide past an unacknowledged batch, which the leader would forget.
        if (!this.#isDraining) this.#unacknowledged.shift();
        return;
      }
      this.#isDraining = true;
      this.#scenario.count("produceRetries");
      if (result?.errorCode !== ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER || !isOldest) return;
      // This error is fatal. It is legitimate only if DeleteRecords removed the batch (KIP-360).
      partition.check(
        partition.mayHaveDeleted(batch.values, batch.offsetMin),
        () =>
          `node ${leader.id} rejected the next batch of producer ${this.#producerId} as out of order`,
      );
      this.#unacknowledged = [];
      this.#batchesLeft = 0;
    });
  }
}
