// The console in Chromium. The tests on the secured node share one page and build on each other.

import { afterAll, afterEach, beforeAll, expect, test } from "bun:test";
import type { Browser } from "playwright-core";
import { Client } from "../../../src/client/client.ts";
import { joinGroup } from "../../harness/group_member.ts";
import { RunningCli } from "../../harness/process/cli.ts";
import { startIssuer } from "../../harness/servers/oidc_issuer.ts";
import { admin } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { get, jsonType, send } from "../http/http.ts";
import { ConsolePage, launch } from "./browser.ts";
import { startDev } from "./dev.ts";
import { startSecured } from "./secured.ts";

let browser: Browser;
let node: Awaited<ReturnType<typeof startSecured>>;
let issuer: Awaited<ReturnType<typeof startIssuer>>;
let ui: ConsolePage;

const markup = '<img src=x onerror="document.title=1">';
const avro = (...extra: object[]) =>
  JSON.stringify({
    type: "record",
    name: "Order",
    fields: [{ name: "id", type: "long" }, ...extra],
  });

beforeAll(async () => {
  issuer = await startIssuer();
  const settings = { ...issuer.settings, "security.authentication": "SCRAM-SHA-256,OAUTHBEARER" };
  [browser, node] = await Promise.all([launch(), startSecured(settings)]);
  ui = await ConsolePage.open(browser, node.base);
}, 600_000);

afterEach(() => expect(ui.errors.splice(0)).toEqual([]));

afterAll(() => Promise.all([browser.close(), node.server.dispose(), issuer.stop()]));

test("console: log in, create a topic and configure it", async () => {
  await ui.logIn({ ...admin, password: "wrong" });
  await ui.see(/Invalid user name or password\.$/, ui.page.getByRole("alert"));
  await ui.logIn(admin);
  await ui.see("The cluster is healthy");
  const stored = await ui.page.evaluate(() => JSON.stringify([sessionStorage, localStorage]));
  expect(stored).toContain("Session ");
  for (const secret of [admin.password, btoa(`${admin.username}:${admin.password}`)])
    expect(stored).not.toContain(secret);
  expect(await ui.audit()).toEqual([]);
  await ui.page.keyboard.press("Control+k");
  await ui.fill({ "Page, topic, group or subject": "topics" });
  await ui.page.keyboard.press("Enter");
  await ui.click("Create topic");
  await ui.submit({ Name: "orders", Partitions: "1" });
  await ui.see("No records");
  await ui.go("/topics/orders/configuration?q=max.message.bytes");
  await ui.click("Edit");
  await ui.submit({ Value: "2000000" });
  expect((await node.call("GET", "/v1/topics/orders")).config).toEqual({
    "max.message.bytes": "2000000",
  });
});

test("console: register, check and compare schemas", async () => {
  await ui.go("/schemas");
  await ui.click("Register schema");
  await ui.fill({ Subject: "orders-value ", Schema: avro() });
  await ui.click("Register");
  await ui.see("has a space at one end");
  await ui.submit({ Subject: "orders-value" });
  await ui.click("New version");
  await ui.fill({ Schema: avro({ name: "note", type: "string" }) });
  await ui.click("Check compatibility");
  await ui.see(/Incompatible.*note/s);
  await ui.click("Register");
  await ui.see("The request failed");
  await ui.fill({ Schema: avro({ name: "note", type: "string", default: "" }) });
  await ui.click("Check compatibility");
  await ui.see(/^Compatible$/);
  expect(await ui.scope.getByRole("alert").count()).toBe(0);
  await ui.submit();
  await ui.fill({ "Compare with": "1" });
  await ui.see('"name": "note"', ui.page.locator("ins"));
});

test("console: produce Avro, find it by a 64-bit field, and export it", async () => {
  await ui.go("/topics/orders");
  await ui.click("Produce");
  await ui.submit({
    Value: '{"id":9007199254740993,"note":"needle"}',
  });
  const stored = await node.call(
    "GET",
    "/v1/topics/orders/partitions/0/records/0?valueFormat=base64",
  );
  expect(stored.valueBase64).toStartWith("AAAAAA");
  const records = Array.from({ length: 999 }, () => ({ value: { id: 2 ** 53, note: "hay" } }));
  await node.call("POST", "/v1/topics/orders/records?valueSubject=orders-value", { records });
  await ui.fill({ Match: "cel", Filter: "value.id == 9007199254740993" });
  await ui.page.keyboard.press("Enter");
  await ui.see("1 record · 1,000 scanned");
  await ui.page.reload();
  await ui.see("1 record · 1,000 scanned");
  await ui.see('{"id":9007199254740993,"note":"needle"}');
  const [file] = await Promise.all([ui.page.waitForEvent("download"), ui.click("Export CSV")]);
  expect(await Bun.file(await file.path()).text()).toContain('{""id"":9007199254740993,');
  await ui.go("/topics/orders?from=offset&at=993");
  await ui.see(/^7 records$/);
  await ui.go("/topics/orders?from=time&at=2020-01-01T00:00:00Z&filter=NEEDLE");
  await ui.see("1 record · 1,000 scanned");
});

test("console: a live tail shows markup, binary and 1 MB values literally", async () => {
  await node.call("POST", "/v1/topics", {
    name: "secret",
    partitions: 1,
    config: { "max.message.bytes": 2e6 },
  });
  await ui.go("/topics/secret?from=live");
  await ui.see("Waiting for records");
  const large = `${"x".repeat(1e6)}end`;
  const records = [
    { key: markup, value: markup, headers: [{ key: markup, value: markup }] },
    { valueBase64: "/wBB" },
    { value: large },
  ];
  await node.call("POST", "/v1/topics/secret/records", { records });
  await ui.see("ff 00 41");
  await ui.click("Open record 0:0");
  await ui.see("Headers");
  expect(await ui.scope.getByText(markup, { exact: true }).count()).toBe(4);
  expect(await ui.page.locator("img").count()).toBe(0);
  expect(await ui.audit()).toEqual([]);
  await ui.page.keyboard.press("Escape");
  await ui.page.locator("dialog").waitFor({ state: "detached" });
  await ui.click("Open record 0:2");
  await ui.click("Show all 1,000,003 characters");
  expect(await ui.scope.locator("pre").textContent()).toBe(large);
});

test("console: a group shows its members, and is reset to the previewed offsets", async () => {
  const group = `a/b?${markup}`;
  const path = `/groups/${encodeURIComponent(group)}`;
  await node.call("PUT", `/v1${path}/offsets`, {
    offsets: [{ topic: "orders", partition: 0, offset: 1000 }],
  });
  {
    const sasl = { mechanism: "SCRAM-SHA-256", ...admin } as const;
    await using client = new Client({ bootstrap: [node.server.address], clientId: markup, sasl });
    await using _member = await joinGroup(client, group, "orders");
    await ui.go("/topics/orders/consumers");
    await ui.page.getByRole("link", { name: group }).click();
    await ui.see(markup, ui.page.getByRole("table", { name: "Members" }));
    expect(await ui.page.locator("img").count()).toBe(0);
    await ui.click("Reset offsets");
    await ui.see("The group has 1 active member");
  }
  await ui.fill({ "Reset to": "shift", "Shift by": "-40" });
  await ui.see("Replays 40");
  expect((await node.call("GET", `/v1${path}/lag`)).lag).toBe(0);
  await ui.submit();
  expect((await node.call("GET", `/v1${path}/lag`)).lag).toBe(40);
  await ui.click("Reset offsets");
  await ui.fill({ "Reset to": "time", "Local time": "2100-01-01T00:00" });
  await ui.see(/Skips|No change/);
  await ui.fill({ "Local time": "2020-01-01T00:00" });
  await ui.see("Replays");
  await ui.submit();
  expect((await node.call("GET", `/v1${path}/lag`)).lag).toBe(1000);
});

test("console: a group explains its lag, and its offsets for a topic are deleted", async () => {
  const offsets = [{ topic: "secret", partition: 0, offset: 0 }];
  await node.call("PUT", "/v1/groups/idle/offsets", {
    offsets: [...offsets, { ...offsets[0], topic: "orders" }],
  });
  await ui.go("/groups/idle");
  await ui.see("no consumer is committing offsets for orders/0, secret/0");
  await ui.click("Delete offsets");
  await ui.submit({ Topic: "secret" });
  expect((await node.call("GET", "/v1/groups/idle/lag")).items).toMatchObject([
    { topic: "orders" },
  ]);
  await node.call("DELETE", "/v1/groups/idle");
});

test("console: a share group counts its records, and sends its dead letters back", async () => {
  const { runningReceipt } = await node.createQueue("workers", "jobs");
  await ui.go("/groups/workers");
  await ui.see(/Waiting\s*2\s*Delayed\s*0\s*Running\s*1\s*Retrying\s*1\s*Dead\s*1/);
  await ui.see("Has dead jobs");
  await ui.click("Reset offsets");
  await ui.see("Workers hold 1 job");
  await ui.click("Cancel");
  const rejection = await node
    .call("POST", "/v1/groups/workers/reset", { to: "latest" })
    .catch(String);
  expect(rejection).toContain("hold 1 job");
  await ui.click("Retry now");
  await ui.submit();
  await ui.see(/Retrying \d jobs? now/);
  const dead = ui.page.getByRole("table", { name: "Dead jobs" });
  await ui.see("unknown codec", dead);
  await ui.click("Open", dead);
  await ui.page.getByRole("link", { name: "dlq.jobs 0:0" }).click();
  await ui.see("dlq.jobs/0 at offset 0");
  await ui.go("/groups/workers");
  await ui.click("Retry", dead);
  await ui.submit();
  await ui.see("Retrying 1 dead job");
  await ui.see(/Waiting\s*3.*Dead\s*0/);
  const { items } = await node.call("GET", "/v1/groups");
  expect(items).not.toContainEqual(expect.objectContaining({ group: "workers.redrive" }));
  await ui.page.route(/workers\/lag/, (route) =>
    route.fulfill({ status: 503, json: { detail: "no coordinator" } }),
  );
  await ui.go("/groups");
  await ui.page.reload();
  await ui.page.getByTitle(/no coordinator/i).waitFor();
  await ui.page.unrouteAll({ behavior: "ignoreErrors" });
  await node.call("POST", "/v1/groups/workers/accept", { receipts: [runningReceipt] });
  for (const path of ["groups/workers", "groups/workers.redrive", "topics/jobs", "topics/dlq.jobs"])
    await node.call("DELETE", `/v1/${path}`);
});

test("console: a declared queue counts its jobs at once, and its dead letters through a reset", async () => {
  await ui.go("/queues");
  await ui.click("Declare queue");
  await ui.submit({ Topic: "mails", Attempts: "3", Order: "By key" });
  await node.call("POST", "/v1/topics/mails/records", { records: [{ value: 1 }, { value: 2 }] });
  await ui.see(/Waiting\s*2/);
  expect(await node.call("PUT", "/v1/queues/mails", {})).toMatchObject({
    attempts: 3,
    orderBy: "key",
    holdsJobs: true,
  });
  const reject = async () => {
    const { records } = await node.call("POST", "/v1/groups/mails/receive", { topic: "mails" });
    await node.call("POST", "/v1/groups/mails/reject", { receipts: [records[0].receipt] });
  };
  await reject();
  await ui.see(/Dead\s*1/);
  await node.call("POST", "/v1/groups/mails/reset", { to: "last:1" });
  await ui.page.reload();
  await ui.see(/Dead\s*1/);
  await ui.see("Retry all");
  await node.call("PUT", "/v1/queues/mails", { dropFailed: true });
  await reject();
  await ui.see(/Dropped\s*1/);
  expect(await ui.page.getByText("Retry all").count()).toBe(0);
  for (const path of ["groups/mails", "topics/mails", "topics/dlq.mails"])
    await node.call("DELETE", `/v1/${path}`);
});

test("console: an operator finds a stuck customer and one job by its ID, and acts on them", async () => {
  await node.createStuckQueue("webhooks");
  const jobs = async (query: string) =>
    (await node.call("GET", `/v1/groups/webhooks/jobs?${query}`)).items;
  await ui.go("/queues/webhooks");
  await ui.see(/alice.*paid-17\s*retrying\s*1 of 5.*status 503/);
  expect([...(await ui.audit()), ...(await ui.findClipped())]).toEqual([]);
  await ui.fill({ "Key or ID": "alice" });
  await ui.click("Find");
  await ui.see(/alice.*shipped-17\s*waiting/);
  await ui.click("Retry 1 listed job");
  await ui.submit();
  const isDue = (job: { nextAttemptAt: string }) =>
    Date.parse(job.nextAttemptAt) < Date.now() + 5000;
  expect((await jobs("state=retrying")).map(isDue)).toEqual([true, false]);

  const open = async (id: string) => {
    await ui.fill({ "Search by": "ID", "Key or ID": id });
    await ui.click("Find");
    await ui.click("Open", ui.page.getByRole("row", { name: id }));
  };
  for (const [id, text] of [
    ["export-3", '{"percent":40}'],
    ["export-2", "/exports/2.csv"],
  ] as const) {
    await open(id);
    await ui.see(text);
    await ui.page.keyboard.press("Escape");
  }
  await open("paid-18");
  await ui.click("Remove");
  await ui.page.locator("dialog [type=submit]").click();
  await until("it is canceled", async () => (await jobs("id=paid-18"))[0].state === "canceled");

  await ui.go("/queues");
  await ui.page.getByRole("link", { name: "webhooks" }).click();
  await ui.click("Pause");
  await ui.submit();
  await ui.see("Resume");
  expect((await node.call("GET", "/v1/queues?name=webhooks")).items[0].status).toBe("paused");
  for (const topic of ["webhooks", "dlq.webhooks"])
    await node.call("DELETE", `/v1/topics/${topic}`);
  await ui.go("/queues");
  await node.call("DELETE", "/v1/groups/webhooks");
});

test("console: the Queues page shows dying jobs, and changing a queue adds no second one", async () => {
  const post = (verb: string, body: object) =>
    node.call("POST", `/v1/groups/senders/${verb}`, body);
  await node.call("PUT", "/v1/queues/hooks", { group: "senders", partitions: 1 });
  await node.call("POST", "/v1/topics/hooks/records", { records: [{ value: 1 }, { value: 2 }] });
  const { records } = await post("receive", { topic: "hooks", maxRecords: 2 });
  await post("reject", { receipts: records.map(({ receipt }: { receipt: string }) => receipt) });
  await ui.go("/groups");
  await ui.see("Has dead jobs");
  await ui.go("/queues");
  await ui.see(/hooks \(senders\)\s*.*Has dead jobs.*0\s*0\s*0\s*0\s*2/);
  expect(await ui.audit()).toEqual([]);

  await ui.click("Declare queue");
  await ui.fill({ Topic: "hooks", Attempts: "9", Order: "By key" });
  await ui.see("murmur2_random");
  await ui.page.keyboard.press("Enter");
  await ui.see('already has a queue with the group "senders"');
  await ui.page.keyboard.press("Escape");
  await ui.page.getByRole("link", { name: "hooks (senders)" }).click();
  await ui.click("Change");
  await ui.submit({ Attempts: "9" });
  await ui.see(/Attempts\s*9/);
  expect((await node.call("GET", "/v1/queues?name=hooks")).items).toMatchObject([
    { group: "senders", attempts: 9, orderBy: "none" },
  ]);

  await ui.click("Reset offsets");
  await ui.fill({ "Reset to": "earliest" });
  await ui.see("The reset repeats 2 finished jobs and skips no unfinished job.");
  await ui.page.keyboard.press("Escape");
  await ui.click("Delete");
  await ui.see(/2 dead/);
  await ui.submit({ 'Type "senders" to confirm': "senders" });
  await ui.see("No queues found");
  await node.call("DELETE", "/v1/topics/hooks");
});

test("console: a broker config takes a unit, and asks before it deletes records", async () => {
  await ui.go("/nodes/1/configuration?q=log.retention.ms");
  await ui.click("Edit");
  await ui.fill({ Value: "0s" });
  await ui.click("Save");
  await ui.see(/This deletes about [\d,]+ of the [\d,]+ records of orders, secret/);
  await ui.submit({ Value: "30d" });
  expect((await node.call("GET", "/v1/cluster/config")).items).toMatchObject([
    { value: "2592000000" },
  ]);
});

test("console: abort a transaction, import a file, and delete a topic after typing its name", async () => {
  await node.call("POST", "/v1/topics", { name: "scratch" });
  await node.leaveTransactionOpen("stuck", "scratch");
  await ui.go("/topics/scratch");
  await ui.see("1 record behind an open transaction");
  await ui.go("/transactions");
  await ui.click("Abort");
  await ui.submit();
  await ui.see("No open transactions");
  await ui.go("/topics/scratch");
  await ui.click("Produce");
  await ui.fill({ Source: "file" });
  await ui.scope
    .locator("[type=file]")
    .setInputFiles({ name: "a", mimeType: "", buffer: Buffer.from('{"value":1}\n{"value":2}\n') });
  await ui.submit();
  await ui.see(/^2 records$/);
  await ui.click("Delete");
  expect(await ui.scope.locator("[type=submit]").isDisabled()).toBe(true);
  await ui.submit({ 'Type "scratch" to confirm': "scratch" });
  await ui.see("2 topics");
});

test("console: a restricted user sees only what the ACLs allow", async () => {
  const alice = { username: "alice", password: "password-of-alice" };
  await ui.go("/security");
  await ui.click("Create user");
  await ui.submit({ Name: alice.username, Password: alice.password });
  await ui.go("/security/acls");
  await ui.click("Create ACL");
  await ui.scope.getByLabel("Read").check();
  await ui.submit({ User: "alice", "Resource name": "orders" });
  await ui.go("/security/quotas");
  await ui.click("Set quota");
  await ui.submit({ User: "alice", "Produce bytes/s": "1048576" });
  await ui.see("1 MiB");
  await ui.click("Log out admin");
  await ui.logIn(alice);
  await ui.see("Cluster status is restricted");
  for (const [path, text] of Object.entries({
    "/topics?internal=true": "1 topic ·",
    "/topics/secret": "Not authorized",
    "/groups": "No groups found",
    "/security/acls": "Not authorized",
    "/topics/orders/consumers": "No consumers",
    "/topics/orders?from=oldest": "needle",
  })) {
    await ui.go(path);
    await ui.see(text);
  }
  await ui.click("Produce");
  await ui.fill({ Value: '{"id":1,"note":""}' });
  await ui.click("Produce");
  await ui.see("Write", ui.page.getByRole("alert"));
});

test("console: tabs share a login and a logout, and a token logs in", async () => {
  await ui.page.keyboard.press("Escape");
  const tab = await ui.page.context().newPage();
  await tab.goto(`${node.base}/console/groups`, { timeout: 60_000 });
  await tab.getByText("Log out alice").click({ timeout: 60_000 });
  await ui.click("Use an access token");
  await tab.close();
  expect(await ui.page.evaluate(() => sessionStorage.length)).toBe(0);
  await ui.page.locator("textarea").fill(await issuer.token({ aud: "other" }));
  await ui.click("Log in");
  await ui.page.getByRole("alert").waitFor();
  await ui.page.locator("textarea").fill(`Bearer ${await issuer.token()}\n`);
  await ui.click("Log in");
  await ui.see("Log out admin");
});

test("console: a login that expires says so, and the next one returns to the page", async () => {
  await ui.click("Log out admin");
  await ui.click("Use an access token");
  expect(await ui.page.getByText("Your login has ended").count()).toBe(0);
  await ui.go("/topics/orders");
  // On a busy machine, a token can expire before it is used.
  for (let seconds = 2, isAccepted = false; !isAccepted; seconds *= 2) {
    const exp = Math.ceil(Date.now() / 1000) + seconds;
    await ui.page.locator("textarea").fill(await issuer.token({ exp }));
    const [response] = await Promise.all([ui.page.waitForResponse(/whoami/), ui.click("Log in")]);
    isAccepted = response.ok();
  }
  await ui.see("Your login has ended");
  await ui.logIn(admin);
  await ui.see("Live tail");
});

test("console: trim, add partitions and set a compatibility level", async () => {
  await ui.go("/topics/secret/partitions");
  await ui.click("Trim");
  await ui.submit({ "Delete all records before offset": "3" });
  await ui.click("Add partitions");
  await ui.submit({ "New total": "10" });
  const { items } = await node.call("GET", "/v1/topics/secret/partitions");
  expect([items.length, items[0].startOffset]).toEqual([10, 3]);
  await ui.go("/schemas/orders-value");
  await ui.see("BACKWARD");
  await ui.click("Compatibility");
  await ui.submit({ Level: "FULL" });
  await ui.see("FULL", ui.page.locator(".stats"));
});

test("console: a filtered tail reports its lag, and catches up without skipping", async () => {
  await ui.go("/topics/secret?from=live&filter=needle");
  await ui.see("Waiting for records");
  await ui.page.waitForResponse(/search/);
  const produced = Promise.withResolvers<void>();
  const shown = Promise.withResolvers<void>();
  const held = Promise.withResolvers<void>();
  // Without time to search, the node responds after one turn.
  await ui.page.route(/search/, async (route) => {
    const body = route.request().postDataJSON();
    held.resolve();
    await (body.ranges === undefined ? produced : shown).promise;
    await route.continue({ postData: { ...body, timeoutMs: 0 } });
  });
  await held.promise;
  const records = Array.from({ length: 5000 }, (_, i) => ({ value: i % 1000 ? "hay" : "needle" }));
  await node.call("POST", "/v1/topics/secret/records?partition=1", { records });
  produced.resolve();
  await ui.see("4,900 records behind");
  await ui.page.unrouteAll({ behavior: "ignoreErrors" }).then(shown.resolve);
  await ui.see("5 records · 5,000 scanned · 5,000 arrived");
  await ui.see(/^Live$/);
});

test("console: a key lookup names its partitioner, and can search all partitions", async () => {
  await node.call("POST", "/v1/topics", { name: "mixed", partitions: 10 });
  await node.call("POST", "/v1/topics/mixed/records", { key: "k", value: "stray", partition: 7 });
  await ui.go("/topics/mixed");
  await ui.fill({ Match: "key", Filter: "k" });
  await ui.page.keyboard.press("Enter");
  await ui.see("stray");
  await ui.fill({ Partitioner: "murmur2" });
  await ui.see(/Searching only partition 2, assuming the murmur2 partitioner/);
  await ui.see("No matching records");
  await ui.click("Search all partitions");
  await ui.see("stray");
});

test("console: a keyed topic can be created, and a trim says what happens to its keys", async () => {
  await ui.go("/topics");
  await ui.click("Create topic");
  await ui.fill({ Name: "accounts", Partitions: "1" });
  await ui.scope.getByLabel("Order by key").check();
  await ui.submit();
  await ui.see("No records");
  await node.call("POST", "/v1/topics/accounts/records", { key: "k", value: 1 });
  // A queue on a ledger does not end the reminder.
  await node.call("PATCH", "/v1/topics/accounts", {
    config: { "pyralog.queue.holds": "postings" },
  });
  await ui.go("/topics/accounts/partitions");
  await ui.click("Trim");
  await ui.fill({ "Delete all records before offset": "1" });
  await ui.see(/accounts is keyed/);
  await ui.page.keyboard.press("Escape");
});

test("console: a mirrored topic shows its progress, and why it has stopped", async () => {
  await using stack = new AsyncDisposableStack();
  const source = stack.adopt(await Server.start(), (each) => each.dispose());
  const client = stack.use(new Client({ bootstrap: [source.address] }));
  await client.admin.createTopic({ name: "standby" });
  await client.producer().send({ topic: "standby", value: "copied" });
  const mirror = new RunningCli(
    ["mirror", "--from", source.address, "-b", node.server.address, "--username", admin.username],
    { env: { PYRALOG_PASSWORD: admin.password } },
  );
  stack.defer(() => mirror.signal("SIGKILL"));
  await ui.go("/topics");
  await ui.see("synced", ui.page.getByLabel("Mirrored topics"));
  expect(await ui.audit()).toEqual([]);
  await client.admin.deleteTopic("standby");
  await ui.go("/topics/standby");
  await ui.see("Read-only mirror: stopped");
  await ui.see("the topic was deleted in the source");
  await node.call("DELETE", "/v1/topics/standby");
});

test("console: delete a group, a subject, a quota, an ACL and a user", async () => {
  for (const [path, before, after] of [
    [`/groups/${encodeURIComponent(`a/b?${markup}`)}`, "Total lag", "No groups found"],
    ["/schemas/orders-value", "Compare with", "No subjects found"],
    ["/security/quotas", "1 MiB", "No quotas"],
    ["/security/acls", "User:alice", "No ACLs found"],
  ] as const) {
    await ui.go(path);
    await ui.see(before);
    await ui.click("Delete");
    await ui.submit();
    await ui.see(after);
  }
  await ui.go("/security");
  await ui.click("Delete", ui.page.getByRole("row", { name: "alice" }));
  await ui.submit();
  expect((await node.call("GET", "/v1/users")).items).toMatchObject([{ name: "admin" }]);
});

test("[long] console: the demo recovers from a killed, a partitioned and a paused node", async () => {
  await ui.page.close();
  await using demo = await startDev("--demo");
  const foreign = await send(`${demo.base}/dev/kill/1`, "POST", undefined, {
    origin: "http://example.com",
  });
  expect(foreign.status).toBe(403);
  type Row = { partition: number; leader: number; endOffset: number };
  let rows: Row[] = [];
  const waitFor = (what: string, test: (row: Row) => boolean) =>
    until(what, async () => {
      await Bun.sleep(250);
      rows = (await get(`${demo.base}/v1/topics/orders/partitions`)).body.items ?? [];
      return rows.some(test);
    });
  // Node 1 also serves the console's requests.
  await waitFor(
    "node 1 leads a partition with records",
    (row) => row.leader === 1 && row.endOffset > 0,
  );
  const partition = rows.findIndex((row) => row.leader === 1 && row.endOffset > 0);
  ui = await ConsolePage.open(
    browser,
    demo.base,
    `/console/topics/orders/placement?partition=${partition}`,
  );
  const single = `${demo.base}/v1/topics/single`;
  await send(
    `${demo.base}/v1/topics`,
    "POST",
    { name: "single", partitions: 6, replicationFactor: 1 },
    jsonType,
  );
  const records = Array.from({ length: 6 }, (_, i) => ({ partition: i, value: "readable" }));
  await send(`${single}/records`, "POST", { records }, jsonType);
  const panel = (id: number) => ui.page.getByRole("group", { name: `Node ${id}` });
  await ui.click("Kill", panel(1));
  await ui.page
    .locator(".epoch")
    .last()
    .getByRole("img", { name: /Led by node [23]/ })
    .waitFor();
  await ui.see("offline", ui.page.locator(".lanes"));
  await ui.see(/Quorum 2 of 3: Each record goes to 3 nodes/, ui.page.locator(".terms"));
  await waitFor("there is a new leader", (row) => row.partition === partition && row.leader > 1);
  const end = rows[partition]?.endOffset ?? 0;
  await waitFor(
    "the demo produces again",
    (row) => row.partition === partition && row.endOffset > end,
  );
  // An offline partition does not hide the rest of its topic.
  await ui.go("/topics/single/partitions");
  await ui.see(/^offline$/);
  await ui.go("/topics/single");
  await ui.see(/partitions? unavailable/);
  await ui.see("readable");
  // A rebalance cannot finish while a node is fenced.
  await send(`${demo.base}/v1/cluster/rebalance`, "POST");
  await ui.go("/nodes");
  await ui.see("node 1 to return");
  await ui.click("Stop");
  await ui.submit();
  await ui.see("canceled");
  await ui.go("");
  await ui.see("The cluster is unavailable");
  // `clicks` has two replicas, so a write in flight can make it wait for node 1.
  for (const topic of ["single", "clicks"]) await send(`${demo.base}/v1/topics/${topic}`, "DELETE");
  await ui.see("The cluster is degraded");
  await ui.click("Start");
  await ui.see("The cluster is healthy");
  for (const [fault, remedy] of [
    ["Partition", "Heal network"],
    ["Pause", "Resume"],
  ] as const) {
    await ui.click(fault, panel(1));
    await ui.see("2 of 3");
    await ui.click(remedy);
    await ui.see("The cluster is healthy");
  }
  await ui.go("/nodes");
  await ui.click("Drain");
  await ui.submit();
  await ui.see("cannot finish draining");
  await ui.click("Undrain");
  await ui.submit();
  await ui.page.close();
}, 280_000);
