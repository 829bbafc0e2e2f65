// The input of an import, which is read twice: first to check it, and then to store it. A pipe cannot be
// read again, so only its start is checked in advance, and kept in memory.

import { createReadStream, statSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { CommandError, CommandExit } from "./command_error.ts";
import { chunksOf, splitLines, utf8Chunks } from "./lines.ts";

type Lines = readonly Uint8Array[];

export interface ImportSource {
  readonly name: string;
  /** 0 = unknown. */
  readonly size: number;
  /** Of the current pass. */
  readonly readBytes: number;
  /** Shows all lines of a file, or the first of a pipe, to `check` without consuming them. */
  preview(check: (lines: Lines) => void): Promise<void>;
  /** Call it once, after `preview`. */
  read(): AsyncIterable<Lines>;
  /** A pipe that is still open would otherwise keep the process running. */
  close?(): void;
}

const chunkBytesMax = 1024 * 1024;
/** Twice the largest view that the console exports. */
const previewBytesMax = 64 * 1024 * 1024;
/** A writer that pauses for this long may be waiting for its lines to be stored. */
const pauseMsMax = 1000;

class FileSource implements ImportSource {
  readonly name: string;
  readonly size: number;
  readBytes = 0;

  constructor(path: string, size: number) {
    this.name = path;
    this.size = size;
  }

  async preview(check: (lines: Lines) => void): Promise<void> {
    for await (const lines of this.read()) check(lines);
  }

  read(): AsyncIterable<Lines> {
    this.readBytes = 0;
    // Lines that are appended later have not been checked.
    const range = this.size === 0 ? {} : { end: this.size - 1 };
    const stream = createReadStream(this.name, { highWaterMark: chunkBytesMax, ...range });
    return splitLines(utf8Chunks(stream, this.name, (count) => (this.readBytes += count)));
  }
}

class PipeSource implements ImportSource {
  readonly name = "standard input";
  readonly size = 0;
  readBytes = 0;
  readonly #reader = Bun.stdin.stream().getReader();
  readonly #lines = splitLines(
    utf8Chunks(chunksOf(this.#reader), this.name, (count) => (this.readBytes += count)),
  );
  readonly #previewed: Lines[] = [];
  #next = this.#lines.next();

  async preview(check: (lines: Lines) => void): Promise<void> {
    let next: IteratorResult<Lines> | null = await this.#next;
    while (next !== null && next.done !== true) {
      check(next.value);
      this.#previewed.push(next.value);
      this.#next = this.#lines.next();
      // `read` reports a failure, after the lines before it.
      this.#next.catch(() => {});
      if (this.readBytes > previewBytesMax) return;
      next = await Promise.race([this.#next, sleep(pauseMsMax, null, { ref: false })]);
    }
  }

  async *read(): AsyncIterable<Lines> {
    for (let lines; (lines = this.#previewed.shift()) !== undefined;) yield lines;
    const next = await this.#next;
    if (next.done === true) return;
    yield next.value;
    yield* this.#lines;
  }

  close(): void {
    void this.#reader.cancel();
  }
}

export function openSource(file: string | undefined): ImportSource {
  if (file === undefined || file === "-") return new PipeSource();
  const found = statSync(file, { throwIfNoEntry: false });
  if (found === undefined)
    throw new CommandError(CommandExit.notFound, `file ${file} does not exist`);
  if (!found.isFile()) throw new CommandError(CommandExit.failed, `${file} is not a regular file`);
  return new FileSource(file, found.size);
}
