// Server CPU for producing JSON records, uncompressed and compressed. Both Pyralog and Kafka
// decompress and validate every batch. kcat is the client, because rdkafka_performance sends one
// constant payload, which decompresses unrealistically fast.

import { appendFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { kcat } from "../../test/harness/tools/kcat.ts";
import type { Options } from "../harness/options.ts";
import { runRounds, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { UsageError } from "../harness/usage_error.ts";
import type { ShapeName } from "../harness/workloads.ts";
import { publish, sideReport } from "../report/report.ts";

interface Load {
  readonly codec: string;
  readonly batchBytes: number;
}

/** The batch sizes are the defaults of librdkafka and of the Java client. */
const loads: Partial<Record<ShapeName, Load>> = {
  C1: { codec: "none", batchBytes: 1_000_000 },
  C2: { codec: "lz4", batchBytes: 1_000_000 },
  C3: { codec: "zstd", batchBytes: 1_000_000 },
  C4: { codec: "none", batchBytes: 16_384 },
  C5: { codec: "lz4", batchBytes: 16_384 },
  C6: { codec: "zstd", batchBytes: 16_384 },
};
/** Unmeasured runs, during which the JIT compilers of both servers finish. */
const warmUpRuns = 4;

/** Writes `count` lines of about 220 bytes. They repeat only far beyond the size of a batch. */
function writeEvents(path: string, count: number): void {
  const lines = Array.from({ length: 50_000 }, (_, index) => {
    const draw = (field: string, range: number) => Bun.hash.xxHash32(field, index) % range;
    const event = {
      id: Bun.hash(String(index)).toString(16),
      time: new Date(1_700_000_000_000 + index * 37).toISOString(),
      type: ["page_view", "search", "add_to_cart", "checkout"][draw("type", 4)],
      user: { id: draw("user", 1e6), country: ["US", "DE", "BR", "IN", "JP"][draw("country", 5)] },
      url: `https://shop.example.com/products/${draw("product", 20_000)}`,
      cost: draw("price", 50_000) / 100,
      quantity: 1 + draw("quantity", 5),
      mobile: draw("mobile", 2) === 0,
    };
    return `${JSON.stringify(event)}\n`;
  });
  for (let left = count; left > 0; left -= lines.length)
    appendFileSync(path, lines.slice(0, left).join(""));
}

function sideOf({ name, system }: Server, load: Load, path: string, count: number): Side {
  const bytes = statSync(path).size - count;
  // The long linger fills every batch, so that all servers receive the same requests.
  const settings = ["acks=all", "linger.ms=100", `batch.size=${load.batchBytes}`];
  let previous: string | undefined;
  return {
    name,
    fillsBytes: bytes * (system.replicationFactor ?? 1),
    async prepare(round) {
      await replaceTopic(system, `events${round}`, 1, previous);
      previous = `events${round}`;
    },
    async measure(round) {
      const [startCpu, startMs] = [system.cpuSeconds(), performance.now()];
      const flags = settings.flatMap((setting) => ["-X", setting]);
      await kcat(system.address, [
        "-P",
        "-t",
        `events${round}`,
        "-z",
        load.codec,
        ...flags,
        "-l",
        path,
      ]);
      return {
        records_per_s: (count * 1000) / (performance.now() - startMs),
        cpu_s_per_gb: (system.cpuSeconds() - startCpu) / (bytes / 1e9),
        rss_mb: system.rssBytes() / 1e6,
      };
    },
  };
}

/** CPU is reported per gigabyte of uncompressed record values. */
export async function benchCompression(options: Options, command: string): Promise<void> {
  const load = loads[options.shape];
  if (load === undefined) throw new UsageError("the compression case has the shapes C1 to C6");
  const count = options.count ?? (options.quick ? 200_000 : 2_000_000);
  const folder = scratchDir("events");
  try {
    const path = join(folder, "events.ndjson");
    writeEvents(path, count);
    await withServers(options, async (ours, others) => {
      const sides = [ours, ...others].map((server) => sideOf(server, load, path, count));
      for (let round = options.quick ? -1 : -warmUpRuns; round < 0; round += 1) {
        for (const side of sides) {
          await side.prepare(round);
          await side.measure(round);
        }
      }
      const runs = await runRounds(sides, options);
      publish({
        options,
        folder: ours.system.folder,
        shape: { name: options.shape, codec: load.codec, batch_bytes: load.batchBytes, count },
        ours: sideReport(ours, runs),
        others: others.map((other) => sideReport(other, runs)),
        compared: { records_per_s: "rate", cpu_s_per_gb: "cost" },
        command,
      });
    });
  } finally {
    removeScratchDir(folder);
  }
}
