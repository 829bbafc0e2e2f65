import { expect, test } from "bun:test";
import type { Socket } from "bun";
import { Budget } from "../../limits/budget.ts";
import type { PeerSelf } from "./contract.ts";
import { Outbox } from "./outbox.ts";

const kibibyte = 1024;
const mebibyte = 1024 * kibibyte;

function setUp() {
  const budget = new Budget(2 * mebibyte);
  const outbox = new Outbox({ self: { tls: null } as PeerSelf, budget }, "peer");
  const put = (bytes: number): boolean => outbox.put([new Uint8Array(bytes)], null);
  const send = (bytes: number): void =>
    outbox.flush({ write: () => Math.min(bytes, outbox.pending) } as unknown as Socket<unknown>);
  return { budget, outbox, put, send };
}

test("peers: a frame beyond the connection's share takes no room from later frames", () => {
  const { budget, outbox, put, send } = setUp();
  expect(put(4 * mebibyte)).toBe(true);
  expect([put(4 * mebibyte), put(mebibyte), put(mebibyte)]).toEqual([false, true, false]);
  send(4 * mebibyte);
  expect(outbox.hasRoom(4 * mebibyte)).toBe(false);
  send(4);
  expect([put(4 * mebibyte), put(4 * mebibyte)]).toEqual([true, false]);
  send(Infinity);
  expect(budget.used).toBe(0);
});

test("peers: small frames have a bounded reserve in a full send buffer", () => {
  const { outbox, put } = setUp();
  for (const bytes of [64 * kibibyte, 100]) while (outbox.hasRoom(bytes)) put(bytes);
  const full = outbox.pending;
  expect(put(2 * kibibyte)).toBe(false);
  while (put(100));
  expect(Math.round((outbox.pending - full) / kibibyte)).toBe(256);
});

test("peers: an empty send buffer that is large for its budget can be collected", async () => {
  const { outbox, put } = setUp();
  const buffers: WeakRef<Uint8Array>[] = [];
  const write = (bytes: Uint8Array): number => {
    buffers.push(new WeakRef(bytes));
    return outbox.pending;
  };
  put(mebibyte);
  outbox.flush({ write } as unknown as Socket<unknown>);
  for (let i = 0; i < 10 && buffers[0]?.deref() !== undefined; i += 1) {
    await Bun.sleep(0);
    Bun.gc(true);
  }
  expect([buffers[0]?.deref()?.length, outbox.pending]).toEqual([undefined, 0]);
});
