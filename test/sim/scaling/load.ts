// The load on one node: an idempotent producer per partition that it leads, and one consumer that
// reads all of them through a fetch session.

import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { Connection } from "../client.ts";
import type { DataThread } from "../node/data_thread.ts";
import { fail } from "../violation.ts";

export const topic = "events";
export const recordsPerBatch = 16;
export const batchIntervalMs = 40;
const value = new Uint8Array(100);

export class NodeLoad {
  /** Records acknowledged and consumed so far. */
  produced = 0;
  consumed = 0;
  readonly #server: DataThread;

  constructor(server: DataThread) {
    this.#server = server;
  }

  produce(index: number): void {
    const { machine, loop } = this.#server;
    const connection = new Connection(this.#server);
    let baseSequence = 0;
    const send = (): void => {
      const record = { key: null, value, headers: [], timestamp: machine.wallMs };
      const records = buildBatch(
        Array.from({ length: recordsPerBatch }, () => record),
        { producerId: index, producerEpoch: 0, baseSequence },
      );
      baseSequence += recordsPerBatch;
      const topics = [{ name: topic, partitions: [{ index, records }] }];
      connection.send("Produce", 9, { acks: -1, timeoutMs: 1000, topics }, (response) => {
        const code = (response as ProduceResponse).topics[0]?.partitions[0]?.errorCode;
        if (code !== 0) fail(`Produce failed with error ${code}`);
        this.produced += recordsPerBatch;
      });
    };
    // A node's partitions take turns, so that each batch needs its own sync and its own fetch.
    const turn = Math.floor(index / machine.cluster.nodes.length);
    loop.schedule(10 * turn + ((machine.id * 0.618) % 10), () =>
      loop.repeat(batchIntervalMs, send),
    );
  }

  consume(indexes: readonly number[]): void {
    const connection = new Connection(this.#server);
    const offsets = new Map<number, number>();
    const fetch = (sessionId: number, sessionEpoch: number, changed: readonly number[]): void => {
      const partitions = changed.map((partition) => ({
        partition,
        fetchOffset: offsets.get(partition) ?? 0,
        partitionMaxBytes: 1 << 20,
      }));
      const request = { sessionId, sessionEpoch, maxWaitMs: 500, minBytes: 1, maxBytes: 1 << 20 };
      connection.send("Fetch", 12, { ...request, topics: [{ topic, partitions }] }, (body) => {
        const response = body as FetchResponse;
        const results = response.responses.flatMap((each) => each.partitions);
        for (const { partitionIndex, errorCode, records } of results) {
          if (errorCode !== 0) fail(`Fetch failed with error ${errorCode}`);
          const count = records === null ? 0 : [...batchesOf(records)].length * recordsPerBatch;
          offsets.set(partitionIndex, (offsets.get(partitionIndex) ?? 0) + count);
          this.consumed += count;
        }
        fetch(
          response.sessionId,
          sessionEpoch + 1,
          results.map((each) => each.partitionIndex),
        );
      });
    };
    fetch(0, 0, indexes);
  }
}
