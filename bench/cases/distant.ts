// Measures a consumer that reads recent records over a link with a long round trip and no bandwidth
// limit. Like the Java client, it has one Fetch in flight, asks for 1 MiB per partition and 50 MiB in
// all, and moves the partitions that returned records to the end of its next request.

import * as api from "../../test/harness/kafka/apis.ts";
import { Connection, parseAddress } from "../../test/harness/kafka/connection.ts";
import { DelayProxy, proxyHost } from "../harness/delay_proxy.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { deleteAllRecords, type Server, withServers, withTopic } from "../harness/servers.ts";
import { batchOf, connectProducers } from "../load/saturate.ts";

const topic = "distant";
const [partitions, roundTripMs] = [50, 50];
const [recordsPerBatch, recordBytes] = [16, 1000];
const fetchOptions = { maxWaitMs: 500, minBytes: 1, partitionMaxBytes: 1 << 20 };

/** Reads from `offsets` to the high watermarks, and returns the number of requests. */
async function readAll(connection: Connection, offsets: Map<number, number>, batchBytes: number) {
  let fetches = 0;
  for (; offsets.size > 0; fetches += 1) {
    for (const [index, result] of await api.fetchPartitions(
      connection,
      topic,
      offsets,
      fetchOptions,
    )) {
      if (result.error !== 0) throw new Error(`Fetch ${topic} returned error ${result.error}`);
      const records = Math.floor(result.bytes.length / batchBytes) * recordsPerBatch;
      if (records === 0) continue;
      const next = api.resultFor(offsets, index) + records;
      offsets.delete(index);
      if (next < result.highWatermark) offsets.set(index, next);
    }
  }
  return fetches;
}

export async function benchDistant(options: Options): Promise<void> {
  const wanted = options.count ?? (options.quick ? 10_000 : 200_000);
  const batchesEach = Math.ceil(wanted / recordsPerBatch / partitions);
  const bytes = batchesEach * partitions * recordsPerBatch * recordBytes;
  const batch = batchOf(recordsPerBatch, recordBytes);
  using proxy = new DelayProxy();
  const sideOf = ({ name, system }: Server): Side => {
    const { port } = parseAddress(system.address);
    proxy.forward(port);
    let [start, end] = [0, 0];
    return {
      name,
      async prepare() {
        await deleteAllRecords(system, topic);
        using producers = await connectProducers(system.address, topic, batch);
        await producers.run(batchesEach);
        [start, end] = [end, end + batchesEach * recordsPerBatch];
      },
      async measure() {
        const connection = await Connection.open(`${proxyHost}:${port}`);
        const offsets = new Map(Array.from({ length: partitions }, (_, index) => [index, start]));
        proxy.delayMs = roundTripMs / 2;
        const startMs = performance.now();
        const fetches = await readAll(connection, offsets, batch.length);
        const ms = performance.now() - startMs;
        proxy.delayMs = 0;
        connection.close();
        return { mb_per_s: bytes / 1000 / ms, fetches };
      },
    };
  };
  await withServers(options, async (ours, others) => {
    const sides = [ours, ...others].map(sideOf);
    await withTopic([ours, ...others], topic, partitions, async () => {
      await warmUp(sides, options.quick ? 0 : 2);
      await compare(sides, options, { bytes, partitions, roundTripMs });
    });
  });
}
