// The console's queue screens, for a user who has logged in.

import { afterAll, afterEach, beforeAll, expect, test } from "bun:test";
import type { Browser } from "playwright-core";
import { admin, createUser } from "../../harness/servers/secured.ts";
import { ConsolePage, launch } from "./browser.ts";
import { screens, type Stage, TestQueue } from "./queue_screens.ts";
import { startSecured } from "./secured.ts";

let browser: Browser;
let node: Awaited<ReturnType<typeof startSecured>>;
let ui: ConsolePage;
let stage: Stage;

beforeAll(async () => {
  [browser, node] = await Promise.all([launch(), startSecured()]);
  ui = await ConsolePage.open(browser, node.base);
  await ui.logIn(admin);
  await ui.see("Log out admin");
  stage = { ui, call: (...request) => node.call(...request), disturb: () => Promise.resolve() };
}, 600_000);

afterEach(() => expect(ui.errors.splice(0)).toEqual([]));

afterAll(() => Promise.all([browser.close(), node.server.dispose()]));

for (const [name, run] of Object.entries(screens))
  test(`console: ${name} (login)`, () => run(stage));

test("console: the queue's form sets and removes every setting of a declaration", async () => {
  const declared = async () => (await node.call("GET", "/v1/queues?name=limited")).items[0];
  const toggle = (label: string) => ui.scope.getByLabel(label).click();
  await ui.go("/queues");
  await ui.click("Declare queue");
  await ui.fill({ Topic: "limited", "Rate limit": "often" });
  await ui.click("Declare");
  await ui.see("10/s, 100/min or 3000/30d", ui.scope.getByRole("alert"));
  for (const label of ["Repeat a job after", "Be fair", "Allow compaction"]) await toggle(label);
  await ui.submit({
    "Rate limit": "3000/30d",
    Concurrency: "8",
    "Concurrency per key": "2",
    "Dead-letter topic": "dlq.failures",
    "Replication factor": "1",
    "Topic configs": "max.message.bytes=4MiB",
    "Longest backoff in seconds": "60",
  });
  const settings = {
    repeatAfterCrash: false,
    trackJobs: true,
    fairBy: "key",
    allowCompaction: true,
    rateLimit: { max: 3000, perMs: 30 * 86_400_000 },
    concurrency: 8,
    concurrencyPerKey: 2,
    deadLetterTopic: "dlq.failures",
    maxBackoffMs: 60_000,
  };
  expect(await declared()).toMatchObject(settings);
  expect((await node.call("GET", "/v1/topics/limited")).config["max.message.bytes"]).toBe(
    "4194304",
  );

  await ui.click("Change");
  expect(await ui.audit()).toEqual([]);
  await toggle("Drop a job");
  await ui.submit({ "Rate limit": "", Concurrency: "" });
  const changed = { ...settings, rateLimit: null, concurrency: null, deadLetterTopic: null };
  expect(await declared()).toMatchObject(changed);
  await ui.see("No dead-letter topic");
  await ui.click("Change");
  await toggle("Drop a job");
  await ui.submit();
  expect(await declared()).toMatchObject({ ...changed, deadLetterTopic: "dlq.limited" });
});

test("console: a response that stalls ends in a timeout that names the node", async () => {
  const page = await ConsolePage.open(browser, node.base);
  await page.logIn(admin);
  await page.see("Log out admin");
  await page.page.evaluate(() => {
    const timeout = AbortSignal.timeout.bind(AbortSignal);
    const original = fetch;
    AbortSignal.timeout = () => timeout(1000);
    const stall = ({ signal }: RequestInit) =>
      new ReadableStream({
        start: (body) => signal?.addEventListener("abort", () => body.error(signal.reason)),
      });
    Object.assign(globalThis, {
      fetch: async (url: string, init: RequestInit) =>
        url.startsWith("/v1/queues") ? new Response(stall(init)) : original(url, init),
    });
  });
  await page.go("/queues");
  await page.see(/The request timed out.*did not respond in time/);
  await page.page.close();
});

test("console: a user who may only look at a queue changes nothing", async () => {
  const queue = await TestQueue.declare(node, "watched");
  await queue.produce(3);
  const viewer = await createUser(node.server, "viewer");
  const acl = { principal: "viewer", operation: "Describe", resourceName: "watched" };
  const acls = ["Topic", "Group"].map((resourceType) => ({ ...acl, resourceType }));
  await node.call("POST", "/v1/acls", { acls });
  await ui.click("Log out admin");
  await ui.logIn(viewer);
  await ui.see("Log out viewer");
  await ui.go("/queues/watched");
  await ui.see(/Waiting\s*3/);
  await ui.see("Listing dead jobs needs Read");
  await ui.click("Clear");
  await ui.click("Clear");
  await ui.scope.getByRole("alert").waitFor();
  await queue.expect({ waiting: 3 });
});
