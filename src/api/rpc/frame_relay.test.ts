import { expect, test } from "bun:test";
import { Socket } from "node:net";
import { AddressBudget } from "../../limits/address_budget.ts";
import { FrameRelay, framesPerReadMax, headerFramesPerReadMax } from "./frame_relay.ts";

const preface = Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
/** The payload looks like the headers of further frames. */
const frame = (type: number, length: number): Buffer =>
  Buffer.concat([Uint8Array.of(0, 0, length, type, 0, 0, 0, 0, 1), Buffer.alloc(length, 1)]);
const data = frame(0, 30);
const headers = frame(1, 12);
const continuation = frame(9, 0);

function start(onHeaders?: (relay: FrameRelay) => void) {
  const socket = new Socket();
  const parts: Buffer[] = [];
  /** The bytes that had been passed on at each `onHeaders`. */
  const positions: number[] = [];
  const state = { isFlooded: false, freePieces: Infinity, resume: null as (() => void) | null };
  const budget = new AddressBudget(10_000);
  const relay: FrameRelay = new FrameRelay(socket, {
    nextSlice() {
      if ((state.freePieces -= 1) >= 0) return null;
      return new Promise((resolve) => (state.resume = resolve));
    },
    hold: (_pool, onClose) => budget.claim("client", onClose),
    onHeaders() {
      positions.push(Buffer.concat(parts).length);
      onHeaders?.(relay);
    },
    onFlood: () => (state.isFlooded = true),
  });
  relay.on("data", (part: Buffer) => parts.push(part));
  const receive = (bytes: Buffer): void => void socket.emit("data", bytes);
  return { receive, parts, positions, state, relay, budget };
}

test("frame relay: it pauses after each frame with headers, however the bytes arrive", () => {
  const bytes = Buffer.concat([preface, data, headers, continuation, data, data, headers, data]);
  for (const size of [1, 7, 40, bytes.length]) {
    const { receive, parts, positions } = start();
    for (let at = 0; at < bytes.length; at += size) receive(bytes.subarray(at, at + size));
    expect([Buffer.concat(parts), positions]).toEqual([bytes, [84, 93, 192]]);
  }
});

test("frame relay: the rest of a read is dropped once the session has ended", () => {
  const { receive, positions } = start((relay) => relay.end());
  receive(Buffer.concat([preface, headers, headers]));
  expect(positions).toHaveLength(1);
});

test("frame relay: too many calls in one read close the connection", () => {
  const { receive, state, relay } = start();
  const complete = Buffer.from(headers).fill(4, 4, 5); // END_HEADERS
  const burst = Buffer.alloc(headerFramesPerReadMax * headers.length, complete);
  for (const bytes of [preface, burst, burst]) receive(bytes);
  expect([state.isFlooded, relay.destroyed]).toEqual([false, false]);
  receive(Buffer.concat([burst, headers]));
  expect([state.isFlooded, relay.destroyed]).toEqual([true, true]);
});

test("frame relay: too many frames of any type in one read close the connection", () => {
  const { receive, state, parts } = start();
  const burst = Buffer.alloc(framesPerReadMax * data.length, data);
  for (const bytes of [preface, burst, burst]) receive(bytes);
  const parsedBytes = preface.length + 2 * burst.length;
  expect([state.isFlooded, Buffer.concat(parts).length]).toEqual([false, parsedBytes]);
  receive(Buffer.concat([burst, data]));
  expect(state.isFlooded).toBe(true);
  expect(Buffer.concat(parts).length).toBeLessThanOrEqual(parsedBytes + burst.length);
});

test("frame relay: pieces wait for time slices in order, and are charged meanwhile", async () => {
  const { receive, state, parts, budget } = start();
  const reads = [Buffer.concat([preface, headers, headers]), Buffer.alloc(40 * data.length, data)];
  state.freePieces = 1;
  for (const read of reads) receive(read);
  expect(parts).toHaveLength(1);
  expect(budget.used).toBeGreaterThan(Buffer.concat(reads).length);
  for (const count of [2, 3, 4]) {
    state.resume?.();
    await Promise.resolve();
    expect(parts).toHaveLength(count);
  }
  expect([Buffer.concat(parts), budget.used]).toEqual([Buffer.concat(reads), 0]);
});

test.each([
  ["a close", ({ relay }: ReturnType<typeof start>) => relay.destroy()],
  ["an eviction", ({ receive }: ReturnType<typeof start>) => receive(Buffer.alloc(10_000))],
])("frame relay: %s ends the charge for a wait", (_, end) => {
  const started = start();
  const { receive, state, relay, budget } = started;
  state.freePieces = 0;
  receive(preface);
  end(started);
  expect([relay.destroyed, budget.used]).toEqual([true, 0]);
});

test("frame relay: a large header block is charged until it ends or the connection closes", () => {
  const { receive, relay, budget } = start();
  budget.capacity = 1_000_000;
  const unfinished = Buffer.concat([frame(1, 200), ...Array(199).fill(frame(9, 200))]);
  receive(Buffer.concat([preface, unfinished]));
  expect(budget.used).toBe(80_000);
  receive(Buffer.from(continuation).fill(4, 4, 5));
  expect(budget.used).toBe(0);
  receive(unfinished);
  relay.destroy();
  expect(budget.used).toBe(0);
});
