// The page of docs/jobs/results.md in Chromium, behind the nginx configuration of
// docs/clients/browsers.md.

import { expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { freePorts } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { startNginx } from "../../harness/servers/nginx.ts";
import { until } from "../../harness/until.ts";
import { launch } from "../../node/console/browser.ts";
import { files } from "../../runner/tidy/tree.ts";
import { stepsOf } from "./markdown.ts";

const html = stepsOf(files.read("docs/jobs/results.md")).find(
  ({ kind }) => kind === "tested-by",
)?.text;

test("docs: the job page follows a job through nginx, and renews its link", async () => {
  await using cleanup = new AsyncDisposableStack();
  const upstreams = freePorts(3).map((port) => `127.0.0.1:${port}`);
  const cluster = await Cluster.start(3, {
    settingsOf: (id) => ({ "server.http_addr": `${upstreams[id - 1]}` }),
  });
  cleanup.defer(() => cluster.dispose());
  const proxy = cleanup.use(await startNginx(upstreams, undefined, "links"));
  const client = cleanup.use(new Client({ bootstrap: [cluster.server(1).address] }));
  const reports = client.queue("reports");
  await reports.declare({ trackJobs: true });

  const id = "report-7";
  let linkCount = 0;
  using application = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    routes: {
      "/": new Response(html, { headers: { "content-type": "text/html" } }),
      "/reports/report-7/link": async () => {
        linkCount += 1;
        return new Response(proxy.url + (await reports.link({ id, lifetimeMs: 3000 })).path);
      },
    },
  });
  await using browser = await launch();
  const page = await browser.newPage();
  const shows = (state: string, percent: string) =>
    until(`the page shows ${state} at ${percent}%`, async () => {
      const shown = await page.locator("output").textContent();
      return shown === state && (await page.locator("progress").getAttribute("value")) === percent;
    });

  const { path } = await reports.link({ id });
  expect((await fetch(proxy.url + path)).status).toBe(404);
  await page.goto(application.url.href);
  await reports.send({ order: 7 }, { id });
  await shows("waiting", "0");

  const finish = Promise.withResolvers<void>();
  cleanup.defer(finish.resolve);
  const worker = reports.work(
    (job) => {
      job.progress({ percent: 50 });
      return finish.promise;
    },
    { untilEmpty: true },
  );
  await shows("running", "50");
  expect(await (await fetch(proxy.url + path)).text()).toBe(
    '{"state":"running","isResultDropped":false,"progress":{"percent":50}}',
  );
  const linksBefore = linkCount;
  await until("the link expires", () => linkCount > linksBefore);
  finish.resolve();
  await worker;
  await shows("done", "100");

  for (const other of [
    "/v1/topics",
    "/links/jobs",
    "/links/job/",
    "/links/job%2F..%2F..%2Fv1%2Ftopics",
  ]) {
    const response = await fetch(proxy.url + other);
    expect([response.status, await response.text()], other).toEqual([
      404,
      expect.stringContaining("nginx"),
    ]);
  }
  expect(proxy.logs()).not.toContain(path.slice(-20));
}, 120_000);
