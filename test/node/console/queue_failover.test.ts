// The console's queue screens on three nodes. In each test, the leader of the queue is killed while a
// screen or a dialog is open, and the operator carries on.

import { afterAll, afterEach, beforeAll, expect, test } from "bun:test";
import type { Browser } from "playwright-core";
import { until } from "../../harness/until.ts";
import { send } from "../http/http.ts";
import { ConsolePage, launch } from "./browser.ts";
import { startDev } from "./dev.ts";
import { screens } from "./queue_screens.ts";

let browser: Browser;
let dev: Awaited<ReturnType<typeof startDev>>;
let ui: ConsolePage;
let killed: number | null = null;

async function call(method: string, path: string, body?: unknown) {
  const result = await send(dev.base + path, method, body);
  if (result.status >= 300) throw new Error(`${method} ${path}: ${JSON.stringify(result.body)}`);
  return result.body;
}

async function disturb(topic: string): Promise<void> {
  killed = (await call("GET", `/v1/topics/${topic}/partitions`)).items[0].leader;
  await call("POST", `/dev/kill/${killed}`);
}

beforeAll(async () => {
  const small = ["offsets.topic.num.partitions=3", "default.replication.factor=3"];
  const options = ["--nodes", "3", ...small.flatMap((each) => ["--set", each])];
  [browser, dev] = await Promise.all([launch(), startDev(...options)]);
  ui = await ConsolePage.open(browser, dev.base, "/console");
}, 600_000);

afterEach(async () => {
  expect(ui.errors.splice(0)).toEqual([]);
  await call("POST", `/dev/start/${killed}`);
  killed = null;
  await until("all replicas are in sync", async () => {
    const { nodes, partitions } = (await send(`${dev.base}/v1/cluster/health`, "GET")).body;
    const isOnline = nodes?.every(({ reachable }: { reachable: boolean }) => reachable);
    return isOnline && partitions.underReplicated + partitions.unavailable === 0;
  });
});

afterAll(() => Promise.all([browser.close(), dev[Symbol.asyncDispose]()]));

for (const [name, run] of Object.entries(screens))
  test(`console: ${name} (failover)`, () => run({ ui, call, disturb }));
