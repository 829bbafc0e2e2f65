// Over real sockets, a slow reader receives exactly what was encoded, with and without direct
// writes.

import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Socket } from "bun";
import { resolveLibrary, Store } from "../../../storage/storage.ts";
import { Output } from "./output.ts";

const folder = mkdtempSync(join(tmpdir(), "pyralog-output-"));
const library = resolveLibrary(folder);
if (library.kind !== "found") throw new Error(library.tried.join("\n"));
Store.of(library.path, 0); // Loads the native library.
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** Retains the records that are filled with an even number, and overwrites them at their release. */
const held = {
  count: 0,
  retain(source: Uint8Array) {
    if (Number(source[0]) % 2 === 1) return null;
    const bytes = source.slice();
    held.count += 1;
    const release = () => {
      bytes.fill(0xee);
      held.count -= 1;
    };
    return { bytes, release };
  },
};

/** Writes responses with records of these sizes. Returns whether a late reader gets them intact. */
async function isDeliveredIntact(
  sizes: readonly number[],
  plain: boolean,
  isOneResponse = false,
): Promise<boolean> {
  const expected: Uint8Array[] = [];
  const chunks: Uint8Array[] = [];
  let output: Output | undefined;
  const { promise, resolve } = Promise.withResolvers<void>();
  const listener = Bun.listen({
    hostname: "127.0.0.1",
    port: 0,
    socket: {
      open(socket: Socket<undefined>) {
        output = new Output(socket, plain);
        for (const [i, size] of sizes.entries()) {
          const records = new Uint8Array(size).fill(i + 1);
          const writer = output.writer();
          writer.holes ??= [];
          writer.position = writer.sizedRecords(writer.position, records);
          writer.position = writer.sizedBytes(writer.position, Uint8Array.of(i));
          const length = new DataView(new ArrayBuffer(4));
          length.setInt32(0, size);
          expected.push(
            new Uint8Array(length.buffer),
            records.slice(),
            Uint8Array.of(0, 0, 0, 1, i),
          );
          if (isOneResponse && i < sizes.length - 1) continue;
          output.fillHoles(held);
          // The caller may reuse this memory now.
          records.fill(0xee);
        }
        output.flush();
      },
      drain: () => output?.flush(),
      data() {},
    },
  });
  const total = sizes.reduce((sum, size) => sum + size + 9, 0);
  let count = 0;
  const client = await Bun.connect({
    hostname: "127.0.0.1",
    port: listener.port,
    socket: {
      data(_socket, chunk) {
        chunks.push(new Uint8Array(chunk));
        count += chunk.byteLength;
        if (count >= total) resolve();
      },
    },
  });
  await promise;
  client.end();
  listener.stop(true);
  expect(output?.pendingBytes).toBe(0);
  expect(held.count).toBe(0);
  expect(output?.sentBytes).toBe(total);
  return Buffer.concat(chunks).equals(Buffer.concat(expected));
}

test("output: large and small records arrive intact at a slow reader", async () => {
  const large = 3_000_000;
  for (const plain of [true, false]) {
    for (const sizes of [
      [100_000],
      [10, 40_000, 10],
      [large, large, 5, large, large],
      [5, 9e6, 9e3],
    ])
      for (const isOneResponse of [false, true])
        expect(await isDeliveredIntact(sizes, plain, isOneResponse)).toBe(true);
  }
});

test("output: a response with more records than one system call takes arrives intact", async () => {
  const sizes = Array.from({ length: 200 }, (_, i) => 9000 + i);
  for (const plain of [true, false]) expect(await isDeliveredIntact(sizes, plain, true)).toBe(true);
});

test("server: a large buffer is reused, but a slow client holds only what its response needs", () => {
  const outputOf = (accepted: number): Output => {
    const socket = { write: () => accepted } as unknown as Socket<unknown>; // proof: flush only writes
    return new Output(socket, false);
  };
  const fast = outputOf(30e6);
  const slow = outputOf(0);
  fast.append(new Uint8Array(30e6));
  const { bytes } = fast.writer();
  fast.flush();
  slow.append(new Uint8Array(3e6).fill(7));
  expect(slow.writer().bytes === bytes).toBe(true);
  slow.flush();
  bytes.fill(0);
  expect(slow.heldBytes).toBe(3e6);
  expect(
    slow
      .writer()
      .written()
      .every((byte) => byte === 7),
  ).toBe(true);
});

test("output: the buffer of a closed connection is freed at once", () => {
  const output = new Output({} as Socket<unknown>, true);
  output.append(new Uint8Array(1_000_000));
  const { bytes } = output.writer();
  output.release();
  expect(bytes.byteLength).toBe(0);
});

test("output: retained records are charged but not copied, and closing releases them", () => {
  const socket = { write: () => 4 } as unknown as Socket<unknown>;
  const output = new Output(socket, false);
  const writer = output.writer();
  writer.holes = [];
  writer.position = writer.sizedRecords(0, new Uint8Array(1e6));
  output.fillHoles(held);
  output.flush();
  expect([writer.position, output.pendingBytes, held.count]).toEqual([4, 1e6 - 4, 1]);
  expect(output.heldBytes).toBeGreaterThan(1e6);
  output.release();
  expect(held.count).toBe(0);
});

test("output: a small budget keeps few unused buffers", () => {
  const socket = { write: () => 1e6 } as unknown as Socket<unknown>;
  const outputs = Array.from({ length: 20 }, () => new Output(socket, false, 27e6));
  for (const output of outputs) output.append(new Uint8Array(1e6));
  for (const output of outputs) output.flush();
  const keptBytes = outputs.reduce((sum, output) => sum + output.writer().bytes.length, 0);
  expect(keptBytes).toBeWithin(1e6, 4.5e6);
});

test("output: a failed write closes a paused socket", async () => {
  const opened = Promise.withResolvers<Socket>();
  const closed = Promise.withResolvers<void>();
  using listener = Bun.listen({
    hostname: "127.0.0.1",
    port: 0,
    socket: { open: opened.resolve, close: () => closed.resolve(), data() {} },
  });
  const client = await Bun.connect({
    hostname: "127.0.0.1",
    port: listener.port,
    socket: { data() {} },
  });
  const socket = await opened.promise;
  socket.pause();
  client.terminate();
  const output = new Output(socket, true);
  output.append(new Uint8Array(100));
  output.flush();
  await closed.promise;
  expect(output.sentBytes).toBe(0);
});
