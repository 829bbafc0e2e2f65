// Installs the project of docs/getting_started/tutorial.md as a reader does, and runs its service on
// three nodes with logins. It also runs the worker of README.md.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client } from "../../src/client/client.ts";
import { Child, freePort, freePorts, output, scratchDir } from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { startNginx } from "../harness/servers/nginx.ts";
import { admin, createUser, saslSettings } from "../harness/servers/secured.ts";
import { Server } from "../harness/servers/server.ts";
import { root } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { launch } from "../node/console/browser.ts";
import { stepsOf } from "./docs/markdown.ts";

const project = scratchDir("tutorial");
const cleanup = new AsyncDisposableStack();
const timeoutMs = 300_000;

function blockOf(page: string, start: string): string {
  const steps = stepsOf(readFileSync(join(root, page), "utf8"));
  const block = steps.find(({ kind, text }) => kind === "tested-by" && text.startsWith(start));
  if (block === undefined) throw new Error(`${page} has no block that starts with ${start}`);
  return block.text;
}

function startNode(name: string, args: readonly string[], env = {}): Child {
  const logPath = join(project, `${name}.log`);
  const child = new Child({ command: ["node", ...args], cwd: project, env, logPath });
  cleanup.defer(() => child.kill("SIGKILL"));
  return child;
}

beforeAll(async () => {
  cpSync(join(root, "docs/tutorial"), project, { recursive: true });
  await output([process.execPath, "run", "npm-packages", join(project, "vendor")], { cwd: root });
  await output(["npm", "install", "--no-audit", "--prefer-offline"], { cwd: project });
}, timeoutMs);
afterAll(() => cleanup.disposeAsync());

test(
  "tutorial: the project type-checks, and passes its own tests",
  async () => {
    await output(["npm", "run", "check"], { cwd: project });
    expect(await output(["npm", "test"], { cwd: project })).toMatch(/ pass 3\n/);
  },
  timeoutMs,
);

test(
  "tutorial: the README's worker runs a key's jobs in order, and the delayed one last",
  async () => {
    const server = await Server.start();
    cleanup.defer(() => server.dispose());
    const source = blockOf("README.md", "import").replace("127.0.0.1:9092", server.address);
    writeFileSync(join(project, "readme.js"), source);
    const worker = startNode("readme", ["readme.js"]);
    await until("the delayed job has run", () => worker.log().includes("rate us"));
    const lines = "ada: order received\nada: order shipped\nada: please rate us\n";
    expect([await worker.stop(), worker.log()]).toEqual([0, lines]);
  },
  timeoutMs,
);

/** Returns a cluster whose user `shop` has only the permissions that the page grants. */
async function startSecuredCluster() {
  const upstreams = freePorts(3).map((port) => `127.0.0.1:${port}`);
  const cluster = await Cluster.start(3, {
    node: {
      ...saslSettings,
      // With the defaults, the partitions of the killed instance would wait for 45 s.
      "kafka.group_consumer_min_session_timeout_ms": 8000,
      "kafka.group_consumer_session_timeout_ms": 8000,
      "kafka.group_consumer_min_heartbeat_interval_ms": 1000,
      "kafka.group_consumer_heartbeat_interval_ms": 1000,
    },
    settingsOf: (id) => ({ "server.http_addr": `${upstreams[id - 1]}` }),
  });
  cleanup.defer(() => cluster.dispose());
  const bootstrap = Array.from(cluster.servers.values(), ({ address }) => address);
  const shop = await createUser(cluster.server(1), "shop");
  await output(["sh", "-ec", blockOf("docs/getting_started/tutorial.md", "npx pyralog acl")], {
    cwd: project,
    env: {
      PYRALOG_BOOTSTRAP: bootstrap.join(),
      PYRALOG_USER: admin.username,
      PYRALOG_PASSWORD: admin.password,
    },
  });
  const env = {
    CLUSTER_BOOTSTRAP: bootstrap.join(),
    CLUSTER_USER: shop.username,
    CLUSTER_PASSWORD: shop.password,
    PUBLIC_LINKS_URL: cleanup.use(await startNginx(upstreams, undefined, "links")).url,
  };
  const sasl = { mechanism: "SCRAM-SHA-256", ...admin } as const;
  return { cluster, env, client: cleanup.use(new Client({ bootstrap, sasl })) };
}

test(
  "tutorial: every order is billed and shown, through kills and rolling restarts",
  async () => {
    const { cluster, env, client } = await startSecuredCluster();
    const first = freePort();
    const second = freePort();
    const runs: Child[] = [];
    const startInstance = async (port: number): Promise<Child> => {
      const args = ["--import", "tsx", "src/main.ts"];
      const child = startNode(`shop-${runs.length}`, args, { ...env, PORT: `${port}` });
      runs.push(child);
      await until("the service listens", () => child.log().includes("listening") || !child.running);
      expect(child.running, child.log()).toBe(true);
      return child;
    };
    let instances = await Promise.all([first, second].map(startInstance));
    const logged = (verb: string): string[] =>
      runs.flatMap((run) => run.log().match(new RegExp(`(?<=^${verb} order ).*`, "gm")) ?? []);

    await using browser = await launch();
    const page = await browser.newPage();
    await page.goto(`http://127.0.0.1:${first}/customers/customer-0`);
    const shown = () => page.locator("li").allTextContents();

    const customerCount = 13;
    const orderOf = (i: number) => ({
      id: `${i}`,
      cents: i % 10 === 3 ? 200_000 : 100,
      email: i % 10 === 6 ? "a@example.invalid" : "a@example.com",
    });
    let orderCount = 0;
    /** Places an order for each customer. */
    const placeOrders = (port: number) =>
      Promise.all(
        Array.from({ length: customerCount }, async () => {
          const i = orderCount++;
          const url = `http://127.0.0.1:${port}/customers/customer-${i % customerCount}/orders`;
          const headers = { "content-type": "application/json" };
          const body = JSON.stringify(orderOf(i));
          const response = await fetch(url, { method: "POST", headers, body, keepalive: false });
          expect(response.status).toBe(202);
        }),
      );
    const ids = () => Array.from({ length: orderCount }, (_, i) => i);
    const statusesOf = (i: number): string[] =>
      i % 10 === 3 ? ["declined"] : i % 10 === 6 ? ["paid"] : ["paid", "receipt sent"];
    const idsWith = (status: string) => ids().filter((i) => statusesOf(i).includes(status));
    const linesOf = (i: number) => statusesOf(i).map((status) => `Order ${i}: ${status}`);
    const expectedPage = () => ids().flatMap((i) => (i % customerCount === 0 ? linesOf(i) : []));
    const updates: string[] = [];
    const deadLetters = new Set<number>();
    const readers = [
      client.topic<{ orderId: string; status: string }>("updates").consume("test", ({ value }) => {
        updates.push(`Order ${value.orderId}: ${value.status}`);
      }),
      client
        .topic<{ id: string }>("dlq.receipts")
        .consume("test-dead", ({ value }) => deadLetters.add(Number(value.id))),
    ];
    const expectAllDone = async (): Promise<void> => {
      const lines = ids().flatMap(linesOf);
      const isDone = () => lines.every((line) => updates.includes(line));
      await until("every order has its updates", isDone, 120_000);
      expect(new Set(updates)).toEqual(new Set(lines));
      const expected = expectedPage();
      await until("the page is current", async () => (await shown()).length >= expected.length);
      expect((await shown()).sort()).toEqual(expected.sort());
    };

    // A deployment: each instance is stopped while its handlers run, and nothing runs twice.
    for (const [i, port] of [first, second].entries()) {
      const charged = logged("charged").length;
      for (const each of [first, second]) await placeOrders(each);
      await until("billing is busy", () => logged("charged").length > charged);
      expect(await instances[i]?.stop(60_000)).toBe(0);
      instances = instances.with(i, await startInstance(port));
    }
    await expectAllDone();
    expect(logged("charged")).toHaveLength(idsWith("paid").length);
    expect(logged("emailed")).toHaveLength(idsWith("receipt sent").length);

    // An instance and a node are killed, and then each node is restarted.
    for (const each of [first, second]) await placeOrders(each);
    instances[1]?.kill("SIGKILL");
    await cluster.server(1).kill9();
    await placeOrders(first);
    // The new link must come from another node than the one that was killed.
    await page.reload();
    await until("the page has its records again", async () => (await shown()).length > 0);
    await cluster.server(1).start();
    for (const server of cluster.servers.values()) {
      await Promise.all([placeOrders(first), server.stop()]);
      await Promise.all([placeOrders(first), server.start()]);
    }
    await expectAllDone();
    const undeliverable = ids().filter((i) => i % 10 === 6);
    await until("the dead letters arrive", () => deadLetters.size >= undeliverable.length);
    expect(deadLetters).toEqual(new Set(undeliverable));
    expect((await client.queue("reminders").delays()).count).toBe(idsWith("declined").length);
    const billed = new Set(updates.filter((line) => !line.endsWith("receipt sent")));
    const billedIds = Array.from(billed, (line) => Number(/\d+/.exec(line)));
    const byCustomer = (a: number, b: number) => (a % customerCount) - (b % customerCount);
    expect(billedIds.sort(byCustomer)).toEqual(ids().sort(byCustomer));

    expect(await instances[0]?.stop(60_000)).toBe(0);
    await client.close();
    await Promise.all(readers);
  },
  timeoutMs,
);
