import { expect, test } from "bun:test";
import { SharedBuffers } from "./shared_buffers.ts";

test("payloads from both sides keep their bytes when the buffers run out", () => {
  const near = SharedBuffers.create();
  const far = new SharedBuffers(near.memory);
  const source = new Uint8Array(2);
  const payloads = Array.from({ length: 20 }, (_, i) => (i % 2 ? near : far).write(source.fill(i)));
  expect(payloads.at(-1)).toBeInstanceOf(Uint8Array);
  for (const [i, payload] of payloads.entries()) {
    expect([...far.read(payload)]).toEqual([i, i]);
    far.release(payload);
  }
  expect(near.read(near.write(source)).buffer).toBe(near.memory);
});

test("a batch that is larger than a buffer is copied", () => {
  const buffers = SharedBuffers.create();
  const large = buffers.write(new Uint8Array(5_000_000).fill(1));
  buffers.write(new Uint8Array(10));
  expect(buffers.read(large).length).toBe(5_000_000);
  expect(buffers.read(large).includes(0)).toBe(false);
});
