// What a stream is charged while its client does not read, on a node in this process.

import { heapSize } from "bun:jsc";
import { expect, test } from "bun:test";
import { partitionIndex } from "../../../src/base/ids.ts";
import { Poll } from "../../../src/api/gateway/poll.ts";
import { Rpc } from "../../../src/api/rpc/rpc.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { recordOf, startGateway } from "./in_process_gateway.ts";

const { node, host, responses, handle, post, writer } = await startGateway();
const size = 500_000;
const record = { ...recordOf(0), value: Buffer.alloc(size, "a") };
const topic = writer.topic("narrow");
await writer.produce(topic, partitionIndex(0), buildBatch([record, record]), -1);
await writer.produce(topic, partitionIndex(0), buildBatch([record]), -1);

const chargedCopies = (): number => Math.round(responses.used / size);

test("rpc: a stream is charged for its message in place of the page", async () => {
  const cancel = new AbortController();
  const response = await new Rpc(false).fetch(
    new Request("http://localhost/pyralog.v1.PyralogService/Consume", {
      method: "POST",
      headers: { "content-type": "application/connect+json" },
      body: envelopeOf('{"topic":"narrow","from":"0:2"}'),
      signal: cancel.signal,
    }),
    writer,
    () => {},
  );
  const reader = response?.body?.getReader();
  // The first message has only the position.
  await reader?.read();
  await reader?.read();
  const copies = chargedCopies();
  cancel.abort();
  expect(copies).toBe(1);
});

function envelopeOf(json: string) {
  return Buffer.from([0, 0, 0, 0, json.length, ...Buffer.from(json)]);
}

test("http: an event stream is charged for its events in place of the page", async () => {
  const headers = { accept: "text/event-stream" };
  const reader = (
    await handle("/v1/topics/narrow/records?from=0:2", { headers })
  ).body?.getReader();
  for (let bytes = 0; bytes < 1000;) bytes += (await reader?.read())?.value?.length ?? Infinity;
  const copies = chargedCopies();
  await reader?.cancel();
  expect(copies).toBe(1);
});

test("poll: a fetch stays charged until its last page has been rendered", async () => {
  const poll = new Poll(writer, topic, new Map([[partitionIndex(0), 0]]), 1, false);
  const copies: number[] = [];
  for (let i = 0; i < 2; i += 1) {
    await poll.next(1, 0);
    poll.holdRendered(0);
    copies.push(chargedCopies());
  }
  poll.stop();
  expect(copies).toEqual([2, 0]);
});

test("http: the member of a poll keeps no copy of its group ID that is not charged", async () => {
  const topics = Array.from({ length: 40 }, (_, i) => `polled-${i}`);
  for (const name of topics) node.createTopic(name, 1);
  const unchargedBytes = (): number => {
    Bun.gc(true);
    return heapSize() - host.budgets.connections.used - host.budgets.state.used;
  };
  const unchargedPerMember = async (group: string): Promise<number> => {
    const path = `/v1/groups/${encodeURIComponent(group)}/poll`;
    const before = unchargedBytes();
    for (const name of topics) expect((await post(path, { topic: name })).status).toBe(200);
    return (unchargedBytes() - before) / topics.length;
  };
  await unchargedPerMember("warm-up");
  // Each copy takes 30 KB.
  const bytes = await unchargedPerMember(`\u0100${"a".repeat(15_000)}`);
  expect(bytes).toBeLessThan(25_000);
});
