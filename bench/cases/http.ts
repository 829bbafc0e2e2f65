// Measures HTTP produce with native clients. `http1` and `http2` send one record per request with
// 128 in flight. `ndjson` streams one upload that is acknowledged line by line.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  freePort,
  output,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../../test/harness/process/child.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { needTool } from "../../test/harness/tools/tools.ts";

const inFlight = 128;
const topic = "http";
const readyDeadlineMs = 30_000;
/** The size of an NDJSON line without its value. */
const lineExtra = '{"value":""}\n'.length;

interface Load {
  readonly folder: string;
  readonly sizeBytes: number;
  readonly count: number;
}

/** Sends one record per request and returns requests per second. */
async function postRecords(address: string, http1: boolean, load: Load): Promise<number> {
  const concurrency = http1
    ? ["--h1", "-c", `${inFlight}`, "-m", "1"]
    : ["-c", "4", "-m", `${inFlight / 4}`];
  const body = ["-d", join(load.folder, "record"), "-H", "content-type: application/json"];
  const url = `http://${address}/v1/topics/${topic}/records`;
  const program = needTool("h2load", "nghttp2-client");
  const text = await output([program, ...concurrency, "-n", `${load.count}`, ...body, url]);
  const rate = Number(/, ([0-9.]+) req\/s/.exec(text)?.[1]);
  if (!text.includes(`${load.count} 2xx`) || !(rate > 0)) throw new Error(`h2load: ${text}`);
  return rate;
}

async function uploadLines(address: string, load: Load): Promise<number> {
  const media = "application/x-ndjson";
  const headers = ["-H", `content-type: ${media}`, "-H", `accept: ${media}`, "-H", "expect:"];
  const url = `http://${address}/v1/topics/${topic}/records`;
  const responses = join(load.folder, "responses");
  const upload = ["-sS", "-N", "-X", "POST", "-T", join(load.folder, "lines"), "-o", responses];
  const start = performance.now();
  await output([needTool("curl", "curl"), ...headers, ...upload, url]);
  const seconds = (performance.now() - start) / 1000;
  const body = await Bun.file(responses).text();
  const last = `{"done":true,"lines":${load.count},"failed":0}\n`;
  if (!body.endsWith(last)) throw new Error(`the last line is ${body.slice(-200)}`);
  return load.count / seconds;
}

function sideOf({ name, system }: Server, address: string, workload: string, load: Load): Side {
  return {
    name,
    async measure(): Promise<Figures> {
      const start = system.cpuSeconds();
      const rate =
        workload === "ndjson"
          ? await uploadLines(address, load)
          : await postRecords(address, workload === "http1", load);
      return {
        records_per_s: rate,
        cpu_us_per_record: ((system.cpuSeconds() - start) * 1e6) / load.count,
        rss_mb: system.rssBytes() / 1e6,
      };
    },
  };
}

async function runWorkload(workload: string, options: Options): Promise<void> {
  const port = freePort();
  const { quick } = options;
  const sizeBytes = 100;
  const full = options.count ?? (workload === "ndjson" ? 1_000_000 : 200_000);
  const folder = scratchDir("http");
  const load = { folder, sizeBytes, count: quick ? Math.ceil(full / 10) : full };
  const line = `{"value":"${"x".repeat(Math.max(1, sizeBytes - lineExtra))}"}\n`;
  writeFileSync(join(folder, "record"), line);
  if (workload === "ndjson") writeFileSync(join(folder, "lines"), line.repeat(load.count));
  const settings = [...options.settings, `server.http_addr=127.0.0.1:${port}`];
  try {
    await withServers({ ...options, settings }, async (ours) => {
      const address = `127.0.0.1:${port}`;
      await waitUntil("the HTTP listener is ready", undefined, readyDeadlineMs, async () => {
        const response = await fetch(`http://${address}/readyz`).catch(() => null);
        return response?.ok === true ? true : undefined;
      });
      await replaceTopic(ours.system, topic, 1, undefined);
      const side = sideOf(ours, address, workload, load);
      await side.measure(-1);
      await compare([side], options, { workload, sizeBytes, count: load.count });
    });
  } finally {
    removeScratchDir(folder);
  }
}

export async function benchHttp(options: Options): Promise<void> {
  for (const workload of options.workloads) await runWorkload(workload, options);
}
