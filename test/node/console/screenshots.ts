// Visits every page in both themes at laptop and phone widths. Fails on a serious axe-core finding or
// horizontal overflow, and saves screenshots in .cache/console. `--docs` also updates docs/console.

import { copyFileSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { admin } from "../../harness/servers/secured.ts";
import { cacheDir, root } from "../../harness/tools/tools.ts";
import { ConsolePage, launch } from "./browser.ts";
import { startDemo } from "./demo.ts";
import { startProvider } from "./oidc_provider.ts";
import { startSecured } from "./secured.ts";

const folder = join(cacheDir, "console");
const findings: string[] = [];
const published = { overview: "light", records: "light", placement: "dark", schema: "dark" };

async function capture(ui: ConsolePage, name: string, text: string): Promise<void> {
  await ui.see(text);
  const variants = [
    ["phone", 390, "light"],
    ["phone", 390, "dark"],
    ["laptop", 1366, "dark"],
    ["laptop", 1366, "light"],
  ] as const;
  for (const [device, width, colorScheme] of variants) {
    const label = `${name}-${device}-${colorScheme}`;
    await ui.page.setViewportSize({ width, height: 900 });
    await ui.page.emulateMedia({ colorScheme });
    await ui.page.locator(`[data-theme=${colorScheme}]`).waitFor();
    // Contrast depends on the theme and structure on the width, so two variants cover both.
    if ((device === "phone") === (colorScheme === "light"))
      findings.push(...(await ui.audit()).map((finding) => `${label}: ${finding}`));
    await ui.page.screenshot({ path: join(folder, `${label}.png`), caret: "initial" });
    if (await ui.page.evaluate("document.documentElement.scrollWidth > innerWidth"))
      findings.push(`${label}: overflows`);
  }
  findings.push(...ui.errors.splice(0));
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
  {
    const provider = await startProvider();
    await using node = await startSecured(provider.settings);
    provider.register(node.base);
    const ui = await ConsolePage.open(browser, node.base);
    await node.call("POST", "/v1/topics", { name: "orders" });
    await node.leaveTransactionOpen("checkout-1", "orders");
    await node.createQueue("workers", "jobs");
    await node.call("PATCH", "/v1/quotas", {
      entity: { user: "alice" },
      values: { producer_byte_rate: 2 ** 20 },
    });
    const acl = { principal: "User:alice", host: "*", operation: "Read", permission: "Allow" };
    await node.call("POST", "/v1/acls", {
      acls: [{ ...acl, resourceType: "Topic", resourceName: "orders", patternType: "Literal" }],
    });
    await capture(ui, "login", "Log in with single sign-on");
    await ui.logIn(admin);
    await visit(ui, [
      ["users", "/security", "Password"],
      ["acls", "/security/acls", "User:alice"],
      ["quotas", "/security/quotas", "1 MiB"],
      ["transactions", "/transactions", "10 min"],
      ["queue", "/groups/workers", "In flight"],
      ["create", "/topics", "Other configs", "Create topic"],
      ["produce", "/topics/orders", "Headers", "Produce"],
      ["config", "/topics/orders/configuration", "cleanup.policy"],
    ]);
    await ui.page.close();
    provider.stop();
  }
  await using demo = await startDemo();
  const ui = await ConsolePage.open(browser, demo.base);
  // Lets the charts fill.
  await Bun.sleep(30_000);
  await visit(ui, [
    ["overview", "", "healthy"],
    ["topics", "/topics", "KiB"],
    ["records", "/topics/orders?mode=cel&filter=value.total > 100", "product"],
    [
      "lookup",
      "/topics/orders?mode=key&filter=customer-4&from=time&at=2020-01-01T00:00:00Z",
      "assuming",
    ],
    ["record", "/topics/payments?record=0:0", "orderId"],
    ["consumers", "/topics/orders/consumers", "billing"],
    ["groups", "/groups", "payments"],
    ["reset", "/groups/billing", "Replays", "Reset offsets"],
    ["group", "/groups/billing", "billing-1"],
    ["schemas", "/schemas", "AVRO"],
    ["schema", "/schemas/payments-value?compare=1", "currency"],
    ["remote", "/topics/orders/placement", "Remote only"],
  ]);
  await ui.click("Kill");
  await visit(ui, [
    ["degraded", "", "degraded"],
    ["partitions", "/topics/orders/partitions", "out of sync"],
    ["placement", "/topics/clicks/placement", "fenced"],
  ]);
  await ui.click("Start");
  await visit(ui, [
    ["nodes", "/nodes", "In sync"],
    ["node", "/nodes/1", "log.cleanup.policy"],
    ["rebalance", "/nodes", "→", "Rebalance"],
  ]);
  await ui.page.close();
}
if (process.argv.includes("--docs")) {
  mkdirSync(join(root, "docs/console"), { recursive: true });
  for (const [name, theme] of Object.entries(published))
    copyFileSync(
      join(folder, `${name}-laptop-${theme}.png`),
      join(root, `docs/console/${name}.png`),
    );
}
console.error(findings.join("\n") || `no findings; the screenshots are in ${folder}`);
process.exit(findings.length === 0 ? 0 : 1);
