// What an operator does with queues in the console. The same steps run with a login, and through a
// failover. Each has a queue of its own.

import { expect } from "bun:test";
import { until } from "../../harness/until.ts";
import type { HttpResult } from "../http/http.ts";
import type { ConsolePage } from "./browser.ts";

export interface Stage {
  readonly ui: ConsolePage;
  /** Sends a request to the HTTP API, and returns the body. It throws on an error. */
  readonly call: (method: string, path: string, body?: unknown) => Promise<HttpResult["body"]>;
  /** Called while a screen shows this topic. It may take the topic's leader away. */
  disturb(topic: string): Promise<void>;
}

export class TestQueue {
  readonly #stage: Pick<Stage, "call">;
  readonly name: string;

  private constructor(stage: Pick<Stage, "call">, name: string) {
    this.#stage = stage;
    this.name = name;
  }

  static async declare(
    stage: Pick<Stage, "call">,
    name: string,
    settings: object = {},
  ): Promise<TestQueue> {
    await stage.call("PUT", `/v1/queues/${name}`, { partitions: 1, ...settings });
    return new TestQueue(stage, name);
  }

  post(verb: string, body: object) {
    return this.#stage.call("POST", `/v1/groups/${this.name}/${verb}`, body);
  }

  send(id: string, key: string, query = "") {
    return this.post(`jobs?id=${id}${query}`, { key, value: id });
  }

  produce(count: number, query = "") {
    const records = Array.from({ length: count }, (_, i) => ({ key: `key-${i}`, value: i }));
    return this.#stage.call("POST", `/v1/topics/${this.name}/records${query}`, { records });
  }

  /** Receives this many jobs, and acknowledges them. */
  async settle(verb: string, count: number, report: object = {}): Promise<string[]> {
    const all: string[] = [];
    while (all.length < count) {
      const request = { topic: this.name, maxRecords: count - all.length, waitMs: 10_000 };
      const { records } = await this.post("receive", request);
      const receipts = records.map(({ receipt }: { receipt: string }) => receipt);
      if (receipts.length > 0) await this.post(verb, { receipts, ...report });
      all.push(...receipts);
    }
    return all;
  }

  async list(query: string): Promise<Record<"id" | "key" | "state", string>[]> {
    return (await this.#stage.call("GET", `/v1/groups/${this.name}/jobs?${query}`)).items;
  }

  /** Waits until the queue's summary has these fields. */
  expect(fields: Readonly<Record<string, unknown>>): Promise<unknown> {
    return until(`${this.name} has ${JSON.stringify(fields)}`, async () => {
      const { items } = await this.#stage.call("GET", `/v1/queues?name=${this.name}`);
      return Object.entries(fields).every(([name, value]) => items[0]?.[name] === value);
    });
  }
}

const table = ({ ui }: Stage, name: string) => ui.page.getByRole("table", { name });
const row = ({ ui }: Stage, name: string | RegExp) => ui.page.getByRole("row", { name });
const check = ({ ui }: Stage, label: string) => ui.scope.getByLabel(label).check();
const confirmation = (name: string) => ({ [`Type "${name}" to confirm`]: name });

async function topicNames({ call }: Stage): Promise<string[]> {
  return (await call("GET", "/v1/topics")).items.map(({ name }: { name: string }) => name);
}

async function removesOnlyListedJobs(stage: Stage): Promise<void> {
  const { ui } = stage;
  const queue = await TestQueue.declare(stage, "listed", { trackJobs: true });
  for (const id of ["first", "second"]) await queue.send(id, "alice");
  await queue.send("later", "alice", "&delayMs=3600000");
  await ui.go("/queues/listed?q=alice&state=delayed");
  await ui.click("Remove 1 listed job");
  await ui.see("later", ui.scope.getByLabel("Selected jobs"));
  await queue.send("unseen", "alice", "&delayMs=3600000");
  await stage.disturb("listed");
  await ui.submit();
  const jobs = await queue.list("key=alice&state=any");
  expect(jobs.map(({ id, state }) => `${id} ${state}`)).toEqual([
    "unseen delayed",
    "first waiting",
    "second waiting",
  ]);
  expect(await queue.list("id=later")).toMatchObject([{ state: "canceled" }]);
}

async function findsKeyInAnyState(stage: Stage): Promise<void> {
  const { ui } = stage;
  const queue = await TestQueue.declare(stage, "found", { trackJobs: true, backoffMs: 600_000 });
  await queue.send("other", "bob");
  await queue.settle("accept", 1);
  for (const [id, verb] of [
    ["paid", "accept"],
    ["bounced", "reject"],
    ["flaky", "release"],
  ] as const) {
    await queue.send(id, "alice");
    await queue.settle(verb, 1);
  }
  await queue.send("dropped", "alice");
  await queue.post("cancel-jobs", { id: "dropped" });
  await queue.send("later", "alice", "&delayMs=3600000");
  await queue.send("report", "alice");
  await stage.call("POST", "/v1/topics/found/records?id=nightly&everyMs=86400000", {
    key: "alice",
    value: 1,
  });

  await ui.go("/queues/found");
  const found = table(stage, "Found jobs");
  await ui.see(/flaky\s*retrying.*report\s*waiting/, found);
  expect(await ui.page.getByLabel("State", { exact: true }).inputValue()).toBe("queued");
  await ui.see(/Delayed\s*1\s*Schedules\s*1/);
  await ui.fill({ "Key or ID": "alice" });
  await ui.click("Find");
  await ui.page.waitForURL(/found\?q=alice$/);
  await ui.page.reload();
  const expected =
    /later\s*delayed.*nightly\s*schedule.*paid\s*done.*flaky\s*retrying.*dropped\s*canceled.*report\s*waiting.*bounced\s*dead/;
  await ui.see(expected, found);
  expect(await found.getByRole("row").count()).toBe(8);
  expect(await ui.page.getByLabel("State", { exact: true }).inputValue()).toBe("any");

  const ids: string[] = [];
  for (let cursor: string | null = ""; cursor !== null;) {
    const query = `key=alice&state=any&limit=2${cursor && `&cursor=${cursor}`}`;
    const page = await stage.call("GET", `/v1/groups/found/jobs?${query}`);
    ids.push(...page.items.map(({ id }: { id: string }) => id));
    cursor = page.nextCursor;
  }
  expect(ids).toEqual(["later", "nightly", "paid", "flaky", "dropped", "report", "bounced"]);
  expect(await queue.list("id=bounced&state=any")).toMatchObject([{ deadLetter: { offset: 0 } }]);

  await stage.disturb("found");
  await queue.settle("accept", 1);
  await ui.see(/report\s*done/, found);

  await ui.go("/topics/found/delayed?key=alice");
  await ui.see("later", table(stage, "Waiting records"));
  await queue.send("newer", "alice", "&delayMs=7200000");
  await ui.see("newer", table(stage, "Waiting records"));
}

async function managesDeadJobs(stage: Stage): Promise<void> {
  const { ui } = stage;
  const queue = await TestQueue.declare(stage, "failed");
  await queue.produce(45);
  await queue.settle("reject", 45, { reason: "Error: status 503" });
  await queue.expect({ dead: 45 });
  await ui.go("/queues/failed");
  const dead = table(stage, "Dead jobs");
  const first = dead.locator("[aria-rowindex='2']");
  await ui.see(/key-44.*status 503/, first);
  await stage.disturb("dlq.failed");
  await ui.click("Retry", first);
  await ui.submit();
  await ui.see("key-43", first);
  await ui.click("Delete", first);
  await ui.submit();
  await ui.see("key-42", first);
  await ui.click("Delete 20 listed dead jobs");
  await ui.submit();
  await ui.see("key-22", first);
  await ui.click("Retry 20 listed dead jobs");
  await ui.submit();
  await ui.see(/Waiting\s*21.*Dead\s*3/);
  await ui.click("Retry all");
  await ui.see("The queue has 3 dead jobs");
  await ui.submit();
  await ui.see("No dead jobs");
  const keys = (await queue.list("state=waiting")).map(({ key }) => Number(key.slice(4)));
  expect(keys.sort((a, b) => a - b)).toEqual([...new Array(23).keys(), 44]);

  await queue.settle("reject", 2);
  await ui.click("Delete all");
  await ui.see("The queue has 2 dead jobs");
  await ui.submit();
  await queue.expect({ dead: 0, waiting: 22 });
}

async function clearsQueue(stage: Stage): Promise<void> {
  const { ui } = stage;
  const queue = await TestQueue.declare(stage, "cleared", { trackJobs: true });
  for (const id of ["done", "canceled", "first", "second"]) await queue.send(id, id);
  await queue.settle("accept", 1);
  await queue.post("cancel-jobs", { id: "canceled" });
  await queue.send("later", "later", "&delayMs=3600000");
  await ui.go("/queues/cleared");
  await ui.click("Clear");
  await ui.see(/2 waiting jobs/);
  await ui.see(/1 delayed job/);
  await check(stage, "Also remove the delayed jobs");
  await stage.disturb("cleared");
  await ui.submit();
  await ui.see("Removed 3 jobs");
  await queue.expect({ waiting: 0, delayed: 0 });
  await ui.fill({ State: "removed" });
  await ui.see(/first\s*removed.*second\s*removed/, table(stage, "Found jobs"));

  await ui.click("Reset offsets");
  const submit = ui.page.locator("dialog [type=submit]");
  await ui.see("Nothing to reset");
  expect(await submit.isDisabled()).toBe(true);
  await ui.fill({ "Reset to": "earliest" });
  await ui.see("The reset repeats 3 finished jobs");
  await ui.submit();
  await queue.expect({ waiting: 3 });
  expect(await queue.list("id=canceled")).toMatchObject([{ state: "canceled" }]);
}

async function deletesQueue(stage: Stage): Promise<void> {
  const { ui } = stage;
  const queue = await TestQueue.declare(stage, "retired");
  await queue.produce(21);
  await queue.settle("reject", 2);
  await queue.produce(1, "?delayMs=3600000");
  await queue.produce(1, "?id=nightly&everyMs=86400000");
  await queue.expect({ dead: 2 });

  await ui.go("/topics/retired/partitions");
  await ui.click("Trim");
  await ui.fill({ "Delete all records before offset": "12" });
  await ui.see(/12 records/);
  await ui.see(/10 unfinished jobs/);
  await ui.click("Cancel");
  await ui.click("Delete");
  await ui.see(/21 records/);
  await ui.see(/19 unfinished jobs/);
  await ui.scope.getByRole("link", { name: "open queue retired" }).click();

  await ui.see("Find jobs");
  await ui.click("Delete");
  for (const loss of [/19 waiting jobs/, /2 dead/, /1 delayed job/, /1 schedule/])
    await ui.see(loss);
  await check(stage, "Also delete the topic");
  await stage.disturb("retired");
  await ui.submit(confirmation("retired"));
  await ui.see("Deleted queue retired");
  expect((await topicNames(stage)).filter((name) => name.includes("retired"))).toEqual([]);
  const { items } = await stage.call("GET", "/v1/groups");
  expect(JSON.stringify(items)).not.toContain("retired");
}

async function showsStandstill(stage: Stage): Promise<void> {
  const { ui, call } = stage;
  const unattended = await TestQueue.declare(stage, "unattended");
  const config = { "pyralog.share.unattended.ms": "1000" };
  await call("PATCH", "/v1/groups/unattended/config", { config });
  await unattended.produce(200);
  const dying = await TestQueue.declare(stage, "dying", { attempts: 1 });
  await ui.go("/queues");
  await stage.disturb("unattended");
  await dying.produce(5);
  await dying.settle("release", 5, { reason: "Error: no such table" });
  await ui.see(/No worker\s*none.*?\s*\d+ (s|min)\s*200/, row(stage, /^unattended/));
  await ui.see("All jobs die", row(stage, /^dying/));
  await ui.see(/prefetched/);
  await ui.page.setViewportSize({ width: 390, height: 660 });
  await ui.see("200 waiting", row(stage, /^unattended/));
  await ui.page.setViewportSize({ width: 1366, height: 650 });

  await ui.go("");
  await ui.see("The cluster is degraded");
  await ui.see("All jobs die", table(stage, "Queues"));
  await table(stage, "Queues").getByRole("link", { name: "unattended" }).click();
  await ui.click("Pause");
  await ui.submit();
  await ui.see("so it delivers no job");
  expect(await ui.page.locator(".notice:not(.banner)", { hasText: "Paused" }).innerText()).toMatch(
    /no job\s+Resume$/,
  );
  await ui.go("/topics/unattended/consumers");
  await ui.see("Paused", table(stage, "Consumers"));
}

async function guardsSchemasAndLedgers(stage: Stage): Promise<void> {
  const { ui, call } = stage;
  await call("POST", "/registry/subjects/guarded-value/versions", { schema: '"string"' });
  await ui.go("/topics/_schemas/configuration?q=cleanup.policy");
  await ui.click("Edit");
  await ui.fill({ Value: "delete" });
  await ui.click("Save");
  await ui.see("use cleanup.policy=compact");
  await ui.click("Cancel");
  await ui.go("/topics/_schemas/partitions");
  await ui.click("Trim");
  await ui.fill({ "Delete all records before offset": "1" });
  await ui.see("Pyralog keeps its own state there");
  await ui.click("Cancel");
  await ui.click("Add partitions");
  await ui.see(/^The topic is internal$/);
  await ui.click("Cancel");

  await call("POST", "/v1/topics", { name: "ledger", partitions: 1, orderBy: "key" });
  const records = Array.from({ length: 500 }, (_, i) => ({ key: `account-${i % 7}`, value: i }));
  await call("POST", "/v1/topics/ledger/records", { records });
  for (const [name, value, warning] of [
    ["retention.ms", null, /history/],
    ["pyralog.key.partitioner", "any", /rejects conditional writes/],
  ] as const) {
    await ui.go(`/topics/ledger/configuration?q=${name}`);
    await ui.click("Edit", row(stage, new RegExp(`^${name}`)));
    if (value === null) await check(stage, "Reset to the default");
    else await ui.fill({ Value: value });
    await ui.click("Save");
    await ui.see(warning, ui.scope.locator("footer"));
    await ui.click("Cancel");
  }
  await ui.go("/topics/ledger/partitions");
  await ui.click("Add partitions");
  await ui.see("its partition count is fixed");
  await ui.click("Cancel");
  await ui.click("Trim");
  await ui.fill({ "Delete all records before offset": "300" });
  await ui.see(/300 records/);
  await ui.see(/ledger is keyed/);
  await stage.disturb("ledger");
  await ui.submit();
  await ui.see("ledger/0 now starts at offset 300");
  await ui.click("Delete");
  await ui.see(/200 records/);
  await ui.submit(confirmation("ledger"));
  expect(await topicNames(stage)).not.toContain("ledger");
}

export const screens = {
  "a bulk action changes only the jobs that its dialog lists": removesOnlyListedJobs,
  "a search by key finds every state, is in the URL, and stays current": findsKeyInAnyState,
  "dead jobs are retried and deleted singly, as listed, and all together": managesDeadJobs,
  "a queue is cleared, and a reset runs its removed jobs but no canceled one": clearsQueue,
  "a trim and the deletion of a topic or a queue count what is lost": deletesQueue,
  "the schemas cannot be lost, and a ledger warns before it loses history": guardsSchemasAndLedgers,
  "a queue without a worker, or whose jobs all die, stands out": showsStandstill,
};
