// Fills a store through the production library, and reads it back after corruption.

import { leaderEpoch, offset, partitionIndex, type TopicId } from "../../../src/base/ids.ts";
import {
  type Completion,
  CompletionKind,
  Directory,
  type DirectoryOptions,
  type OpenFailure,
  resolveLibrary,
  Status,
  type Store,
} from "../../../src/storage/storage.ts";
import { stampBatch } from "../../../src/wire/batch.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { until } from "../../harness/until.ts";
import { Image, markKind } from "./image.ts";
import { Random } from "../../cluster/chaos/payload.ts";

const options: DirectoryOptions = {
  segmentBytes: 1024 * 1024,
  spareSegmentsMax: 8,
  ringBytes: 1024 * 1024,
  indexInterval: 4096,
  enableMmap: true,
  io: "auto",
  flushIntervalMs: 5,
  retentionCheckMs: 60_000,
  scrubBytesPerSecond: 0,
  scrubIntervalMs: 0,
  mergeBytesPerSecond: 0,
};
const streams = 6;
/** Batches per boot, and batches per sync. */
const batches = 600;
const groupBatches = 5;
const epoch = leaderEpoch(3);
const time = 1_700_000_000_000;

/** An acknowledged batch, exactly as a read must return it. */
export interface StoredBatch {
  readonly stream: number;
  readonly base: number;
  readonly end: number;
  readonly bytes: Uint8Array;
}

export interface ReadResult {
  /** The library's error if the directory failed to open. */
  readonly openError: string | null;
  /** Describes wrong data or state returned by the store. */
  readonly wrong: string | null;
  /** Batches lost because a stream's end offset decreased. */
  readonly missing: number;
  readonly corrupt: readonly StoredBatch[];
  readonly reports: readonly Completion[];
}

function topicOf(index: number): TopicId {
  const bytes = Buffer.alloc(16, index + 1);
  return bytes.toString("base64url") as TopicId; // proof: 16 bytes in base64url
}

function batchOf(random: Random, base: number): { count: number; bytes: Uint8Array } {
  const count = 1 + random.below(4);
  const large = random.chance(4);
  const bytes = buildBatch(
    Array.from({ length: count }, (_, i) => {
      const value = new Uint8Array(large ? 5000 + random.below(9000) : random.below(2500));
      for (let at = 0; at < value.length; at += 1) value[at] = random.word();
      return { key: null, value, timestamp: time + base + i };
    }),
  );
  return { count, bytes };
}

interface OpenStore {
  readonly store: Store;
  readonly events: Completion[];
  readonly poll: () => void;
  close(): void;
}

export class StoreFixture {
  #rebuildTries = rebuildTries.few;
  readonly #library: string;
  #written: StoredBatch[][] = [];

  constructor() {
    const resolved = resolveLibrary(".");
    if (resolved.kind !== "found") throw new Error(resolved.tried.join("\n"));
    this.#library = resolved.path;
  }

  #open(folder: string): OpenStore | OpenFailure {
    const directory = Directory.open(this.#library, folder, options);
    if (!(directory instanceof Directory)) return directory;
    const store = directory.log;
    const events: Completion[] = [];
    const poll = (): void => {
      const progress = store.poll();
      if (progress.failure !== 0) throw new Error(`the store failed: ${progress.failure}`);
      events.push(...progress.completions);
    };
    return { store, events, poll, close: () => directory.close(true) };
  }

  /**
   * Builds a directory with sealed segments and a checkpoint. Captures it before and after closing.
   */
  async build(folder: string, seed: number): Promise<{ clean: Image; killed: Image }> {
    const random = new Random(seed, -1);
    this.#written = Array.from({ length: streams }, () => []);
    // The checkpoint dates from the first boot, so recovery has to replay the second boot's frames.
    const first = await this.#fill(folder, random);
    first.close();
    const second = await this.#fill(folder, random);
    let killed = Image.of(folder);
    await until("segments are sealed and a mark ends the log", async () => {
      second.poll();
      await Bun.sleep(20);
      killed = Image.of(folder);
      const sealed = [...killed.files.keys()].filter((name) => /^log\/\d+\.index$/.test(name));
      return sealed.length >= 3 && killed.frames().at(-1)?.kind === markKind;
    });
    second.close();
    return { clean: Image.of(folder), killed };
  }

  /** Appends to every stream, and waits until all of it is durable. */
  async #fill(folder: string, random: Random): Promise<OpenStore> {
    const opened = this.#open(folder);
    if ("status" in opened) throw new Error(opened.reason);
    const { store } = opened;
    for (let i = 0; i < batches; i += 1) {
      const at = random.below(streams);
      const stream = store.openStream(topicOf(at), partitionIndex(at))?.stream;
      const written = this.#written[at];
      if (stream === undefined || written === undefined) throw new Error("no stream to write to");
      const base = written.at(-1)?.end ?? 0;
      const { count, bytes } = batchOf(random, base);
      const mark = offset(base);
      const position = store.append(stream, epoch, offset(base), count, mark, true, bytes);
      if (position === null) throw new Error("the store has no space");
      stampBatch(new DataView(bytes.buffer), 0, offset(base), epoch);
      written.push({ stream, base, end: base + count, bytes });
      if (i % groupBatches !== 0 && i !== batches - 1) continue;
      await until("the batch is durable", () => store.poll().durable >= position);
    }
    return opened;
  }

  /** Opens a directory, calls `afterOpen`, and reads every batch that was written. */
  async read(folder: string, afterOpen = () => {}, isLossExpected = true): Promise<ReadResult> {
    const opened = this.#open(folder);
    if ("status" in opened) {
      return { openError: opened.reason, wrong: null, missing: 0, corrupt: [], reports: [] };
    }
    afterOpen();
    this.#rebuildTries = isLossExpected ? rebuildTries.few : rebuildTries.many;
    const corrupt: StoredBatch[] = [];
    let wrong: string | null = null;
    let missing = 0;
    try {
      for (const [at, written] of this.#written.entries()) {
        const found = opened.store.openStream(topicOf(at), partitionIndex(at));
        const [first] = written;
        const last = written.at(-1);
        if (first === undefined || last === undefined) throw new Error("every stream has batches");
        if (found === null || found.stream !== first.stream) wrong ??= `stream ${at} is unknown`;
        const end = found?.end ?? 0;
        if (end > last.end) wrong ??= `stream ${at} ends at ${end} instead of ${last.end}`;
        const left = written.filter((batch) => batch.end <= end);
        missing += written.length - left.length;
        wrong ??= await this.#readStream(opened, left, end, corrupt);
      }
      opened.poll();
    } finally {
      opened.close();
    }
    const reports = opened.events.filter((event) => event.kind === CompletionKind.corruption);
    return { openError: null, wrong, missing, corrupt, reports };
  }

  /** Returns a description of the first mismatch, or null. */
  async #readStream(
    opened: OpenStore,
    written: readonly StoredBatch[],
    end: number,
    corrupt: StoredBatch[],
  ): Promise<string | null> {
    for (let i = 0; i < written.length;) {
      const batch = written[i];
      if (batch === undefined) break;
      const result = await this.#readWithRetry(opened, batch, end);
      if (result.status === Status.corrupt) {
        corrupt.push(batch);
        i += 1;
        continue;
      }
      const name = `stream ${batch.stream} offset ${batch.base}`;
      if (result.status !== Status.ok) return `${name} returned status ${result.status}`;
      if (result.bytes.byteLength === 0) return `${name} returned no data`;
      for (let at = 0; at < result.bytes.byteLength; i += 1) {
        const want = written[i]?.bytes;
        if (want === undefined) return `${name}: more is served than was written`;
        const got = result.bytes.subarray(at, at + want.byteLength);
        if (Buffer.compare(got, want) !== 0) return `${name}: wrong bytes at batch ${i}`;
        at += want.byteLength;
      }
    }
    return null;
  }

  /**
   * Reads from disk, retrying on corruption. A corrupt segment index fails reads until it is
   * rebuilt, so only a persistent error means that the batch is lost.
   */
  async #readWithRetry(
    opened: OpenStore,
    batch: StoredBatch,
    end: number,
  ): Promise<{ status: number; bytes: Uint8Array }> {
    let result = await this.#readOnce(opened, batch, end);
    for (
      let tries = 0;
      tries < this.#rebuildTries && result.status === Status.corrupt;
      tries += 1
    ) {
      await Bun.sleep(rebuildMs);
      result = await this.#readOnce(opened, batch, end);
    }
    return result;
  }

  async #readOnce(
    { store, events, poll }: OpenStore,
    batch: StoredBatch,
    end: number,
  ): Promise<{ status: number; bytes: Uint8Array }> {
    const request = 1;
    const status = store.readAsync(
      request,
      batch.stream,
      offset(batch.base),
      offset(end),
      readBytes,
      true,
    );
    if (status !== Status.ok) return { status, bytes: noBytes };
    const isRead = (event: Completion): boolean => event.kind === CompletionKind.read;
    for (let spins = 0; !events.some(isRead); spins += 1) {
      poll();
      if (spins > 20) await Bun.sleep(0);
    }
    const at = events.findIndex(isRead);
    const [done] = events.splice(at, 1);
    if (done === undefined) throw new Error("the read did not complete");
    return { status: done.status, bytes: store.takeSlot(done.slot, done.bytes) };
  }
}

const noBytes = new Uint8Array(0);
const readBytes = 64 * 1024;
/** A rebuild syncs a file, which can take seconds on a busy machine. */
const rebuildTries = { few: 40, many: 6000 };
const rebuildMs = 5;
