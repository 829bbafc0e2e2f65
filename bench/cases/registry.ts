// Measures the schema registry with 20,000 schemas: lookups by ID with 128 in flight, and the first
// lookup after a restart, which loads the registry.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client } from "../../src/client/client.ts";
import { encodeChange } from "../../src/registry/records.ts";
import { freePort, output } from "../../test/harness/process/child.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import { type HttpServer, startHttp } from "../../test/http/http.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side } from "../harness/rounds.ts";
import { type Server, withServers } from "../harness/servers.ts";

const schemaCount = 20_000;

/** An Avro record of about 1 KB. */
function sampleSchema(id: number): string {
  const fields = Array.from({ length: 16 }, (_, i) => ({
    name: `field_${i}`,
    type: ["null", "string"],
    default: null,
  }));
  return JSON.stringify({ type: "record", name: `Event${id}`, fields });
}

const ids = Array.from({ length: schemaCount }, (_, i) => i + 1);

/** One batch per schema, as registrations write them. */
async function fill(address: string): Promise<void> {
  await using client = new Client({ bootstrap: [address] });
  const topic = "_schemas";
  await client.admin.createTopic({
    name: topic,
    partitions: 1,
    configs: { "cleanup.policy": "compact", "pyralog.durability": "os" },
  });
  const producer = client.producer({ lingerMs: 0 });
  for (const id of ids) {
    const key = { subject: `topic-${id % 2000}-value`, version: Math.ceil(id / 2000) };
    const value = {
      ...key,
      id,
      schemaType: "AVRO",
      references: [],
      schema: sampleSchema(id),
      deleted: false,
    } as const;
    const mark = { idMax: id, clusterId: "bench", restoreCount: 0 };
    const records = [
      encodeChange({ kind: "schema", ...key, value }),
      encodeChange({ kind: "id-mark", value: mark }),
    ];
    await Promise.all(records.map((record) => producer.send({ topic, ...record })));
  }
}

async function measureLoad({ server, base }: HttpServer): Promise<number> {
  await server.start();
  const start = performance.now();
  const response = await fetch(`${base()}/registry/schemas/ids/${schemaCount}`);
  const ms = performance.now() - start;
  if (!response.ok) throw new Error(await response.text());
  await server.stop();
  return ms;
}

function sideOf(
  { name, system }: Server,
  address: string,
  count: number,
  restarted: HttpServer,
): Side {
  const urls = join(system.folder, "urls");
  writeFileSync(
    urls,
    ids
      .filter((id) => id % 20 === 0)
      .map((id) => `http://${address}/registry/schemas/ids/${id}\n`)
      .join(""),
  );
  return {
    name,
    async measure() {
      const start = system.cpuSeconds();
      const text = await output([
        needTool("h2load", "nghttp2-client"),
        "--h1",
        "-c",
        "128",
        "-n",
        `${count}`,
        "-i",
        urls,
      ]);
      if (!text.includes(`${count} 2xx`)) throw new Error(`h2load: ${text}`);
      return {
        lookups_per_s: Number(/, ([0-9.]+) req\/s/.exec(text)?.[1]),
        cpu_us_per_lookup: ((system.cpuSeconds() - start) * 1e6) / count,
        rss_mb: system.rssBytes() / 1e6,
        load_ms: await measureLoad(restarted),
      };
    },
  };
}

export async function benchRegistry(options: Options): Promise<void> {
  const address = `127.0.0.1:${freePort()}`;
  const count = options.count ?? (options.quick ? 10_000 : 100_000);
  const settings = [...options.settings, `server.http_addr=${address}`];
  const restarted = await startHttp();
  try {
    await withServers({ ...options, settings }, async (ours) => {
      console.error(`writing ${schemaCount} schemas ...`);
      await Promise.all([fill(ours.system.address), fill(restarted.server.address)]);
      await restarted.server.stop();
      const side = sideOf(ours, address, count, restarted);
      await side.measure(-1);
      await compare([side], options, { schemaCount, count });
    });
  } finally {
    await restarted.server.dispose();
  }
}
