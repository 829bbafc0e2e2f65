// Server CPU for producing compressed 1 MB batches of JSON records. Both Pyralog and Kafka
// decompress and validate every batch. kcat is the client, because rdkafka_performance sends one
// constant payload, which decompresses unrealistically fast.

import { appendFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { kcat } from "../../test/harness/tools/kcat.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { replaceTopic, type Server } from "../harness/servers.ts";

/** Unmeasured runs, during which the JIT compilers of both servers finish. */
const warmUpRuns = 4;

/** Writes `count` lines of about 220 bytes. They repeat only far beyond the size of a batch. */
export function writeEvents(path: string, count: number, prefixOf = (_id: number) => ""): void {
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
  for (let first = 0; first < count; first += lines.length) {
    const part = lines.slice(0, count - first).map((line, i) => prefixOf(first + i) + line);
    appendFileSync(path, part.join(""));
  }
}

function sideOf({ name, system }: Server, codec: string, path: string, count: number): Side {
  const bytes = statSync(path).size - count;
  // The long linger fills every batch, so that all servers receive the same requests.
  const settings = ["acks=all", "linger.ms=100"];
  let previous: string | undefined;
  return {
    name,
    fillsBytes: bytes * (system.replicationFactor ?? 1),
    async prepare(round) {
      await replaceTopic(system, `${codec}${round}`, 1, previous);
      previous = `${codec}${round}`;
    },
    async measure(round) {
      const [startCpu, startMs] = [system.cpuSeconds(), performance.now()];
      const flags = settings.flatMap((setting) => ["-X", setting]);
      await kcat(system.address, [
        "-P",
        "-t",
        `${codec}${round}`,
        "-z",
        codec,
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
export async function benchCompression(
  servers: readonly Server[],
  options: Options,
): Promise<void> {
  const count = options.count ?? (options.quick ? 200_000 : 2_000_000);
  const folder = scratchDir("events");
  try {
    const path = join(folder, "events.ndjson");
    writeEvents(path, count);
    for (const codec of options.workloads) {
      const sides = servers.map((server) => sideOf(server, codec, path, count));
      await warmUp(sides, options.quick ? 1 : warmUpRuns);
      await compare(sides, options, { workload: codec, count });
    }
  } finally {
    removeScratchDir(folder);
  }
}
