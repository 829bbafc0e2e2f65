// The null broker parses Produce requests down to the batch headers, acknowledges them and stores
// nothing. Its throughput is an upper bound for any broker on this machine. Fetch returns the
// topic's largest batch repeatedly, at increasing offsets.
//
//   bun bench/systems/null_server.ts [PORT]     prints `listening HOST:PORT`, ends on SIGTERM

const requestKey = {
  produce: 0,
  fetch: 1,
  listOffsets: 2,
  metadata: 3,
  apiVersions: 18,
  createTopics: 19,
  deleteTopics: 20,
  initProducerId: 22,
} as const;

/** Lowest and highest version by key. All but Produce 9+ and ApiVersions 3 are non-flexible. */
const advertised: readonly (readonly [number, number, number])[] = [
  [requestKey.produce, 3, 10],
  [requestKey.fetch, 4, 4],
  [requestKey.listOffsets, 1, 1],
  [requestKey.metadata, 0, 4],
  [requestKey.apiVersions, 0, 3],
  [requestKey.createTopics, 2, 2],
  [requestKey.deleteTopics, 1, 1],
  [requestKey.initProducerId, 0, 1],
];

const unsupportedVersion = 35;
const unknownTopicOrPartition = 3;
const partitionsDefault = 1;
const batchHeaderBytes = 61;
/** What a consumer sees as the end of every partition that was produced to. */
const endlessOffset = 2 ** 40;

/** A produced batch, repeated to at least `blockBytesMin` for copying into Fetch responses. */
interface Template {
  readonly block: Buffer;
  readonly batchBytes: number;
  readonly recordCount: number;
}
const blockBytesMin = 1024 * 1024;

interface Topic {
  readonly partitionCount: number;
  /** Records acknowledged so far, by partition. */
  readonly produced: Float64Array;
  /** Replaced only by a batch of twice the size, so that it costs a producer nothing. */
  template: Template | undefined;
}

const topics = new Map<string, Topic>();

function topicOf(name: string, partitionCount = partitionsDefault): Topic {
  const known = topics.get(name);
  if (known !== undefined) return known;
  const topic: Topic = {
    partitionCount,
    produced: new Float64Array(partitionCount),
    template: undefined,
  };
  topics.set(name, topic);
  return topic;
}

function templateOf(batch: Buffer): Template {
  const repeats = Math.max(1, Math.ceil(blockBytesMin / batch.length));
  const block = Buffer.concat(Array.from({ length: repeats }, () => batch));
  return { block, batchBytes: batch.length, recordCount: batch.readInt32BE(57) };
}

/** One client connection, with its partial request and unsent responses. */
class Connection {
  /** Frames that span chunks are put together here; reused, so its pages stay warm. */
  #partial = Buffer.allocUnsafe(2 * 1024 * 1024);
  #partialSize = 0;
  #out = Buffer.allocUnsafe(64 * 1024);
  #outSize = 0;
  #outSent = 0;
  // Cursor into the frame that is being read.
  #frame: Buffer = this.#partial;
  #at = 0;
  #end = 0;

  receive(socket: Bun.Socket<Connection>, chunk: Buffer): void {
    let start = 0;
    while (this.#partialSize > 0 && start < chunk.length) start = this.#complete(chunk, start);
    while (chunk.length - start >= 4) {
      const end = start + 4 + chunk.readInt32BE(start);
      if (end > chunk.length) break;
      this.#handle(chunk, start + 4, end);
      start = end;
    }
    if (start < chunk.length && this.#partialSize === 0) this.#buffer(chunk, start, chunk.length);
    this.send(socket);
  }

  /** Appends to the partial frame and handles it once it is complete. */
  #complete(chunk: Buffer, start: number): number {
    let next = start;
    if (this.#partialSize < 4) {
      next = Math.min(chunk.length, start + 4 - this.#partialSize);
      this.#buffer(chunk, start, next);
      if (this.#partialSize < 4) return next;
    }
    const total = 4 + this.#partial.readInt32BE(0);
    const stop = Math.min(chunk.length, next + total - this.#partialSize);
    this.#buffer(chunk, next, stop);
    if (this.#partialSize === total) {
      this.#partialSize = 0;
      this.#handle(this.#partial, 4, total);
    }
    return stop;
  }

  #buffer(chunk: Buffer, start: number, stop: number): void {
    const needed = this.#partialSize + stop - start;
    if (needed > this.#partial.length) {
      const larger = Buffer.allocUnsafe(Math.max(needed, this.#partial.length * 2));
      this.#partial.copy(larger, 0, 0, this.#partialSize);
      this.#partial = larger;
    }
    chunk.copy(this.#partial, this.#partialSize, start, stop);
    this.#partialSize = needed;
  }

  send(socket: Bun.Socket<Connection>): void {
    while (this.#outSent < this.#outSize) {
      const written = socket.write(this.#out, this.#outSent, this.#outSize - this.#outSent);
      if (written <= 0) return;
      this.#outSent += written;
    }
    this.#outSent = 0;
    this.#outSize = 0;
  }

  #handle(frame: Buffer, start: number, end: number): void {
    this.#frame = frame;
    this.#at = start;
    this.#end = end;
    const key = this.#int16();
    const version = this.#int16();
    const correlationId = this.#int32();
    this.#skipString(); // client id
    const sizeAt = this.#outSize;
    this.#putInt32(0);
    this.#putInt32(correlationId);
    const skipResponse = this.#respond(key, version);
    if (skipResponse) this.#outSize = sizeAt;
    else this.#out.writeInt32BE(this.#outSize - sizeAt - 4, sizeAt);
  }

  /** Writes the response body. Returns true if no response must be sent (acks=0). */
  #respond(key: number, version: number): boolean {
    switch (key) {
      case requestKey.produce:
        return version >= 9 ? this.#produceFlexible(version) : this.#produce(version);
      case requestKey.fetch:
        return this.#fetch();
      case requestKey.listOffsets:
        return this.#listOffsets();
      case requestKey.metadata:
        return this.#metadata(version);
      case requestKey.apiVersions:
        return this.#apiVersions(version);
      case requestKey.createTopics:
        return this.#createTopics();
      case requestKey.deleteTopics:
        return this.#deleteTopics();
      case requestKey.initProducerId:
        return this.#initProducerId();
      default:
        throw new Error(`the null broker does not know request ${key}`);
    }
  }

  // A Produce response mirrors its request, so it is written while the request is read.

  #produce(version: number): boolean {
    this.#skipString(); // transactional id
    const acks = this.#int16();
    this.#take(4); // timeout
    const topicCount = this.#copyInt32();
    for (let index = 0; index < topicCount; index += 1) {
      const size = this.#copyInt16();
      const topic = this.#copyTopic(size);
      const partitionCount = this.#copyInt32();
      for (let each = 0; each < partitionCount; each += 1) {
        const partition = this.#copyInt32();
        const bytes = this.#int32();
        this.#putAcknowledgement(version, topic, partition, bytes);
        if (version >= 8) {
          this.#putInt32(0); // record errors
          this.#putInt16(-1); // error message
        }
      }
    }
    this.#putInt32(0); // throttle time
    return acks === 0;
  }

  #produceFlexible(version: number): boolean {
    this.#skipTags(); // of the request header
    this.#putInt8(0); // of the response header
    this.#take(Math.max(0, this.#varint() - 1)); // transactional id
    const acks = this.#int16();
    this.#take(4); // timeout
    const topicCount = this.#copyVarint() - 1;
    for (let index = 0; index < topicCount; index += 1) {
      const size = this.#copyVarint() - 1;
      const topic = this.#copyTopic(size);
      const partitionCount = this.#copyVarint() - 1;
      for (let each = 0; each < partitionCount; each += 1) {
        const partition = this.#copyInt32();
        const bytes = this.#varint() - 1;
        this.#putAcknowledgement(version, topic, partition, bytes);
        this.#putInt8(1); // record errors: none
        this.#putInt8(0); // error message: null
        this.#skipTags();
        this.#putInt8(0);
      }
      this.#skipTags();
      this.#putInt8(0);
    }
    this.#putInt32(0); // throttle time
    this.#putInt8(0);
    return acks === 0;
  }

  /** Walks the batches of one partition and writes error code, base offset and the times after it. */
  #putAcknowledgement(version: number, topic: Topic, partition: number, bytes: number): void {
    const frame = this.#frame;
    const stop = this.#at + bytes;
    let count = 0;
    while (stop - this.#at >= batchHeaderBytes) {
      const size = 12 + frame.readInt32BE(this.#at + 8);
      if (size < batchHeaderBytes || this.#at + size > stop || frame[this.#at + 16] !== 2) break;
      count += frame.readInt32BE(this.#at + 57);
      if (size >= 2 * (topic.template?.batchBytes ?? 0)) {
        topic.template = templateOf(frame.subarray(this.#at, this.#at + size));
      }
      this.#at += size;
    }
    if (this.#at !== stop) throw new Error("records are not a sequence of v2 batches");
    const base = topic.produced[partition];
    if (base !== undefined) topic.produced[partition] = base + count;
    this.#putInt16(base === undefined ? unknownTopicOrPartition : 0);
    this.#putInt64(base ?? -1);
    this.#putInt64(-1); // log append time
    if (version >= 5) this.#putInt64(0); // log start offset
  }

  #fetch(): boolean {
    this.#take(4 + 4 + 4 + 4 + 1); // replica, wait, minimum, maximum, isolation
    this.#putInt32(0); // throttle time
    const topicCount = this.#copyInt32();
    for (let index = 0; index < topicCount; index += 1) {
      const size = this.#copyInt16();
      const topic = this.#copyTopic(size);
      const partitionCount = this.#copyInt32();
      for (let each = 0; each < partitionCount; each += 1) {
        this.#copyInt32();
        const offset = this.#int64();
        const bytesMax = this.#int32();
        this.#putInt16(0);
        this.#putInt64(endlessOffset); // high watermark
        this.#putInt64(endlessOffset); // last stable offset
        this.#putInt32(-1); // aborted transactions
        this.#putBatches(topic.template, offset, bytesMax);
      }
    }
    return false;
  }

  /** Whole batches up to `bytesMax` (at least one), starting with the one containing `offset`. */
  #putBatches(template: Template | undefined, offset: number, bytesMax: number): void {
    if (template === undefined) return this.#putInt32(0);
    const { block, batchBytes, recordCount } = template;
    const fit = Math.max(1, Math.floor(Math.min(bytesMax, block.length) / batchBytes));
    this.#putInt32(fit * batchBytes);
    const start = this.#reserve(fit * batchBytes);
    block.copy(this.#out, start, 0, fit * batchBytes);
    let base = offset - (offset % recordCount);
    for (let each = 0; each < fit; each += 1) {
      writeInt64(this.#out, start + each * batchBytes, base);
      base += recordCount;
    }
  }

  #listOffsets(): boolean {
    this.#take(4); // replica
    const topicCount = this.#copyInt32();
    for (let index = 0; index < topicCount; index += 1) {
      const size = this.#copyInt16();
      const topic = this.#copyTopic(size);
      const partitionCount = this.#copyInt32();
      for (let each = 0; each < partitionCount; each += 1) {
        const partition = this.#copyInt32();
        const earliest = this.#int64() === -2;
        this.#putInt16(0);
        this.#putInt64(-1); // timestamp
        this.#putInt64(earliest ? 0 : (topic.produced[partition] ?? 0));
      }
    }
    return false;
  }

  #metadata(version: number): boolean {
    const count = this.#int32();
    const all = count < 0 || (count === 0 && version === 0);
    const names = all ? [...topics.keys()] : Array.from({ length: count }, () => this.#string());
    if (version >= 3) this.#putInt32(0); // throttle time
    this.#putInt32(1);
    this.#putInt32(1); // node id
    this.#putString(listener.hostname);
    this.#putInt32(listener.port);
    if (version >= 1) this.#putInt16(-1); // rack
    if (version >= 2) this.#putString("null");
    if (version >= 1) this.#putInt32(1); // controller
    this.#putInt32(names.length);
    for (const name of names) {
      this.#putInt16(0);
      this.#putString(name);
      if (version >= 1) this.#putInt8(0); // internal
      const { partitionCount } = topicOf(name);
      this.#putInt32(partitionCount);
      for (let partition = 0; partition < partitionCount; partition += 1) {
        this.#putInt16(0);
        this.#putInt32(partition);
        // leader, one replica, one in-sync replica
        for (const value of [1, 1, 1, 1, 1]) this.#putInt32(value);
      }
    }
    return false;
  }

  #apiVersions(version: number): boolean {
    const known = version <= 3;
    const flexible = version === 3;
    this.#putInt16(known ? 0 : unsupportedVersion);
    if (flexible) this.#putVarint(advertised.length + 1);
    else this.#putInt32(advertised.length);
    for (const [key, lowest, highest] of advertised) {
      this.#putInt16(key);
      this.#putInt16(lowest);
      this.#putInt16(highest);
      if (flexible) this.#putInt8(0);
    }
    if (known && version >= 1) this.#putInt32(0); // throttle time
    if (flexible) this.#putInt8(0);
    return false;
  }

  #createTopics(): boolean {
    this.#putInt32(0); // throttle time
    const count = this.#copyInt32();
    for (let index = 0; index < count; index += 1) {
      const name = this.#string();
      topicOf(name, this.#int32());
      this.#take(2); // replication factor
      if (this.#int32() !== 0) throw new Error("the null broker takes no replica assignment");
      const configs = this.#int32() * 2; // keys and values
      for (let each = 0; each < configs; each += 1) this.#skipString();
      this.#putString(name);
      this.#putInt16(0);
      this.#putInt16(-1); // error message
    }
    return false;
  }

  #deleteTopics(): boolean {
    this.#putInt32(0); // throttle time
    const count = this.#copyInt32();
    for (let index = 0; index < count; index += 1) {
      const name = this.#string();
      topics.delete(name);
      this.#putString(name);
      this.#putInt16(0);
    }
    return false;
  }

  #initProducerId(): boolean {
    this.#putInt32(0); // throttle time
    this.#putInt16(0);
    this.#putInt64(1); // producer id
    this.#putInt16(0); // producer epoch
    return false;
  }

  /** Skips `count` bytes of the request and returns their position. */
  #take(count: number): number {
    const at = this.#at;
    if (count < 0 || at + count > this.#end) throw new Error("the request is truncated");
    this.#at = at + count;
    return at;
  }

  #int16(): number {
    return this.#frame.readInt16BE(this.#take(2));
  }

  #int32(): number {
    return this.#frame.readInt32BE(this.#take(4));
  }

  #int64(): number {
    const high = this.#int32();
    return high * 2 ** 32 + (this.#int32() >>> 0);
  }

  #varint(): number {
    let value = 0;
    for (let shift = 0; shift < 35; shift += 7) {
      const byte = this.#frame[this.#take(1)] ?? 0;
      value |= (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    throw new Error("a varint is longer than five bytes");
  }

  #string(): string {
    const size = Math.max(0, this.#int16());
    const at = this.#take(size);
    return this.#frame.toString("latin1", at, at + size);
  }

  /** Null counts as empty. */
  #skipString(): void {
    this.#take(Math.max(0, this.#int16()));
  }

  #skipTags(): void {
    const count = this.#varint();
    for (let index = 0; index < count; index += 1) {
      this.#varint();
      this.#take(this.#varint());
    }
  }

  #copyInt16(): number {
    const value = this.#int16();
    this.#putInt16(value);
    return value;
  }

  #copyInt32(): number {
    const value = this.#int32();
    this.#putInt32(value);
    return value;
  }

  #copyVarint(): number {
    const value = this.#varint();
    this.#putVarint(value);
    return value;
  }

  /** Copies a topic name into the response. Its length has already been written. */
  #copyTopic(size: number): Topic {
    const at = this.#take(size);
    this.#frame.copy(this.#out, this.#reserve(size), at, at + size);
    return topicOf(this.#frame.toString("latin1", at, at + size));
  }

  #reserve(count: number): number {
    const start = this.#outSize;
    if (start + count > this.#out.length) {
      const larger = Buffer.allocUnsafe(Math.max(start + count, this.#out.length * 2));
      this.#out.copy(larger, 0, 0, start);
      this.#out = larger;
    }
    this.#outSize = start + count;
    return start;
  }

  #putInt8(value: number): void {
    const at = this.#reserve(1);
    this.#out[at] = value;
  }

  #putInt16(value: number): void {
    const at = this.#reserve(2);
    this.#out.writeInt16BE(value, at);
  }

  #putInt32(value: number): void {
    const at = this.#reserve(4);
    this.#out.writeInt32BE(value, at);
  }

  #putInt64(value: number): void {
    const at = this.#reserve(8);
    writeInt64(this.#out, at, value);
  }

  #putVarint(value: number): void {
    let rest = value;
    while (rest >= 0x80) {
      this.#putInt8((rest & 0x7f) | 0x80);
      rest >>>= 7;
    }
    this.#putInt8(rest);
  }

  #putString(value: string): void {
    this.#putInt16(value.length);
    const at = this.#reserve(value.length);
    this.#out.write(value, at, "latin1");
  }
}

function writeInt64(buffer: Buffer, at: number, value: number): void {
  buffer.writeInt32BE(Math.floor(value / 2 ** 32), at);
  buffer.writeInt32BE(value | 0, at + 4);
}

const listener = Bun.listen<Connection>({
  hostname: "127.0.0.1",
  port: Number(process.argv[2] ?? 0),
  socket: {
    open(socket) {
      socket.data = new Connection();
      socket.setNoDelay(true);
    },
    data(socket, chunk) {
      try {
        socket.data.receive(socket, chunk);
      } catch (error) {
        console.error(String(error));
        socket.end();
      }
    },
    drain(socket) {
      socket.data.send(socket);
    },
  },
});

process.on("SIGTERM", () => process.exit(0));
console.log(`listening ${listener.hostname}:${listener.port}`);
