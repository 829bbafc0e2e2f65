import { expect, test } from "bun:test";
import { noBytes } from "../../../base/arrays.ts";
import { nodeId, offset, slot as slotOf } from "../../../base/ids.ts";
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
