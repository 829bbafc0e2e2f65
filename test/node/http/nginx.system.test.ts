// The guide's nginx configuration.

import { expect, test } from "bun:test";
import { startNginx } from "../../harness/servers/nginx.ts";
import { get, linesType, send, startHttp } from "./http.ts";

test("http: events, uploads and wide pages pass through nginx", async () => {
  await using cleanup = new AsyncDisposableStack();
  const { base } = cleanup.adopt(await startHttp(), ({ server }) => server.dispose());
  const { host } = new URL(base());
  const { url } = cleanup.use(await startNginx([host, host, host]));
  await send(`${url}/v1/topics`, "POST", { name: "t", partitions: 500 });
  const records = `${url}/v1/topics/t/records`;

  const events = await fetch(`${records}?partition=0`, {
    headers: { accept: "text/event-stream" },
  });
  await send(records, "POST", { partition: 0, value: "live" });
  let text = "";
  for await (const chunk of events.body ?? []) {
    text += Buffer.from(chunk).toString();
    if (text.includes("live")) break;
  }
  expect(text).toContain("event: record");

  const lines = Array.from({ length: 50_000 }, (_, i) =>
    JSON.stringify({ partition: Math.floor(i / 100), value: "x".repeat(200) }),
  );
  expect((await send(records, "POST", lines.join("\n"), linesType)).body).toMatchObject({
    done: true,
    lines: 50_000,
    failed: 0,
  });

  const page = await get(`${records}?from=latest`);
  expect(page.headers.has("pyralog-next")).toBe(false);
  const next = await get(`${records}?from=${page.body.next}`, { accept: linesType.accept });
  expect(next.headers.get("pyralog-next")).toBe(page.body.next);
});
