// The directory of chunk files. All calls block, so the server makes them on workers.

import {
  closeSync,
  fdatasyncSync,
  fstatSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readdirSync,
  readSync,
  renameSync,
  rmSync,
  statfsSync,
  statSync,
  writeSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { flushDrive, syncDirectory } from "../../../platform/platform.ts";

export interface OpenFile {
  readonly size: number;
  /** Returns the part of `buffer` that it has filled, which is all of it except at the end of the file. */
  read(position: number, buffer: Uint8Array): Uint8Array;
}

/** A failed call throws an error with a `code`, as in node:fs: "ENOENT" if the file is missing. */
export interface ChunkFiles {
  /** Makes the directory durable and returns its file names. */
  list(): string[];
  size(name: string): number;
  /**
   * The result is shorter than `size` only at the end of the file. It is a new buffer, or it may be the start
   * of `scratch` if that is large enough.
   */
  read(name: string, position: number, size: number, scratch?: Uint8Array): Uint8Array;
  /** For many small reads. The file is closed when `use` returns. */
  withOpen<T>(name: string, use: (file: OpenFile) => T): T;
  /** Throws "ENOSPC" unless `bytes` more may be written. */
  checkSpace(bytes: number): void;
  /** Position 0 creates or truncates the file. */
  write(name: string, position: number, bytes: Uint8Array): void;
  /** Syncs a file, renames it atomically and syncs the directory. */
  commit(temporary: string, name: string): void;
  /** Succeeds if the file is missing. */
  remove(name: string): void;
}

/** The log's fsync may have to wait for a chunk's writeback, so each writeback is kept short. */
const syncIntervalBytes = 1024 * 1024;
/**
 * Half of the free space at which the log rejects produce requests. Once it does, chunks may go down to
 * this, so that compaction can free space. The other half remains for segment merges and metadata.
 */
const headroom = { fraction: 0.025, bytesMax: 2.5 * 1024 ** 3 };

export class ChunkDirectory implements ChunkFiles {
  /** The free space that the log needs to keep accepting writes, or 0 while it rejects them. */
  reservedBytes = 0;
  readonly #path: string;
  readonly #fullFsync: boolean;
  #isCreated = false;

  /** The directory is created on first use. `fullFsync` is `storage.full_fsync`. */
  constructor(path: string, fullFsync = true) {
    this.#path = path;
    this.#fullFsync = fullFsync;
  }

  list(): string[] {
    this.#create();
    this.#syncDirectory(this.#path);
    return whenDescriptorIsFree(() => readdirSync(this.#path));
  }

  size(name: string): number {
    return statSync(join(this.#path, name)).size;
  }

  read(name: string, position: number, size: number, scratch?: Uint8Array): Uint8Array {
    const fits = scratch !== undefined && size <= scratch.length;
    const buffer = fits ? scratch.subarray(0, size) : new Uint8Array(size);
    return withFile(join(this.#path, name), "r", (file) => readInto(file, position, buffer));
  }

  withOpen<T>(name: string, use: (file: OpenFile) => T): T {
    return withFile(join(this.#path, name), "r", (file) =>
      use({
        size: fstatSync(file).size,
        read: (position, buffer) => readInto(file, position, buffer),
      }),
    );
  }

  checkSpace(bytes: number): void {
    this.#create();
    const { bavail, blocks, bsize } = statfsSync(this.#path);
    const minimum = Math.min(headroom.bytesMax, blocks * bsize * headroom.fraction);
    const needed = Math.ceil(Math.max(minimum, this.reservedBytes) + bytes);
    if (bavail * bsize >= needed) return;
    const message = `the disk of ${this.#path} is full: ${bavail * bsize} bytes are free, and compaction needs ${needed} to leave space for writes; free disk space`;
    throw Object.assign(new Error(message), { code: "ENOSPC" });
  }

  write(name: string, position: number, bytes: Uint8Array): void {
    this.checkSpace(bytes.length);
    withFile(join(this.#path, name), position === 0 ? "w" : "r+", (file) => {
      for (let at = 0; at < bytes.length;) {
        at += writeSync(file, bytes, at, bytes.length - at, position + at);
      }
      if ((position % syncIntervalBytes) + bytes.length >= syncIntervalBytes) fdatasyncSync(file);
    });
  }

  commit(temporary: string, name: string): void {
    withFile(join(this.#path, temporary), "r+", (file) => {
      fsyncSync(file);
      if (this.#fullFsync) flushDrive(file);
    });
    renameSync(join(this.#path, temporary), join(this.#path, name));
    this.#syncDirectory(this.#path);
  }

  remove(name: string): void {
    rmSync(join(this.#path, name), { force: true });
  }

  #create(): void {
    if (this.#isCreated) return;
    mkdirSync(this.#path, { recursive: true, mode: 0o700 });
    this.#syncDirectory(dirname(this.#path));
    this.#isCreated = true;
  }

  #syncDirectory(path: string): void {
    whenDescriptorIsFree(() => syncDirectory(path, this.#fullFsync));
  }
}

/** As in zig/os/io.zig: a burst of HTTP connections can briefly take every descriptor (ADR 79). */
const descriptorWaitMsMax = 30_000;

function openFile(path: string, flags: string): number {
  return whenDescriptorIsFree(() => openSync(path, flags, 0o600));
}

function whenDescriptorIsFree<T>(open: () => T): T {
  for (let waitedMs = 0; ; waitedMs += 1) {
    try {
      return open();
    } catch (error) {
      const isShort = error instanceof Error && "code" in error && error.code === "EMFILE";
      if (!isShort || waitedMs === descriptorWaitMsMax) throw error;
      Bun.sleepSync(1);
    }
  }
}

function withFile<T>(path: string, flags: string, use: (file: number) => T): T {
  const file = openFile(path, flags);
  try {
    return use(file);
  } finally {
    closeSync(file);
  }
}

function readInto(file: number, position: number, buffer: Uint8Array): Uint8Array {
  for (let filled = 0; filled < buffer.length;) {
    const count = readSync(file, buffer, filled, buffer.length - filled, position + filled);
    if (count === 0) return buffer.subarray(0, filled);
    filled += count;
  }
  return buffer;
}
