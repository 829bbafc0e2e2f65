// A Bun macro. It runs at build time, so the executable and the client package embed its result.

import { readFileSync } from "node:fs";

/** The WebAssembly module of @platformatic/wasm-utils, in base64. */
export function wasmBinary(): string {
  const entry = import.meta.resolve("@platformatic/wasm-utils");
  return readFileSync(new URL("native.wasm", entry), "base64");
}
