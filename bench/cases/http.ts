// Measures JSON records per second through the HTTP API of one node, over HTTP/1.1.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePort, output } from "../../test/harness/process/child.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { withServers, withTopic } from "../harness/servers.ts";
import type { System } from "../systems/system.ts";

export const httpConnections = 32;
export const recordsPerRequest = 100;
const topic = "http";

/** A keyed order of about 300 bytes. Its many short fields cost more to parse than one long string. */
function eventOf(n: number) {
  const items = [1, 2, 3].map((i) => ({
    sku: `sku-${100_000 + i * n}`,
    quantity: i,
    price: 19.99,
  }));
  const id = Bun.MD5.hash(String(n), "hex");
  const value = {
    id,
    type: "order.created",
    at: "2027-01-03T10:00:00Z",
    total: 12.5,
    paid: true,
    items,
  };
  return { key: `user-${n}`, value };
}

/** Returns requests per second. Throws unless every request succeeds. */
async function requestRate(count: number, args: readonly string[]): Promise<number> {
  const h2load = needTool("h2load", "nghttp2-client");
  const text = await output([h2load, "--h1", `-c${httpConnections}`, `-n${count}`, ...args]);
  if (!text.includes(` ${count} succeeded`)) throw new Error(`some requests failed:\n${text}`);
  return Number(/, ([0-9.]+) req\/s/.exec(text)?.[1]);
}

function httpSide(address: string, system: System, count: number): Side {
  const url = `http://${address}/v1/topics/${topic}/records`;
  const write = (requests: number, body: object) => {
    const path = join(system.folder, "body.json");
    writeFileSync(path, JSON.stringify(body));
    return requestRate(requests, ["-H", "content-type: application/json", "-d", path, url]);
  };
  const records = Array.from({ length: recordsPerRequest }, (_, n) => eventOf(n));
  const lastPage = `${url}?from=-${recordsPerRequest}&limit=${recordsPerRequest}`;
  return {
    name: "pyralog",
    async measure() {
      const meter = startCpuMeter(system);
      const figures = {
        single_writes_per_s: await write(10 * count, eventOf(0)),
        batched_writes_per_s: recordsPerRequest * (await write(count, { records })),
        reads_per_s: recordsPerRequest * (await requestRate(count, [lastPage])),
        jit_share: meter().jitShare,
      };
      const read = (await (await fetch(lastPage)).text()).split("order.created").length - 1;
      if (read !== recordsPerRequest) throw new Error(`${lastPage} returned ${read} records`);
      return figures;
    },
  };
}

export function benchHttp(options: Options): Promise<void> {
  const address = `127.0.0.1:${freePort()}`;
  const settings = [`server.http_addr=${address}`, ...options.settings];
  const count = options.count ?? (options.quick ? 100 : 1000);
  return withServers({ ...options, settings }, (server) =>
    withTopic([server], topic, 1, async () => {
      const sides = [httpSide(address, server.system, count)];
      await warmUpJit(sides, options, 20);
      await compare(sides, options);
    }),
  );
}
