// Reads Protobuf tags in optimized code after its termination was requested. Until then it waits in a C
// function, where the signal that stops optimized code has no effect, as in the allocator.

import { dlopen } from "bun:ffi";
import { numberOfDFGCompiles } from "bun:jsc";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { limitThread } from "../../../src/registry/formats/thread_limits.ts";

declare const self: Worker;

const libc = process.platform === "darwin" ? "libSystem.B.dylib" : "libc.so.6";
const { usleep } = dlopen(libc, { usleep: { args: ["u32"], returns: "i32" } }).symbols;
const reader = new BinaryReader(Uint8Array.of(8));

/** Waits until `shared[0]` reaches `phase`. `shared[1]` is -1 meanwhile, and then counts the tags. */
function readTags(shared: Int32Array, phase: number, count: number): void {
  Atomics.store(shared, 1, -1);
  do usleep(phase * 1000);
  while (Atomics.load(shared, 0) < phase);
  for (let i = 1; i <= count; i += 1) {
    reader.pos = 0;
    reader.tag();
    Atomics.store(shared, 1, i);
  }
}

self.onmessage = ({ data: shared }: MessageEvent<Int32Array>) => {
  limitThread(Infinity);
  const unshared = new Int32Array(new SharedArrayBuffer(8));
  for (let i = 0; i < 1000 || numberOfDFGCompiles(readTags) === 0; i += 1)
    readTags(unshared, 0, 20);
  readTags(shared, 1, 1000);
};
