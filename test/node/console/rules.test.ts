// The console's forms that change access, offsets and transactions mean what the CLI means.

import { afterAll, afterEach, beforeAll, expect, test } from "bun:test";
import type { Browser } from "playwright-core";
import { cli } from "../../harness/process/cli.ts";
import { admin, basic, createUser } from "../../harness/servers/secured.ts";
import { until } from "../../harness/until.ts";
import { send } from "../http/http.ts";
import { ConsolePage, launch } from "./browser.ts";
import { startSecured } from "./secured.ts";

const env = { PYRALOG_USER: admin.username, PYRALOG_PASSWORD: admin.password };
let browser: Browser;
let node: Awaited<ReturnType<typeof startSecured>>;
let ui: ConsolePage;

beforeAll(async () => {
  [browser, node] = await Promise.all([
    launch(),
    startSecured({ "kafka.transaction_partition_verification_enable": "false" }),
  ]);
  await node.call("POST", "/v1/topics", { name: "secret", partitions: 3 });
  const records = Array.from({ length: 30 }, (_, i) => ({ partition: i % 3, value: i }));
  await node.call("POST", "/v1/topics/secret/records", { records });
  ui = await ConsolePage.open(browser, node.base);
  await ui.logIn(admin);
  await ui.see("Log out admin");
}, 600_000);

afterEach(() => expect(ui.errors.splice(0)).toEqual([]));

afterAll(() => Promise.all([browser.close(), node.server.dispose()]));

/** Submits the open dialog, and expects it to stay open with this error. */
async function seeRejection(values: Record<string, string>, error: string): Promise<void> {
  await ui.fill(values);
  await ui.page.locator("dialog [type=submit]").click();
  await ui.see(error, ui.scope.getByRole("alert"));
}

test("console: a Deny of a prefix denies, and a rule that can never match is rejected", async () => {
  const alice = await createUser(node.server, "alice");
  const acl = { principal: "alice", operation: "Read", resourceType: "Topic", resourceName: "*" };
  await node.call("POST", "/v1/acls", { acls: [acl] });
  const read = () => send(`${node.base}/v1/topics/secret/records`, "GET", undefined, basic(alice));
  expect((await read()).status).toBe(200);
  await ui.go("/security/acls");
  await ui.click("Create ACL");
  await ui.scope.getByLabel("Read").check();
  const deny = { User: "alice", Permission: "Deny", "Resource name": "sec*" };
  await seeRejection({ ...deny, Host: "localhost" }, "matches no client");
  await ui.submit({ Host: "*" });
  expect((await read()).status).toBe(403);
  for (const [search, count] of [
    ["sec*", 2],
    ["secrets", 2],
    ["orders", 1],
    ["Deny", 1],
  ] as const) {
    await ui.fill({ "Search ACLs": search });
    const rows = ui.page.getByRole("row", { name: "User:alice" });
    await until(`${count} ACLs are found`, async () => (await rows.count()) === count);
  }
  await ui.click("Delete");
  await ui.see('Topic sec*, which is every name that starts with "sec"');
  await ui.click("Cancel");

  await ui.go("/security/quotas");
  await ui.click("Set quota");
  await seeRejection({ User: "alic ", "Produce bytes/s": "1000000000" }, "a space at one end");
  await ui.see('did you mean "alice"');
  await ui.submit({ User: "*" });
  expect((await node.call("GET", "/v1/quotas")).items).toMatchObject([{ entity: { user: "*" } }]);

  await ui.go("/security");
  await ui.click("Create user");
  await seeRejection({ Name: "User:carol", Password: "password-of-carol" }, 'use "carol"');
  await seeRejection(
    { Name: "carol", Password: "short" },
    "A password needs at least 8 characters.",
  );
  await ui.click("Cancel");
});

test("console: stored rules that can never match are pointed out, also by doctor, and deleted", async () => {
  const [deny] = (await node.call("GET", "/v1/acls?permission=Deny")).items;
  await node.storeIneffectiveRules();
  const doctor = await cli(["doctor", "-b", node.server.address], { env });
  expect(doctor.out).toMatch(/ACL Deny User:alice to Read +bad +no topic matches "sec\*"/);
  expect(doctor.out).toMatch(/quota user="\*" +warn/);

  for (const [page, noun, row] of [
    ["acls", "ACL", "No effect"],
    ["quotas", "quota", "2 KiB"],
  ] as const) {
    await ui.go(`/security/${page}`);
    await ui.see(`1 ${noun} can never match`);
    await ui.click("Delete", ui.page.getByRole("row", { name: row }));
    await ui.submit();
    await ui.page.getByText("can never match").waitFor({ state: "detached" });
  }
  expect((await node.call("GET", "/v1/acls?permission=Deny")).items).toEqual([deny]);
  expect((await node.call("GET", "/v1/quotas")).items).toMatchObject([{ entity: { user: "*" } }]);
});

test("console: a group that no URL can name leads to an explanation, and never to another resource", async () => {
  await node.call("PUT", "/v1/queues/dots", { group: "..", deadLetterTopic: "dlq.dots" });
  await ui.go("/groups");
  await ui.page.getByRole("link", { name: "..", exact: true }).click();
  await ui.see('A URL cannot contain the name ".."');
});

test("console: a reset covers the partitions without a commit, and its preview follows the log", async () => {
  const offsets = [{ topic: "secret", partition: 0, offset: 2 }];
  await node.call("PUT", "/v1/groups/slow/offsets", { offsets });
  await ui.go("/groups");
  await ui.see("≥ 8");
  await ui.go("/groups/slow");
  await ui.click("Reset offsets");
  await ui.fill({ "Reset to": "latest" });
  await ui.see("Skips 8");
  await node.call("POST", "/v1/topics/secret/records", { partition: 0, value: 0 });
  await ui.see("Skips 9");
  await ui.submit();
  expect((await node.call("GET", "/v1/groups/slow/lag")).items).toMatchObject(
    [11, 10, 10].map((committed) => ({ committed })),
  );
});

test("console: an abort spares the producer's next transaction", async () => {
  await node.leaveTransactionOpen("billing", "secret");
  await ui.go("/transactions?q=nothing");
  await ui.see("No matching transactions");
  await ui.fill({ "Search IDs and topics": "secret" });
  await ui.click("Abort");
  await ui.see("has written to");
  const seen = await node.call("GET", "/v1/transactions/billing");
  // The list must not close the dialog between the two transactions.
  const list = /\/v1\/transactions\?/;
  await ui.page.route(list, (route) => route.abort());
  await node.leaveTransactionOpen("billing", "secret");
  await ui.page.unroute(list);
  await seeRejection({}, "has begun another");
  const current = await node.call("GET", "/v1/transactions/billing");
  expect([current.state, current.startedAt === seen.startedAt]).toEqual(["Ongoing", false]);
  await ui.click("Cancel");
  await ui.click("Abort");
  await ui.submit();
  await ui.see("No open transactions");
  await ui.go("/transactions?all=true");
  await ui.see("None open", ui.page.getByRole("row", { name: "billing" }));
});

test("console: a transaction that no coordinator knows is listed", async () => {
  await node.leaveTransactionHanging("secret");
  await ui.go("/transactions");
  await ui.page.getByRole("row", { name: "secret/0" }).waitFor();
  const stranger = basic(await createUser(node.server, "stranger"));
  const { body } = await send(`${node.base}/v1/hanging-transactions`, "GET", undefined, stranger);
  expect(body.items).toEqual([]);
});

test("console: an administrator does not delete itself, and neither does the CLI", async () => {
  await ui.go("/security");
  await ui.click("Delete", ui.page.getByRole("row", { name: "admin" }));
  await seeRejection({}, "may be the last administrator");
  await ui.click("Cancel");
  const { err } = await cli(["user", "delete", "admin", "--yes", "-b", node.server.address], {
    env,
  });
  expect(err).toContain("may be the last administrator");
  const acl = { operation: "Alter", resourceType: "Cluster", resourceName: "kafka-cluster" };
  await node.call("POST", "/v1/acls", { acls: [{ ...acl, principal: "admin" }] });
  await ui.go("/security/acls");
  await ui.click("Delete", ui.page.getByRole("row", { name: "User:admin" }));
  await seeRejection({}, "the last ACL that allows Alter on the cluster");
  await ui.click("Cancel");
  const deletion = await cli(["acl", "delete", "admin", "-y", "-b", node.server.address], { env });
  expect(deletion.err).toContain("the last ACL");
});

test("console: min.insync.replicas above the replication factor is confirmed, and is not healthy", async () => {
  await ui.go("/topics");
  await ui.click("Create topic");
  await ui.fill({ Name: "strict", "Other configs": "min.insync.replicas=2" });
  await ui.click("Create");
  await ui.see("every produce with acks=all will be rejected");
  await ui.submit({ "Other configs": "" });
  await ui.go("/topics/strict/configuration?q=min.insync.replicas");
  await ui.click("Edit");
  await ui.fill({ Value: "2" });
  await ui.click("Save");
  await ui.see("every produce with acks=all will be rejected");
  expect((await node.call("GET", "/v1/topics/strict")).config).toEqual({});
  await ui.submit();
  await ui.see("Rejects writes");
  await node.call("DELETE", "/v1/topics/strict");
});

test("console: a changed password ends the login, and the form says why", async () => {
  await ui.go("/security");
  await ui.click("Password", ui.page.getByRole("row", { name: "admin" }));
  await ui.fill({ Password: admin.password });
  await ui.click("Save");
  await ui.see("Your login has ended");
  await ui.logIn(admin);
  await ui.see("Log out admin");
});

test("console: Log out ends the token", async () => {
  const request = await ui.page.waitForRequest(/\/v1\//);
  const headers = { authorization: request.headers()["authorization"] ?? "" };
  const whoami = () => send(`${node.base}/v1/whoami`, "GET", undefined, headers);
  expect((await whoami()).status).toBe(200);
  await ui.click("Log out admin");
  await ui.page.getByLabel("Username").waitFor();
  expect((await whoami()).status).toBe(401);
});
