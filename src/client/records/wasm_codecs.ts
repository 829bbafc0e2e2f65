// The LZ4 and Snappy decoders of @platformatic/wasm-utils. They trap on malformed input, which leaks
// the instance's stack and heap. The package's wrapper cannot replace its instance, so this one does.

import { wasmBinary } from "./wasm_binary.ts" with { type: "macro" };

type Decoder = "lz4_decompress" | "snappy_decompress";

/** A decoder returns its output's address in the high 32 bits, and its length in the low 32. */
type Exports = Record<Decoder, (address: number, length: number) => bigint> & {
  readonly memory: WebAssembly.Memory;
  readonly alloc: (length: number) => number;
  readonly dealloc: (address: number, length: number) => void;
};

const compiled = new WebAssembly.Module(Buffer.from(wasmBinary(), "base64"));
let reusable: Exports | null = null;

/** Throws `WebAssembly.RuntimeError` if the input is malformed. */
export function decode(decoder: Decoder, input: Uint8Array): Uint8Array {
  const wasm = reusable ?? (new WebAssembly.Instance(compiled).exports as Exports); // proof: pinned
  reusable = null;
  const source = wasm.alloc(input.length);
  new Uint8Array(wasm.memory.buffer).set(input, source);
  const result = wasm[decoder](source, input.length);
  const address = Number(result >> 32n);
  const length = Number(result & 0xffff_ffffn);
  const output = new Uint8Array(wasm.memory.buffer, address, length).slice();
  wasm.dealloc(address, length);
  wasm.dealloc(source, input.length);
  reusable = wasm;
  return output;
}
