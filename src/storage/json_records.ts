// Records that came as JSON text, made into record batches by one call into Zig. It takes what nearly
// all records are and tells the rest, which somebody else has to read. The memory is shared by all
// calls: what a call brought is used up before the next one.

import { assert } from "../base/assert.ts";
import { jsonBytesMax } from "../base/limits.ts";
import { layouts, Status } from "./abi.gen.ts";
import { library } from "./library.ts";

/** `places` of a text that is in no batch. */
export const placeBlank = 0xffffffff;
export const placeOther = 0xfffffffe;

/** Texts of one call, at most. */
const textsMax = 4096;
const noPartition = 0xffffffff;
const foundBytes = 32;
/** Room that a text wants beside itself: a header, and what frames a record. */
const extraBytes = 93;
const batch = layouts.JsonBatch;
const noEnds = new Uint32Array(0);

export interface JsonWanted {
  /** Milliseconds since 1970, of all records. */
  readonly timestamp: number;
  /** How many the topic has. */
  readonly partitions: number;
  /** Of every record that names none; null: by its key. */
  readonly partition: number | null;
  /** Of records without a key. */
  readonly partitionKeyless: number;
  readonly batchBytesMax: number;
}

/** Texts for one call, one behind the other. */
export class JsonTexts {
  count = 0;
  #bytes = new Uint8Array(16 * 1024);
  readonly #ends = new Uint32Array(new ArrayBuffer(textsMax * 4));
  #end = 0;

  /** Whether one more is taken by the same call; the first always is, up to `jsonBytesMax`. */
  fits(bytes: number): boolean {
    return this.count < textsMax && this.#end + bytes + this.count * extraBytes <= jsonBytesMax;
  }

  add(text: Uint8Array): void {
    const end = this.#end + text.byteLength;
    if (end > this.#bytes.byteLength) {
      const wider = new Uint8Array(end * 2);
      wider.set(this.#bytes.subarray(0, this.#end));
      this.#bytes = wider;
    }
    this.#bytes.set(text, this.#end);
    this.#ends[this.count] = end;
    this.#end = end;
    this.count += 1;
  }

  clear(): void {
    this.count = 0;
    this.#end = 0;
  }

  get bytes(): Uint8Array {
    return this.#bytes.subarray(0, this.#end);
  }

  get ends(): Uint32Array {
    return this.#ends.subarray(0, this.count);
  }

  copyOf(index: number): Uint8Array<ArrayBuffer> {
    return this.#bytes.slice(index === 0 ? 0 : this.#ends[index - 1], this.#ends[index]);
  }
}

export class JsonRecords {
  /** For each text the index of its batch, whose records stand in the order of the texts. */
  readonly places = new Uint32Array(new ArrayBuffer(textsMax * 4));
  /** Bytes of text that were taken; what follows was not looked at. */
  textBytes = 0;
  texts = 0;
  batches = 0;
  readonly #options = new DataView(new ArrayBuffer(layouts.JsonOptions.size));
  readonly #found = new Uint8Array(new ArrayBuffer(textsMax * foundBytes));
  /** The largest text that is taken just fits; a longer one is left. */
  readonly #target = new Uint8Array(new ArrayBuffer(jsonBytesMax + extraBytes));
  readonly #batches = new Uint32Array(new ArrayBuffer(textsMax * batch.size));
  readonly #out = new DataView(new ArrayBuffer(layouts.JsonTaken.size));

  /** Lines, each with its end; those before the first that is no plain record. */
  takeLines(text: Uint8Array, wanted: JsonWanted): void {
    this.#take(text, noEnds, wanted);
  }

  takeTexts(texts: JsonTexts, wanted: JsonWanted): void {
    assert(texts.count > 0, "a call takes one text at least");
    this.#take(texts.bytes, texts.ends, wanted);
  }

  partitionOf(index: number): number {
    return this.#batches[(index * batch.size + batch.partition) >> 2] ?? 0;
  }

  countOf(index: number): number {
    return this.#batches[(index * batch.size + batch.count) >> 2] ?? 0;
  }

  /** The batch itself, valid until the next call. */
  bytesOf(index: number): Uint8Array {
    assert(index < this.batches, "a batch of this call");
    const position = this.#batches[(index * batch.size + batch.position) >> 2] ?? 0;
    const bytes = this.#batches[(index * batch.size + batch.bytes) >> 2] ?? 0;
    return this.#target.subarray(position, position + bytes);
  }

  #take(text: Uint8Array, ends: Uint32Array, wanted: JsonWanted): void {
    const options = this.#options;
    const at = layouts.JsonOptions;
    options.setFloat64(at.timestamp, wanted.timestamp, true);
    options.setUint32(at.partitions, wanted.partitions, true);
    options.setUint32(at.partition, wanted.partition ?? noPartition, true);
    options.setUint32(at.partition_keyless, wanted.partitionKeyless, true);
    options.setUint32(at.batch_bytes_max, wanted.batchBytesMax, true);
    const status = library().pyralog_json_take(
      text,
      text,
      ends,
      ends,
      options,
      this.#found,
      this.#found,
      this.#target,
      this.#target,
      this.#batches,
      this.#batches,
      this.places,
      this.places,
      this.#out,
    );
    assert(status === Status.ok, "texts lie within the bytes, one behind the other");
    this.textBytes = this.#out.getUint32(layouts.JsonTaken.text_bytes, true);
    this.texts = this.#out.getUint32(layouts.JsonTaken.texts, true);
    this.batches = this.#out.getUint32(layouts.JsonTaken.batches, true);
  }
}
