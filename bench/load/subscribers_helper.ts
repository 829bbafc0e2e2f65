// The other processes of `bun run bench subscribers`.
//
//   serve PORT                   sends each posted record of "live" to its subscribers, and stores nothing
//   subscribe[-keys] PORT COUNT  opens event streams, and reports their counts to the parent process
//   write URL SECONDS            writes about 50 records per second, and prints their latency as JSON

import { until } from "../../test/harness/until.ts";
import { median } from "../harness/stats.ts";

const [command, target = "", amount] = process.argv.slice(2);

function serve(port: number): void {
  /** By the key that they follow, or null for all records. */
  const subscribers = new Map<string | null, ReadableStreamDefaultController[]>();
  let offset = 0;
  Bun.serve({
    hostname: "127.0.0.1",
    port,
    idleTimeout: 0,
    async fetch(request) {
      if (request.method === "GET") {
        const key = new URL(request.url).searchParams.get("key");
        const start = (controller: ReadableStreamDefaultController): void => {
          subscribers.getOrInsert(key, []).push(controller);
          controller.enqueue(":\n\n");
        };
        const headers = { "content-type": "text/event-stream" };
        return new Response(new ReadableStream({ start }), { headers });
      }
      const { key, value } = Object(await request.json());
      if (!request.url.includes("/live/")) return Response.json({});
      const record = JSON.stringify({ partition: 0, offset, timestamp: new Date(), key, value });
      offset += 1;
      const event = Buffer.from(`event: record\nid: 0:${offset}\ndata: ${record}\n\n`);
      for (const followed of [null, key])
        for (const each of subscribers.get(followed) ?? []) each.enqueue(event);
      return Response.json({});
    },
  });
  console.log("listening");
}

async function subscribe(port: number, count: number, hasKeys: boolean): Promise<void> {
  const counts = { opened: 0, delivered: 0 };
  setInterval(() => process.send?.(counts), 50);
  process.on("disconnect", () => process.exit());
  const data = (socket: Bun.Socket<{ isOpen: boolean }>, chunk: Buffer): void => {
    if (!socket.data.isOpen) counts.opened += 1;
    socket.data.isOpen = true;
    counts.delivered += chunk.toString("latin1").split("event: record").length - 1;
  };
  for (let i = 0; i < count; i += 1) {
    const address = { hostname: "127.0.0.1", port };
    const socket = await Bun.connect({ ...address, data: { isOpen: false }, socket: { data } });
    const path = `/v1/topics/live/records${hasKeys ? `?key=${i}` : ""}`;
    socket.write(`GET ${path} HTTP/1.1\r\nhost: localhost\r\naccept: text/event-stream\r\n\r\n`);
    if (i % 200 === 199) await until("the streams are open", () => counts.opened > i);
  }
}

/** Writes start on a schedule, so that a stall counts for every write that it delays. */
async function write(url: string, durationMs: number): Promise<void> {
  const request = { method: "POST", headers: { "content-type": "application/json" } };
  const timeWrite = async (): Promise<number> => {
    const start = performance.now();
    const response = await fetch(url, { ...request, body: '{"value":1}' });
    const text = await response.text();
    if (!response.ok) throw new Error(`a write failed: ${text}`);
    return performance.now() - start;
  };
  await timeWrite();
  const writes: Promise<number>[] = [];
  for (const end = performance.now() + durationMs; performance.now() < end; await Bun.sleep(19))
    writes.push(timeWrite());
  const times = await Promise.all(writes);
  const figures = { other_write_p50_ms: median(times), other_write_max_ms: Math.max(...times) };
  console.log(JSON.stringify(figures));
}

if (command === "serve") serve(Number(target));
else if (command === "write") await write(target, 1000 * Number(amount));
else await subscribe(Number(target), Number(amount), command === "subscribe-keys");
