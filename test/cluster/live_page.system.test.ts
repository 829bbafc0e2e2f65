// The page, the function and the nginx configuration of docs/clients/browsers.md, in Chromium and on
// three nodes with logins.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { freePorts, scratchDir } from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { startNginx } from "../harness/servers/nginx.ts";
import { admin, basic, createUser, saslSettings } from "../harness/servers/secured.ts";
import { root } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { allow } from "../node/access/probes.ts";
import { launch } from "../node/console/browser.ts";
import { jsonType, send } from "../node/http/http.ts";

const guide = readFileSync(join(root, "docs/clients/browsers.md"), "utf8");
const blockOf = (title: string): string =>
  guide.split(`title="${title}"\n`)[1]?.split("\n```")[0] ?? "";

const cleanup = new AsyncDisposableStack();
const upstreams = freePorts(3).map((port) => `127.0.0.1:${port}`);
let cluster: Cluster;
let proxy: Awaited<ReturnType<typeof startNginx>>;
let api: string;
let orderLink: (orderId: string) => Promise<string>;

const asAdmin = (method: string, path: string, body?: unknown, headers = {}) =>
  send(api + path, method, body, { ...jsonType, ...basic(admin), ...headers });

beforeAll(async () => {
  cluster = await Cluster.start(3, {
    node: { ...saslSettings, "kafka.num_partitions": 3 },
    settingsOf: (id) => ({ "server.http_addr": `${upstreams[id - 1]}` }),
  });
  cleanup.defer(() => cluster.dispose());
  api = cleanup.use(await startNginx(upstreams)).url;
  proxy = cleanup.use(await startNginx(upstreams, undefined, "links"));
  const shop = await createUser(cluster.server(1), "shop");
  await asAdmin("POST", "/v1/acls", { acls: [allow("shop", ["Read", "Topic"], "orders")] });
  const env = {
    PYRALOG_URL: api,
    PYRALOG_USER: shop.username,
    PYRALOG_PASSWORD: shop.password,
    PUBLIC_LINKS_URL: proxy.url,
  };
  const path = join(scratchDir("live-page"), "order_link.mjs");
  // Links expire several times during the test.
  const source = blockOf("order_link.mjs").replace("15 * 60_000", "5000");
  writeFileSync(path, source.replace("process.env", JSON.stringify(env)));
  ({ orderLink } = await import(path));
  await until("every node has the user and its ACL", () =>
    Promise.all(upstreams.map(() => orderLink("a"))).then(Boolean, () => false),
  );
}, 120_000);
afterAll(() => cleanup.disposeAsync());

async function write(key: string, value: string): Promise<void> {
  await until(`${value} is stored`, async () => {
    const headers = { "idempotency-key": `${key} ${value}` };
    const records = "/v1/topics/orders/records";
    return (await asAdmin("POST", records, { key, value }, headers)).status === 200;
  });
}

test("live page: every record of its key arrives once, through restarts, kills and expiry", async () => {
  const links: string[] = [];
  using application = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    routes: {
      "/": new Response(blockOf("order.html"), { headers: { "content-type": "text/html" } }),
      "/orders/:id/link": async ({ params }) => {
        // The page must also reach nginx while all nodes are down.
        const link = await orderLink(params.id).catch(() => `${links.at(-1)}`);
        links.push(link);
        return new Response(link);
      },
    },
  });
  await using browser = await launch();
  const page = await browser.newPage();
  const isStream = (response: { headers(): Record<string, string> }): boolean =>
    response.headers()["content-type"] === "text/event-stream";
  // The topic does not exist yet.
  await Promise.all([page.waitForResponse(isStream), page.goto(application.url.href)]);

  const written: string[] = [];
  let isWriting = true;
  const writer = (async () => {
    while (isWriting) {
      const value = `update ${written.length}`;
      await Promise.all([write("order-17", value), write("order-18", `other ${value}`)]);
      written.push(value);
      await Bun.sleep(50);
    }
  })();
  const shown = async (): Promise<string[]> =>
    (await page.locator("li").allTextContents()).map((each) => JSON.parse(each));
  const waitForProgress = async (): Promise<void> => {
    const count = written.length + 3;
    await until("the page shows new records", async () => (await shown()).length > count);
  };

  await waitForProgress();
  for (const server of cluster.servers.values()) {
    await server.stop();
    await server.start();
    await waitForProgress();
  }
  await cluster.server(1).kill9();
  await waitForProgress();
  await cluster.server(1).start();
  // Without a node, nginx responds with 502, after which EventSource does not reconnect.
  const servers = [...cluster.servers.values()];
  const logged = proxy.logs().lastIndexOf("/links/records");
  await Promise.all(servers.map((server) => server.kill9()));
  await until(
    "the page gets a 502",
    () => proxy.logs().includes("/links/records 502", logged),
    30_000,
  );
  await Promise.all(servers.map((server) => server.launch()));
  await cluster.whenReady();
  await waitForProgress();
  const linkCount = links.length;
  await until("the link expires", () => links.length > linkCount);
  await waitForProgress();
  isWriting = false;
  await writer;
  await until("the page has caught up", async () => (await shown()).length >= written.length);
  expect(await shown()).toEqual(written);

  // The new topic has more records than the page's position.
  await asAdmin("DELETE", "/v1/topics/orders");
  const values = written.flatMap((value) => [`new ${value}`, `next ${value}`, `last ${value}`]);
  const records = values.map((value) => ({ key: "order-17", value }));
  expect((await asAdmin("POST", "/v1/topics/orders/records", { records })).status).toBe(200);
  await until("the page starts over", async () => (await shown()).at(-1) === values.at(-1));
  expect(await shown()).toEqual(values);

  const nodeLogs = servers.flatMap(({ runs }) => runs.map((each) => each.log())).join();
  for (const log of [proxy.logs(), nodeLogs])
    for (const link of links) expect(log).not.toContain(link.slice(-20));
}, 240_000);

test("live page: no spelling of a path leads out of the links' path through nginx", async () => {
  await write("order-18", "secret");
  const query = new URL(await orderLink("order-17")).search;
  const target = "v1/topics/orders/records";
  const request = (method: string, path: string): Promise<string> => {
    const socket = connect(Number(new URL(proxy.url).port), "127.0.0.1");
    // With this login, any request that reached another route would succeed.
    const head = `host: live.example.com\r\nauthorization: ${basic(admin).authorization}`;
    socket.write(`${method} ${path} HTTP/1.0\r\n${head}\r\n\r\n`);
    return text(socket);
  };
  const statusOf = (response: string): string | undefined => response.split(" ")[1];
  for (const path of [
    `/${target}`,
    `/links/../${target}`,
    `/links/records/../../${target}`,
    `/links/records/%2e%2e/%2e%2e/${target}`,
    `/links/records%2F..%2F..%2F${target.replaceAll("/", "%2F")}`,
    `/links/records/..%252F..%252F${target}`,
    `/links/records\\..\\..\\${target}`,
    `/links/records;/../../${target}`,
    `/links/records%3F/../../${target}`,
    `/links/records%20HTTP/1.1%0d%0a%0d%0aGET%20/${target}`,
    `http://${upstreams[0]}/${target}`,
  ])
    for (const method of ["GET", "DELETE"])
      expect(statusOf(await request(method, path + query)), path).toMatch(/^40[04]$/);
  // nginx normalizes these to the links' path, and sends only that.
  for (const path of [`/${target}/../../../../links/records`, "/links%2Frecords"]) {
    const response = await request("GET", path + query);
    expect([statusOf(response), response.includes("secret")], path).toEqual(["200", false]);
  }
  expect(statusOf(await request("DELETE", `/links/records${query}`))).toMatch(/^40[35]$/);
  expect(proxy.logs()).not.toContain(query.slice(-20));
}, 60_000);
