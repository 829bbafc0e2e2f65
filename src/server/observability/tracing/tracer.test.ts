import { expect, test } from "bun:test";
import { nodeId, offset, slot } from "../../../base/ids.ts";
import { planMemory } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { Tracer } from "./tracer.ts";

test("tracing: a batch that a follower stages in a later step keeps the leader's trace", async () => {
  using collector = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: () => new Response() });
  const image = { settings: { nodeId: 2 }, slotTopic() {}, slotPartition: () => 0 };
  const tracer = await Tracer.start({
    endpoint: collector.url.href,
    protocol: "auto",
    sampleRatio: 0,
    image: image as never,
    log: console,
    send() {},
  });
  const leader = nodeId(1);
  tracer.onTraceFrame(leader, Buffer.from(`00-${"1".repeat(32)}-${"2".repeat(16)}-01`));
  // Only the first of the two is traced.
  for (const base of [0, 1]) {
    tracer.enterFrame(leader);
    tracer.onReceive(slot(0), offset(base));
    tracer.leaveFrame();
  }
  tracer.sweep();
  for (const base of [0, 1]) tracer.onStaged(slot(0), offset(base), 1 as never, true);
  tracer.onInput({ kind: "appended", written: 1, durable: 1 } as never);
  await tracer.stop();
  while (tracer.spans.exported + tracer.spans.failed === 0) await Bun.sleep(10);
  expect(tracer.spans).toEqual({ exported: 1, failed: 0 });
});

test("tracing: a small node keeps fewer open and queued spans", async () => {
  using collector = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: () => new Response() });
  const tracer = await Tracer.start({
    endpoint: collector.url.href,
    protocol: "auto",
    sampleRatio: 1,
    image: { settings: { nodeId: 1, memory: planMemory(512e6) } } as never,
    log: console,
    send() {},
  });
  for (let round = 0; round < 2; round += 1) {
    const calls = Array.from({ length: 1500 }, () => {
      tracer.sweep();
      return tracer.onRequest({ apiKey: 18, connection: 1 } as Call);
    });
    expect(calls.filter(({ traceparent }) => traceparent)).toHaveLength(1048);
    tracer.onInput({ kind: "closed", connection: 1 } as never);
  }
  await tracer.stop();
  // One export had started before the queue was full.
  expect(tracer.spans.exported).toBeLessThanOrEqual(1048 + 128);
});
