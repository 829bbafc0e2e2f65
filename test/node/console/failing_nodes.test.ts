// The questions that an operator brings to the console, on three nodes that die one after another.
// The tests share one page and build on each other.

import { afterAll, afterEach, beforeAll, expect, test } from "bun:test";
import type { Browser } from "playwright-core";
import { Client } from "../../../src/client/client.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { until } from "../../harness/until.ts";
import { get, send } from "../http/http.ts";
import { ConsolePage, launch } from "./browser.ts";

let browser: Browser;
let cluster: Cluster;
let base: string;
let ui: ConsolePage;
/** The descriptions of the charts while all nodes were up, which name their peaks. */
let peaks: (string | null)[];

const recordCounts = { large: 900, single: 30, small: 3 };
const row = (name: string) =>
  ui.page.getByRole("row").filter({ has: ui.page.getByRole("link", { name, exact: true }) });
const stat = (name: string) =>
  ui.page.locator(".stats > div", { has: ui.page.getByText(name, { exact: true }) }).locator("dd");

function seeFirst(table: string, name: string): Promise<void> {
  return ui.see(name, ui.page.getByRole("table", { name: table }).locator("[aria-rowindex='2']"));
}

/** Reloads the pages, so that the browser has no samples of its own. */
async function readPeaks(): Promise<(string | null)[]> {
  const labels = [];
  for (const path of ["", "/nodes/3", "/topics/large/traffic"]) {
    await ui.page.goto(`${base}/console${path}`);
    const chart = ui.page.getByRole("img", { name: /^Records per second.* [1-9]/ });
    labels.push(await chart.getAttribute("aria-label"));
  }
  return labels;
}

async function kill(node: number): Promise<void> {
  process.kill(cluster.server(node).pid, "SIGKILL");
  await cluster.server(node).exited;
}

async function waitForSamples(count: number): Promise<void> {
  const sampleCount = async () => (await get(`${base}/v1/topics/large/traffic`)).body.items.length;
  const wanted = (await sampleCount()) + count;
  await until("the nodes have sampled their traffic", async () => {
    await Bun.sleep(500);
    return (await sampleCount()) >= wanted;
  });
}

beforeAll(async () => {
  const node = { "server.http_addr": "127.0.0.1:0" };
  [browser, cluster] = await Promise.all([launch(), Cluster.start(3, { node })]);
  base = /HTTP\s+(http:\S+)/.exec(cluster.server(1).log())?.[1] ?? "";
  for (const name of Object.keys(recordCounts)) {
    const replicationFactor = name === "single" ? 1 : 3;
    await send(`${base}/v1/topics`, "POST", { name, partitions: 3, replicationFactor });
  }
  await using client = new Client({ bootstrap: [cluster.server(1).address] });
  // More groups than the table renders at once. A reset could not commit ahead of the records.
  for (let i = 10; i < 50; i += 1) {
    const [topic, offset] = i === 47 ? ["large", 0] : i === 48 ? ["single", 9] : ["small", 1];
    const offsets = [0, 1, 2].map((partition) => ({ topic, partition, offset }));
    await client.admin.groups.commit(`app-${i}`, offsets);
  }
  ui = await ConsolePage.open(browser, base, "/console/topics");
  await ui.page.setViewportSize({ width: 1280, height: 800 });
  await waitForSamples(2);
  for (const [name, length] of Object.entries(recordCounts)) {
    // The one replica of "single" must stay smaller than the three of "small".
    const valueOf = (i: number) => (name === "single" ? i : `record ${i}`);
    const records = Array.from({ length }, (_, i) => ({ partition: i % 3, value: valueOf(i) }));
    await send(`${base}/v1/topics/${name}/records`, "POST", { records });
  }
}, 600_000);

afterEach(() => expect(ui.errors.splice(0)).toEqual([]));

afterAll(() => Promise.all([browser.close(), cluster.dispose()]));

test("console: topics have a status, records and rates, and the overview counts the same", async () => {
  await ui.see(/^[1-9][\d.]*$/, row("large").locator("a[href$='/traffic']"));
  await ui.see("Cluster healthy");
  await ui.see("Healthy", row("large"));
  await ui.see(/^900$/, row("large"));
  await ui.see("3 topics · 9 partitions");
  await ui.click("Local size");
  await ui.click("Local size");
  await seeFirst("Topics", "single");
  await ui.go("");
  await ui.see(/^3$/, stat("Topics"));
  await ui.see(/^9$/, stat("Partitions"));
});

test("console: groups sort across all rows, and the URL keeps the order", async () => {
  await ui.go("/groups");
  await ui.click("Lag");
  await seeFirst("Groups", "app-47");
  await ui.page.reload();
  await seeFirst("Groups", "app-47");
  await ui.see(/^900$/, row("app-47"));
  await ui.click("Lag");
  await seeFirst("Groups", "app-10");
  // Only the rows in view have loaded their status so far.
  await ui.click("Status");
  await seeFirst("Groups", "app-47");
  await ui.see("No members", row("app-47"));
});

test("console: a node shows what it does, and hides the configs without effect", async () => {
  await ui.go("/nodes/3");
  await ui.see("active", stat("State"));
  await ui.see(/^0$/, stat("Out of sync"));
  for (const name of ["Disk", "Memory pools"]) await ui.see(/of [\d.]+ [MGT]iB/, stat(name));
  await ui.see("In sync", row("large"));
  await ui.see(/[\d.]+ ms.*bit\/s/s, row("Node 1"));
  await ui.page.getByRole("link", { name: "Configuration" }).click();
  await ui.see("log.cleanup.policy");
  expect(await ui.page.getByText("No effect:").count()).toBe(0);
  await ui.page.getByLabel(/configs without effect/).check();
  await ui.see("No effect:");
});

test("console: the Drain buttons and a record's value fit a small window", async () => {
  for (const width of [800, 1280]) {
    await ui.page.setViewportSize({ width, height: 800 });
    for (const [path, text] of Object.entries({
      "/nodes": "In sync",
      "/topics/small": "record 1",
    })) {
      await ui.go(path);
      await ui.see(text);
      expect(await ui.findClipped()).toEqual([]);
    }
  }
});

test("console: the placement map has each replica of three nodes", async () => {
  await ui.go("/topics/large/placement");
  await ui.see(/Quorum 2 of 3: Each record goes to 3 nodes/, ui.page.locator(".terms"));
  const [{ leader }] = (await get(`${base}/v1/topics/large/partitions`)).body.items;
  await ui.page
    .getByRole("img", { name: `Led by node ${leader}` })
    .last()
    .waitFor();
  const range = ui.page.getByRole("img", {
    name: /^Offsets 0 – 299 are on nodes [123], [123], [123]$/,
  });
  await until(
    "all three cells are filled",
    async () => (await range.locator(".copyset-0").count()) === 3,
  );
});

test("console: with one node down, every page says so and marks what it lacks", async () => {
  // The sample with the records, the next one that smooths it, and one more for the copies.
  await waitForSamples(3);
  peaks = await readPeaks();
  await ui.go("/topics");
  await kill(3);
  await ui.see("Under-replicated", row("large"));
  await ui.see(/^900$/, row("large"));
  await ui.see(/^≥ [\d.]+ KiB$/, row("large"));
  await ui.see("Unavailable · 1 of 3", row("single"));
  await ui.see("≥ 20", row("single"));
  await ui.see("They leave out the replicas on node 3, and 1 partition");
  await ui.click("Status");
  await seeFirst("Topics", "single");
  expect(await ui.audit()).toEqual([]);
  await ui.go("/groups?sort.groups=-lag");
  await seeFirst("Groups", "app-47");
  await ui.see("Unavailable partition", row("app-48"));
  await ui.see("≥ 2", row("app-48"));
  await ui.go("/topics/large/placement");
  await ui.see("offline", ui.page.locator(".lanes > span", { hasText: "Node 3" }));
  await ui.page.locator(".range .cell:nth-child(3).offline").first().waitFor();
  await ui.go("/nodes/3");
  await ui.see("Node 3 is offline");
  await ui.see("3 out of sync", row("large"));
  await ui.go("/schemas");
  await ui.see("Cluster unavailable");
  await ui.page.getByRole("link", { name: "Show what to do" }).click();
  await ui.see("node 3 is offline");
  expect(await readPeaks()).toEqual(peaks);
});

test("console: an offline partition does not block the reset of another one", async () => {
  const { items } = (await get(`${base}/v1/groups/app-48/lag`)).body;
  const { partition } = items.find(({ end }: { end: number | null }) => end !== null);
  await ui.go("/groups/app-48");
  await ui.click("Reset offsets");
  await ui.see("The leader is unavailable");
  await ui.fill({ Topic: "single", Partition: `${partition}` });
  await ui.see("Replays 9");
  await ui.submit();
  expect((await get(`${base}/v1/groups/app-48/lag`)).body.items[partition].committed).toBe(0);
});

test("console: a rebalance and a drain say why they cannot finish", async () => {
  await ui.go("/nodes");
  await ui.click("Rebalance");
  await ui.see("first waits for node 3 to return");
  await ui.click("Cancel");
  await send(`${base}/v1/cluster/rebalance`, "POST");
  await ui.see("No plan yet");
  await send(`${base}/v1/cluster/rebalance`, "DELETE");
  await ui.click("Drain", row("Node 3"));
  await ui.see("The drain cannot finish");
  await ui.submit();
  await ui.see(/Node 3 cannot finish draining.*only 2 other nodes are active/);
  await ui.click("Undrain");
  await ui.submit();
  // The next test ends the quorum, and this node then keeps the state that it has.
  await ui.page
    .getByText(/cannot finish draining/)
    .first()
    .waitFor({ state: "hidden" });
});

test("console: with two nodes down, topics are unavailable and the past traffic remains", async () => {
  await kill(2);
  await ui.go("/topics?sort.topics=-local-size");
  await ui.see(/^Unavailable$/, row("large"));
  await ui.see("They leave out the replicas on nodes 2 and 3");
  await seeFirst("Topics", "large");
  await ui.go("/groups");
  await ui.see("coordinators are unavailable");
  await ui.see("The cluster is unavailable. Nodes 2 and 3 are offline.");
  await ui.go("");
  await ui.see("no active controller", ui.page.getByRole("list", { name: "Consequences" }));
  expect(await ui.page.getByText("Next:").allTextContents()).toEqual([
    expect.stringContaining("start nodes 2 and 3"),
  ]);
  await ui.go("/nodes/2/configuration");
  await ui.see("offline", stat("State"));
  await ui.see("Only the node itself can report its configs");
  expect(await readPeaks()).toEqual(peaks);
});

test("console: without its own node, the console no longer claims to know the health", async () => {
  await kill(1);
  await ui.see("Health unknown");
});
