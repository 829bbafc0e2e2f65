// A node's chunk directory in memory. The production cleaner and file format run on top of it.

import type { ChunkName } from "../../../src/contracts/host/chunk_tasks.ts";
import type { ChunkFiles, OpenFile } from "../../../src/server/background/chunks/chunk_files.ts";
import { chunkFileName } from "../../../src/server/background/chunks/chunk_format.ts";
import { library, resolveLibrary } from "../../../src/storage/storage.ts";

// The cleaner uses the native CRC-32C.
const resolved = resolveLibrary(".");
if (resolved.kind !== "found")
  throw new Error('the native library is missing; run "bun run build"');
library(resolved.path);

export class ChunkStore implements ChunkFiles {
  /** All of them survive a crash: a committed file is synced, and startup removes the others. */
  readonly files = new Map<string, Uint8Array>();
  isFull = false;
  readBytes = 0;
  writtenBytes = 0;

  has(chunk: ChunkName): boolean {
    return this.files.has(chunkFileName(chunk));
  }

  list(): string[] {
    return [...this.files.keys()];
  }

  size(name: string): number {
    return this.#open(name).byteLength;
  }

  read(name: string, position: number, size: number): Uint8Array {
    const bytes = this.#open(name).slice(position, position + size);
    this.readBytes += bytes.byteLength;
    return bytes;
  }

  withOpen<T>(name: string, use: (file: OpenFile) => T): T {
    const read = (position: number, buffer: Uint8Array): Uint8Array => {
      const bytes = this.read(name, position, buffer.length);
      buffer.set(bytes);
      return buffer.subarray(0, bytes.length);
    };
    return use({ size: this.size(name), read });
  }

  checkSpace(): void {
    if (this.isFull) throwSystemError("ENOSPC", "chunks");
  }

  write(name: string, position: number, bytes: Uint8Array): void {
    this.checkSpace();
    this.writtenBytes += bytes.byteLength;
    const file = new Uint8Array(position + bytes.byteLength);
    if (position > 0) file.set(this.#open(name));
    file.set(bytes, position);
    this.files.set(name, file);
  }

  commit(temporary: string, name: string): void {
    this.files.set(name, this.#open(temporary));
    this.remove(temporary);
  }

  remove(name: string): void {
    this.files.delete(name);
  }

  #open(name: string): Uint8Array {
    return this.files.get(name) ?? throwSystemError("ENOENT", name);
  }
}

function throwSystemError(code: string, name: string): never {
  throw Object.assign(new Error(`${code}: ${name}`), { code });
}
