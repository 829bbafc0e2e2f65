// Measures the console in Chromium: the time from a cold page load to a search result among 10,000
// topics, and its responsiveness and memory during a live tail of 50,000 records/s.

import { Client } from "../../src/client/client.ts";
import { ConsolePage, launch } from "../../test/console/browser.ts";
import { treeRssBytes } from "../../test/harness/process/proc.ts";
import { startHttp } from "../../test/http/http.ts";
import { Kafka, logLevel } from "kafkajs";
import type { Options } from "../harness/options.ts";
import { saveResult } from "../report/results.ts";

const topicCount = 10_000;
const recordsPerSecond = 50_000;
const tailSeconds = 15;

async function createTopics(address: string): Promise<void> {
  const admin = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING }).admin();
  for (let first = 0; first < topicCount; first += 1000) {
    const topics = Array.from({ length: 1000 }, (_, i) => ({
      topic: `topic-${first + i}`,
      numPartitions: first + i === 0 ? 3 : 1,
    }));
    await admin.createTopics({ topics, waitForLeaders: false });
  }
  await admin.disconnect();
}

/** Runs in the page. Searches for the last topic, and returns the ms since the navigation began. */
async function searchTopics(): Promise<number> {
  const waitFor = async (selector: string) => {
    while (document.querySelector(selector) === null)
      await new Promise((resolve) => setTimeout(resolve, 5));
  };
  await waitFor("td a");
  for (const input of document.querySelectorAll<HTMLInputElement>("[type=search]")) {
    input.value = "9999";
    input.dispatchEvent(new Event("input"));
  }
  await waitFor("td a[title=topic-9999]");
  await new Promise(requestAnimationFrame);
  return Math.round(performance.now());
}

/** Runs in the page. Returns the longest time that its thread was unavailable, in ms. */
async function longestStall(durationMs: number): Promise<number> {
  let longest = 0;
  for (const end = performance.now() + durationMs; performance.now() < end; ) {
    const start = performance.now();
    await new Promise((resolve) => setTimeout(resolve, 10));
    longest = Math.max(longest, performance.now() - start - 10);
  }
  return Math.round(longest);
}

/** Returns the achieved rate. */
async function produce(address: string, signal: AbortSignal): Promise<number> {
  await using client = new Client({ bootstrap: [address] });
  const producer = client.producer();
  const start = performance.now();
  let acknowledged = 0;
  for (let id = 0; !signal.aborted; await Bun.sleep(20)) {
    for (const due = ((performance.now() - start) * recordsPerSecond) / 1000; id < due; id += 1) {
      const value = `{"id":${id},"product":"dark chocolate","quantity":2,"total":12.5,"country":"DE"}`;
      producer.enqueue(
        { topic: "topic-0", key: `${id}`, value },
        (error) => (acknowledged += Number(error === null)),
      );
    }
    await producer.waitForCapacity();
  }
  return Math.round((1000 * acknowledged) / (performance.now() - start));
}

/** The largest renderer process, which holds the page. */
async function rendererRssMb({ page }: ConsolePage): Promise<number> {
  const devtools = await page.context().browser()?.newBrowserCDPSession();
  const { processInfo = [] } = (await devtools?.send("SystemInfo.getProcessInfo")) ?? {};
  const renderers = processInfo.filter(({ type }) => type === "renderer");
  return Math.round(Math.max(...renderers.map(({ id }) => treeRssBytes(id))) / 1e6);
}

async function tail(ui: ConsolePage, address: string, query: string) {
  await ui.go(`/topics/topic-0?from=live${query}`);
  await ui.see("arrived");
  const devtools = await ui.page.context().newCDPSession(ui.page);
  const stop = new AbortController();
  const rate = produce(address, stop.signal);
  const renderer_rss_mb: number[] = [];
  const [stall_ms_max, heap_mb]: [number[], number[]] = [[], []];
  for (let i = 0; i < 5; i += 1) {
    stall_ms_max.push(await ui.page.evaluate(longestStall, (tailSeconds * 1000) / 5));
    await devtools.send("HeapProfiler.collectGarbage");
    renderer_rss_mb.push(await rendererRssMb(ui));
    heap_mb.push(Math.round((await devtools.send("Runtime.getHeapUsage")).usedSize / 1e5) / 10);
  }
  const status = await ui.page.getByText("arrived").innerText();
  stop.abort();
  return { produced_per_s: await rate, status, stall_ms_max, heap_mb, renderer_rss_mb };
}

export async function benchConsole(options: Options): Promise<void> {
  await using browser = await launch();
  const { server, base } = await startHttp();
  const url = base();
  try {
    await createTopics(server.address);
    const list_ms: number[] = [];
    const ui = await ConsolePage.open(browser, url, "/healthz");
    for (let i = 0; i < options.pairs; i += 1) {
      const { page } = await ConsolePage.open(browser, url, "/healthz");
      await page.goto(`${url}/console/topics`);
      list_ms.push(await page.evaluate(searchTopics));
      await page.close();
    }
    await ui.page.goto(`${url}/console`);
    const plain = await tail(ui, server.address, "");
    const filtered = await tail(
      ui,
      server.address,
      `&mode=cel&filter=${encodeURIComponent("value.id % 1000 == 0")}`,
    );
    const line = JSON.stringify({
      case: "console",
      at: new Date().toISOString(),
      list_ms,
      tail: plain,
      filtered_tail: filtered,
      command: options.command,
    });
    if (!options.quick) saveResult("console", line);
    console.log(line);
  } finally {
    await server.dispose();
  }
}
