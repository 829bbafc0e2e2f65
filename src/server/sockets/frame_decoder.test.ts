import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { AssemblyPool, FrameDecoder, type FrameSink } from "./frame_decoder.ts";

function framed(bodies: readonly Uint8Array[]): Uint8Array {
  const parts = bodies.map((body) => {
    const frame = new Uint8Array(4 + body.byteLength);
    new DataView(frame.buffer).setInt32(0, body.byteLength);
    frame.set(body, 4);
    return frame;
  });
  return Buffer.concat(parts);
}

class Collector implements FrameSink {
  readonly frames: Uint8Array[] = [];
  bad: number | null = null;
  deferEvery = 0;
  attempts = 0;
  admit(): boolean {
    this.attempts += 1;
    return this.deferEvery === 0 || this.attempts % this.deferEvery !== 0;
  }
  onFrame(bytes: Uint8Array, start: number, end: number): void {
    this.frames.push(bytes.slice(start, end));
  }
  onInvalidLength(length: number): void {
    this.bad = length;
  }
}

test("frame decoder: frames are complete and in order, for any chunking and backpressure", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.uint8Array({ minLength: 1, maxLength: 300 }), { minLength: 1, maxLength: 20 }),
      fc.array(fc.integer({ min: 1, max: 200 }), { minLength: 1, maxLength: 200 }),
      fc.integer({ min: 0, max: 4 }),
      (bodies, chunkSizes, deferEvery) => {
        const sink = new Collector();
        sink.deferEvery = deferEvery === 1 ? 0 : deferEvery;
        const decoder = new FrameDecoder(sink, new AssemblyPool());
        const stream = framed(bodies);
        let at = 0;
        for (let i = 0; at < stream.byteLength; i += 1) {
          const size = chunkSizes[i % chunkSizes.length] ?? 1;
          decoder.push(stream.slice(at, at + size));
          at += size;
        }
        for (let i = 0; i < bodies.length * 4 && decoder.isPaused; i += 1) decoder.resume();
        expect(sink.frames.map((frame) => [...frame])).toEqual(bodies.map((body) => [...body]));
        expect(decoder.assemblyBytes > 0).toBe(false);
      },
    ),
  );
});

test("frame decoder: a length below 1 or above the limit is rejected, even across chunks", () => {
  for (const length of [0, -1, -2147483648, 101, 2147483647]) {
    const prefix = new Uint8Array(4);
    new DataView(prefix.buffer).setInt32(0, length);
    for (const pieces of [
      [prefix],
      [prefix.subarray(0, 1), prefix.subarray(1)],
      [prefix.subarray(0, 3), prefix.subarray(3)],
    ]) {
      const sink = new Collector();
      const decoder = new FrameDecoder(sink, new AssemblyPool(), 100);
      for (const piece of pieces) decoder.push(piece);
      expect(sink.bad).toBe(length);
      expect(decoder.isPaused).toBe(true);
      expect(sink.frames).toEqual([]);
    }
  }
});

test("frame decoder: memory grows with the bytes received, not with the declared length", () => {
  const pool = new AssemblyPool();
  const allocations: number[] = [];
  const take = pool.acquire.bind(pool);
  pool.acquire = (atLeast: number) => {
    allocations.push(atLeast);
    return take(atLeast);
  };
  const decoder = new FrameDecoder(new Collector(), pool, 16 * 1024 * 1024);
  const prefix = new Uint8Array(5);
  new DataView(prefix.buffer).setInt32(0, 16 * 1024 * 1024);
  decoder.push(prefix);
  expect(Math.max(...allocations)).toBeLessThanOrEqual(64);
  decoder.push(new Uint8Array(1000));
  expect(Math.max(...allocations)).toBeLessThanOrEqual(4 * 1005);
});

test("frame decoder: a chunk is freed after its last frame and retained under backpressure", () => {
  const sink = new Collector();
  const decoder = new FrameDecoder(sink, new AssemblyPool());
  const bodies = [1, 2, 3].map((fill) => new Uint8Array(20_000).fill(fill));
  const chunkOf = (from: number, to: number) => new Uint8Array(framed(bodies).subarray(from, to));
  const whole = chunkOf(0, 60_012);
  decoder.push(whole);
  expect(whole.byteLength).toBe(0);
  const partial = chunkOf(0, 30_000);
  decoder.push(partial);
  expect(partial.byteLength).toBe(0);
  sink.deferEvery = 1;
  const retained = chunkOf(30_000, 60_012);
  decoder.push(retained);
  expect(decoder.isPaused).toBe(true);
  expect(retained.byteLength).toBe(30_012);
  sink.deferEvery = 0;
  decoder.resume();
  expect(retained.byteLength).toBe(0);
  expect(sink.frames).toEqual([...bodies, ...bodies]);
});

/** A socket with `available` to read, which returns at most `readBytesMax` per call. */
function socketOf(available: Uint8Array, readBytesMax: number) {
  let at = 0;
  return {
    get left(): number {
      return available.byteLength - at;
    },
    read: (target: Uint8Array, start: number, end: number): number => {
      expect(end).toBeLessThanOrEqual(target.byteLength);
      const count = Math.min(end - start, readBytesMax, available.byteLength - at);
      target.set(available.subarray(at, at + count), start);
      at += count;
      return count;
    },
  };
}

test("frame decoder: the rest of a large frame, and later frames, are read directly", () => {
  const sizes = [400_000, 10, 300_000, 1, 500_000];
  const bodies = sizes.map((size, i) => new Uint8Array(size).fill(i + 1));
  const stream = framed(bodies);
  for (const first of [4, 5, 70_000, 399_999]) {
    for (const readBytesMax of [65_536, 1_000_000]) {
      const sink = new Collector();
      const decoder = new FrameDecoder(sink, new AssemblyPool());
      decoder.push(new Uint8Array(stream.subarray(0, first)));
      // The last frame is incomplete.
      const socket = socketOf(stream.subarray(first, -3), readBytesMax);
      decoder.pull(socket.read);
      expect(socket.left).toBe(0);
      expect(sink.frames.map((frame) => frame.byteLength)).toEqual(sizes.slice(0, -1));
      expect(decoder.assemblyBytes > 0).toBe(true);
      decoder.push(new Uint8Array(stream.subarray(-3)));
      expect(sink.frames.every((frame, i) => Buffer.compare(frame, bodies[i] ?? frame) === 0)).toBe(
        true,
      );
      expect(sink.frames.length).toBe(sizes.length);
      expect(decoder.assemblyBytes > 0).toBe(false);
    }
  }
});

test("frame decoder: direct reads stop at backpressure or a bad length, and skip small frames", () => {
  const large = framed([new Uint8Array(200_000), new Uint8Array(200_000)]);
  const sink = new Collector();
  sink.deferEvery = 1;
  const decoder = new FrameDecoder(sink, new AssemblyPool());
  decoder.push(new Uint8Array(large.subarray(0, 100)));
  const socket = socketOf(large.subarray(100), 1_000_000);
  decoder.pull(socket.read);
  expect(decoder.isPaused).toBe(true);
  expect(socket.left).toBe(200_004);
  sink.deferEvery = 0;
  decoder.resume();
  expect(sink.frames.length).toBe(1);

  const bad = new FrameDecoder(sink, new AssemblyPool(), 300_000);
  bad.push(new Uint8Array(large.subarray(0, 100)));
  const rest = Buffer.concat([large.subarray(100, 200_004), Buffer.alloc(8, 0xff)]);
  bad.pull(socketOf(rest, 1_000_000).read);
  expect(sink.bad).toBe(-1);

  const small = new FrameDecoder(sink, new AssemblyPool());
  small.push(new Uint8Array(framed([new Uint8Array(1000)]).subarray(0, 100)));
  const untouched = socketOf(new Uint8Array(904), 1_000_000);
  small.pull(untouched.read);
  expect(untouched.left).toBe(904);
});

test("frame decoder: nothing is read or kept after a frame that closes the connection", () => {
  const stream = framed([new Uint8Array(200_000), new Uint8Array(2_000_000)]).subarray(0, -1);
  for (const pushedBytes of [100, 400_000]) {
    const sink = new Collector();
    const decoder = new FrameDecoder(sink, new AssemblyPool());
    sink.onFrame = () => decoder.release();
    decoder.push(new Uint8Array(stream.subarray(0, pushedBytes)));
    decoder.pull(socketOf(stream.subarray(pushedBytes), 1_000_000).read);
    expect(decoder.assemblyBytes + decoder.backlogBytes).toBe(0);
  }
});
