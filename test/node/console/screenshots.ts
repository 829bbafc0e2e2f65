// Visits every page in both themes at four sizes, also while nodes are down. Fails on a serious
// axe-core finding or clipped content, and saves screenshots in .cache/console. Arguments select the
// parts `secured`, `queues`, `healthy` and `failing`. `--docs` also updates docs/console.

import { copyFileSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { admin } from "../../harness/servers/secured.ts";
import { cacheDir, root } from "../../harness/tools/tools.ts";
import { ConsolePage, launch } from "./browser.ts";
import { startDev } from "./dev.ts";
import { startProvider } from "./oidc_provider.ts";
import { TestQueue } from "./queue_screens.ts";
import { startSecured } from "./secured.ts";

const folder = join(cacheDir, "console");
let findingCount = 0;
const published = {
  overview: "light",
  "topics-one-down": "light",
  groups: "light",
  node: "dark",
  records: "light",
  placement: "dark",
  schema: "dark",
  queue: "light",
};
const parts = process.argv.slice(2).filter((each) => !each.startsWith("--"));
const isWanted = (part: string) => parts.length === 0 || parts.includes(part);

/** Prints at once, so that a run that fails later still shows what it has found. */
function report(label: string, findings: readonly string[]): void {
  findingCount += findings.length;
  for (const finding of findings) console.error(`${label}: ${finding}`);
}

async function capture(ui: ConsolePage, name: string, text: string): Promise<void> {
  await ui.see(text);
  const subject = ui.scope.getByText(text).filter({ visible: true }).first();
  // Contrast depends on the theme and structure on the width, so two audits cover both.
  const variants = [
    [390, 660, "light", true],
    [800, 860, "light", false],
    [1366, 650, "light", false],
    [1280, 860, "dark", true],
    [1280, 860, "light", false],
  ] as const;
  for (const [width, height, colorScheme, isAudited] of variants) {
    const label = `${name}-${width}-${colorScheme}`;
    await ui.page.setViewportSize({ width, height });
    await ui.page.emulateMedia({ colorScheme });
    await ui.page.locator(`[data-theme=${colorScheme}]`).waitFor();
    // On a phone, a table may scroll sideways.
    const clipped = (await ui.findClipped()).filter((each) => width > 390 || /^HTML/.test(each));
    const found = [...clipped, ...(isAudited ? await ui.audit() : [])];
    report(label, found);
    // A narrow table may have hidden the text.
    if (height < 860 && (await subject.count()) > 0) await subject.scrollIntoViewIfNeeded();
    else await ui.page.evaluate(() => scrollTo(0, 0));
    await ui.page.screenshot({ path: join(folder, `${label}.png`), caret: "initial" });
  }
  report(name, ui.errors.splice(0));
}

type Visit = readonly [name: string, path: string, text: string, button?: string];

async function visit(ui: ConsolePage, visits: readonly Visit[]): Promise<void> {
  for (const [name, path, text, button] of visits) {
    await ui.go(path);
    if (button !== undefined) await ui.click(button);
    await capture(ui, name, text);
    if (button !== undefined) await ui.page.keyboard.press("Escape");
  }
}

{
  await using browser = await launch();
  if (isWanted("secured")) {
    const provider = await startProvider();
    await using node = await startSecured({
      ...provider.settings,
      "kafka.transaction_partition_verification_enable": "false",
    });
    provider.register(node.base);
    const ui = await ConsolePage.open(browser, node.base);
    for (const name of ["orders", "reminders"]) await node.call("POST", "/v1/topics", { name });
    await node.leaveTransactionOpen("checkout-1", "orders");
    await node.leaveTransactionHanging("orders");
    await node.call("POST", "/v1/topics/reminders/records?delayMs=3600000", { value: "call back" });
    await node.call("PATCH", "/v1/quotas", {
      entity: { user: "alice" },
      values: { producer_byte_rate: 2 ** 20 },
    });
    const acl = { principal: "User:alice", host: "*", operation: "Read", permission: "Allow" };
    await node.call("POST", "/v1/acls", {
      acls: [{ ...acl, resourceType: "Topic", resourceName: "orders", patternType: "Literal" }],
    });
    await node.storeIneffectiveRules();
    await capture(ui, "login", "Log in with single sign-on");
    await ui.logIn(admin);
    await visit(ui, [
      ["users", "/security", "Password"],
      ["acls", "/security/acls", "User:alice"],
      ["quotas", "/security/quotas", "1 MiB"],
      ["transactions", "/transactions", "10 min"],
      ["hanging", "/transactions", "orders/0"],
      ["create-acl", "/security/acls", "Resource name", "Create ACL"],
      ["set-quota", "/security/quotas", "Client ID", "Set quota"],
      ["delayed", "/topics/reminders/delayed", "call back"],
      ["create", "/topics", "Other configs", "Create topic"],
      ["produce", "/topics/orders", "Headers", "Produce"],
      ["config", "/topics/orders/configuration", "cleanup.policy"],
    ]);
    await ui.page.close();
    provider.stop();
  }
  if (isWanted("queues")) {
    await using node = await startSecured();
    const ui = await ConsolePage.open(browser, node.base);
    await node.createQueue("workers", "jobs");
    await node.createStuckQueue("webhooks");
    const webhooks = await TestQueue.declare(node, "webhooks");
    const reason = "Error: status 410 from https://hooks.example.com/orders: this endpoint is gone";
    for (const id of ["paid-19", "paid-20"]) await webhooks.send(id, `owner-of-${id}`);
    await webhooks.settle("reject", 2, { reason });
    await webhooks.send("remind-17", "alice", "&delayMs=3600000");
    await webhooks.produce(1, "?id=nightly&everyMs=86400000");
    const imports = await TestQueue.declare(node, "imports");
    const config = { "pyralog.share.unattended.ms": "1000" };
    await node.call("PATCH", "/v1/groups/imports/config", { config });
    await imports.produce(200);
    await ui.logIn(admin);
    await visit(ui, [
      ["queues", "/queues", "No worker"],
      ["queue-overview", "", "Queues that need attention"],
      ["unattended", "/queues/imports", "Oldest job"],
      ["queue", "/queues/webhooks", "Deleted unfinished"],
      ["find-jobs", "/queues/webhooks?q=alice", "Remove 3 listed jobs"],
      ["remove-jobs", "/queues/webhooks?q=alice", "remind-17", "Remove 3 listed jobs"],
      ["dead-jobs", "/queues/webhooks", "Delete 2 listed dead jobs"],
      ["job", "/queues/webhooks", "status 503", "Open"],
      ["change-queue", "/queues/workers", "Rate limit", "Change"],
      ["declare", "/queues", "Order", "Declare queue"],
      ["clear-queue", "/queues/webhooks", "What this does", "Clear"],
      ["delete-queue", "/queues/webhooks", "What this does", "Delete"],
      ["delete-topic", "/topics/webhooks", "What this does", "Delete"],
      ["reset-queue", "/queues/imports", "Reset to", "Reset offsets"],
    ]);
    await ui.page.close();
  }
  if (isWanted("healthy") || isWanted("failing")) {
    await using demo = await startDev("--demo");
    const ui = await ConsolePage.open(browser, demo.base);
    // Lets the charts fill.
    await Bun.sleep(20_000);
    if (isWanted("healthy"))
      await visit(ui, [
        ["topics", "/topics?sort.topics=-records", "KiB"],
        ["records", "/topics/orders?mode=cel&filter=value.total > 100", "product"],
        [
          "lookup",
          "/topics/orders?mode=key&filter=customer-4&from=time&at=2020-01-01T00:00:00Z",
          "assuming",
        ],
        ["record", "/topics/payments?record=0:0", "orderId"],
        ["consumers", "/topics/orders/consumers", "billing"],
        ["groups", "/groups?sort.groups=-lag", "payments"],
        ["reset", "/groups/billing", "Replays", "Reset offsets"],
        ["group", "/groups/billing", "billing-1"],
        ["schemas", "/schemas", "AVRO"],
        ["schema", "/schemas/payments-value?compare=1", "currency"],
        ["remote", "/topics/orders/placement", "Remote only"],
        ["traffic", "/topics/orders/traffic", "Throughput"],
        ["nodes", "/nodes", "In sync"],
        ["node", "/nodes/1", "In sync"],
        ["node-config", "/nodes/1/configuration", "log.cleanup.policy"],
        ["rebalance", "/nodes", "→", "Rebalance"],
        ["overview", "", "The cluster is healthy"],
      ]);
    if (isWanted("failing")) {
      await ui.go("");
      await ui.click("Kill");
      await visit(ui, [
        ["overview-one-down", "", "node 1 is offline"],
        ["topics-one-down", "/topics?sort.topics=-status", "They leave out"],
        ["groups-one-down", "/groups", "payments"],
        ["partitions", "/topics/orders/partitions", "out of sync"],
        ["placement", "/topics/clicks/placement", "offline"],
        ["node-one-down", "/nodes/1", "__consumer_offsets"],
      ]);
      await ui.go("");
      await ui.click("Kill");
      await visit(ui, [
        ["overview-two-down", "", "nodes 1 and 2 are offline"],
        ["topics-two-down", "/topics", "nodes 1 and 2"],
        ["topic-two-down", "/topics/orders/traffic", "Throughput"],
        ["groups-two-down", "/groups", "coordinators are unavailable"],
        ["nodes-two-down", "/nodes", "offline"],
        ["node-two-down", "/nodes/2/configuration", "Only the node itself"],
      ]);
    }
    await ui.page.close();
  }
}
if (process.argv.includes("--docs")) {
  mkdirSync(join(root, "docs/console"), { recursive: true });
  for (const [name, theme] of Object.entries(published))
    copyFileSync(join(folder, `${name}-1280-${theme}.png`), join(root, `docs/console/${name}.png`));
}
console.error(`${findingCount} findings; the screenshots are in ${folder}`);
process.exit(findingCount === 0 ? 0 : 1);
