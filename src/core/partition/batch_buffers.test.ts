import { expect, test } from "bun:test";
import { BatchBuffers } from "./batch_buffers.ts";

test("batch buffers: a copy has the batch's bytes, and wastes at most an eighth", () => {
  const buffers = new BatchBuffers({ isTurnOpen: false });
  for (const size of [61, 1023, 1024, 1025, 16_383, 16_385, 1_000_001]) {
    const batch = new Uint8Array(size).fill(size % 251);
    const copy = buffers.copy(batch);
    expect(copy).toEqual(batch);
    expect(copy.buffer.byteLength).toBeLessThanOrEqual(size * 1.125);
    buffers.release(copy, Infinity);
  }
});

test("batch buffers: a released buffer serves one batch of a similar size", () => {
  const buffers = new BatchBuffers({ isTurnOpen: false });
  const first = buffers.copy(new Uint8Array(16_000));
  buffers.release(first, Infinity);
  expect(buffers.copy(new Uint8Array(16_100)).buffer).toBe(first.buffer);
  expect(buffers.copy(new Uint8Array(16_100)).buffer).not.toBe(first.buffer);
});

test("batch buffers: unused buffers are freed above the limit, and when the leader is idle", () => {
  const buffers = new BatchBuffers({ isTurnOpen: false });
  const copies = [16, 32, 32, 128].map((kib) => buffers.copy(new Uint8Array(kib * 1024)));
  const sizes = (): number[] => copies.map(({ byteLength }) => byteLength / 1024);
  for (const copy of copies) buffers.release(copy, 64 * 1024);
  buffers.tick(1000);
  expect(sizes()).toEqual([0, 32, 32, 0]);
  buffers.tick(2000);
  expect(sizes()).toEqual([0, 0, 0, 0]);
});

test("batch buffers: a buffer that a frame may refer to is not reused or freed before the turn ends", () => {
  const frames = { isTurnOpen: true };
  const buffers = new BatchBuffers(frames);
  const small = buffers.copy(new Uint8Array(16_000));
  const large = buffers.copy(new Uint8Array(1e6));
  for (const copy of [small, large]) buffers.release(copy, 64 * 1024);
  expect(buffers.copy(new Uint8Array(16_000)).buffer).not.toBe(small.buffer);
  expect(large.byteLength).toBe(1e6);
  frames.isTurnOpen = false;
  buffers.endTurn(64 * 1024);
  expect(buffers.copy(new Uint8Array(16_000)).buffer).toBe(small.buffer);
  expect(large.byteLength).toBe(0);
});
