// Prints the statements that the HTTP API executes for one write and for one small read, as JSON. They
// include those of Elysia and TypeBox, in which a harmless-looking schema can add a third to a request's
// cost. This instruments the modules that it loads, so it runs a node in its own process.

import { freePorts, removeScratchDir, scratchDir } from "../test/harness/process/child.ts";
import { until } from "../test/harness/until.ts";
import { countStatements, statements } from "../test/sim/scaling/statements.ts";

/** The core is left out, because its ticks depend on time. core_counts.ts counts its work. */
countStatements(
  /\/src\/(api|record_codec|server\/requests)\/.*\.ts$|\/node_modules\/(elysia|@sinclair\/typebox)\/.*\.mjs$/,
);
const folder = scratchDir("http-counts");
const [kafka, http] = freePorts(2);
const settings = [
  `server.data_dir=${folder}`,
  `server.bind_addr=127.0.0.1:${kafka}`,
  `server.http_addr=127.0.0.1:${http}`,
  "observability.log_level=error",
];
process.argv.splice(2, Infinity, ...settings.flatMap((setting) => ["--set", setting]));
// The import settles only when the node stops.
void import("../src/main.ts");
const base = `http://127.0.0.1:${http}`;
await until("the node is ready", () =>
  fetch(`${base}/readyz`).then(
    ({ ok }) => ok,
    () => false,
  ),
);

/** Returns the lowest count of many requests, which leaves out first uses and timers. */
async function measure(path: string, options?: RequestInit): Promise<number> {
  const counts = [];
  for (let request = 0; request < 50; request += 1) {
    const before = statements.count;
    const response = await fetch(`${base}/v1/topics/counts/${path}`, options);
    const text = await response.text();
    if (!response.ok) throw new Error(text);
    counts.push(statements.count - before);
  }
  return Math.min(...counts);
}

const headers = { "content-type": "application/json" };
const write = await measure("records", { method: "POST", headers, body: '{"value":{"id":1}}' });
const read = await measure("records?limit=1");
console.log(JSON.stringify({ http_write_statements: write, http_read_statements: read }));
removeScratchDir(folder);
process.exit(0);
