// The other processes of `bun run bench subscribers`.
//
//   serve PORT          a server that sends each posted record of "live" to its subscribers, and stores nothing
//   write URL SECONDS   writes about 50 records per second, and prints their latency as JSON

import { median } from "../harness/stats.ts";

const [command, target = "", seconds] = process.argv.slice(2);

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
else await write(target, 1000 * Number(seconds));
