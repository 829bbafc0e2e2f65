import { expect, test } from "bun:test";
import { noBytes } from "../../../base/arrays.ts";
import { leaderEpoch, nodeId, offset, slot as slotOf } from "../../../base/ids.ts";
import { producerSnapshotCacheBytes } from "../../../limits/limits.ts";
import { ProducerStateSource } from "./producer_state_source.ts";

test("producer state source: a read of a removed replica does not answer a request to the next one", () => {
  const slot = slotOf(0);
  const reads: number[] = [];
  const responses: [request: number, next: number][] = [];
  const source = new ProducerStateSource(
    {
      now: 0,
      settings: { nodeId: 1 },
      image: { isTransactional: () => false },
      effects: { disk: { readHeaders: (_: number, from: number) => reads.push(from) } },
    } as never,
    { send: (_: number, { request, next }: never) => responses.push([request, next]) } as never,
    { isInLimbo: () => false, isProven: () => true, recentHeaders: { read: () => null } } as never,
    { overlaps: () => false } as never,
  );
  const request = (from: number): void =>
    source.messages["headers-request"]?.(nodeId(2), {
      kind: "headers-request",
      slot,
      request: from,
      from: offset(from),
      limit: offset(from + 1),
    });
  request(100);
  source.onRemoved(slot);
  request(5);
  for (const from of reads) {
    const outcome = { status: "ok", headers: noBytes, nextOffset: offset(from + 1) } as const;
    source.inputs["headers-read"]?.({ kind: "headers-read", slot, outcome });
  }
  expect([responses, source.isUsing(slot)]).toEqual([[[5, 6]], false]);
});

/** A replica whose tail starts at offset 10. It records its responses and its snapshot reads. */
function createSource({ isTransactional = false, prefixEnd = 0 } = {}) {
  const responses: number[] = [];
  const reads: number[] = [];
  const page = { status: "ok", headers: noBytes, nextOffset: 20 };
  const source = new ProducerStateSource(
    {
      now: 0,
      settings: { nodeId: 1 },
      image: { isTransactional: () => isTransactional, tailStartOf: () => 10 },
      effects: { disk: { readProducerSnapshot: (slot: number) => reads.push(slot) } },
    } as never,
    { send: (_: number, { request }: never) => responses.push(request) } as never,
    {
      isInLimbo: () => false,
      isProven: () => true,
      isLocal: () => false,
      disk: { take: () => false },
      recentHeaders: { read: () => page },
    } as never,
    { overlaps: (_: number, from: number) => from < prefixEnd } as never,
  );
  return { source, responses, reads };
}

test.each([
  [{}, [9, 10]],
  [{ prefixEnd: 10 }, [10]],
  [{ isTransactional: true }, [10]],
])(
  "producer state source: a load must see a compaction or trimmed markers in its own metadata (%j)",
  (options, served) => {
    const { source, responses } = createSource(options);
    const message = { kind: "headers-request", slot: slotOf(0), limit: offset(20) } as const;
    for (const request of [9, 10])
      source.messages["headers-request"]?.(nodeId(2), {
        ...message,
        request,
        from: offset(request),
      });
    expect(responses).toEqual([...served]);
  },
);

test("producer state source: a full cache leaves the least recently written snapshot to the disk", () => {
  const { source, responses, reads } = createSource();
  const state = new Uint8Array(Math.floor(0.4 * producerSnapshotCacheBytes));
  for (const slot of [0, 1, 0, 2].map(slotOf))
    source.store({ slot, epoch: leaderEpoch(1), at: offset(1), state });
  for (const slot of [0, 1, 2].map(slotOf))
    source.messages["snapshot-request"]?.(nodeId(2), {
      kind: "snapshot-request",
      slot,
      request: slot,
    });
  expect({ responses, reads }).toEqual({ responses: [0, 2], reads: [1] });
});
