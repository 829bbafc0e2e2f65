// Measures the server CPU that kcat costs when it replays, from the page cache, single-record
// batches that were produced round robin to 50 partitions: the worst input for a shared log.

import { produceBody, sendProduce } from "../../test/harness/kafka/apis.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { kcat } from "../../test/harness/tools/kcat.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server } from "../harness/servers.ts";

interface Input {
  readonly topic: string;
  readonly partitions: number;
  readonly size: number;
  readonly count: number;
}

/** Time for the segment merge to rewrite the input in partition order. */
const backgroundMs = 45_000;

async function fill({ system }: Server, { topic, partitions, size, count }: Input): Promise<void> {
  console.error(`filling ${system.name} with ${count} records ...`);
  await replaceTopic(system, topic, partitions, undefined);
  const connection = await Connection.open(system.address);
  const indexes = Array.from({ length: partitions }, (_, index) => index);
  const batch = singleRecordBatch(Buffer.alloc(size, "x"), Date.now());
  for (let sent = 0; sent < count; sent += partitions) {
    const results = await sendProduce(connection, produceBody(topic, indexes, batch, -1));
    for (const { error } of results.values()) {
      if (error !== 0) throw new Error(`${system.name} rejected a batch with error ${error}`);
    }
  }
  connection.close();
}

function sideOf({ name, system }: Server, { topic, count }: Input, replays: number): Side {
  const args = ["-C", "-q", "-t", topic, "-o", "beginning", "-c", String(count), "-f", ""];
  return {
    name,
    async measure() {
      const startCpu = system.cpuSeconds();
      const startMs = performance.now();
      for (let replay = 0; replay < replays; replay += 1) {
        await kcat(system.address, [...args, "-X", "queued.min.messages=5000000"]);
      }
      const records = replays * count;
      return {
        records_per_s: (records * 1000) / (performance.now() - startMs),
        cpu_us_per_record: ((system.cpuSeconds() - startCpu) * 1e6) / records,
      };
    },
  };
}

export async function benchReplay(servers: readonly Server[], options: Options): Promise<void> {
  const { quick } = options;
  const input = { topic: "replay", partitions: 50, size: 200, count: quick ? 5000 : 200_000 };
  // Pushes the input out of the staging ring and the active segment.
  const filler = { topic: "filler", partitions: 1, size: 500_000, count: quick ? 2 : 600 };
  for (const server of servers) {
    await fill(server, input);
    await fill(server, filler);
  }
  if (!quick) await Bun.sleep(backgroundMs);
  // One replay takes only a few ticks of the CPU clock.
  const sides = servers.map((server) => sideOf(server, input, quick ? 1 : 8));
  for (const side of sides) await side.measure(-1);
  await compare(sides, options, input);
}
