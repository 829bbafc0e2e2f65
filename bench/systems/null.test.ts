import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { Reader, BodyWriter, parseAddress } from "../../test/harness/kafka/connection.ts";
import { earliest, produce, latest } from "../../test/harness/kafka/apis.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { start } from "./null.ts";
import type { System } from "./system.ts";

const key = { produce: 0, fetch: 1, apiVersions: 18 };

/** A connection that writes arbitrary fragments and reads whole frames. */
class RawConnection {
  #received = Buffer.alloc(0);
  #wake: () => void = () => {};
  #socket: Bun.Socket | undefined;
  #closed = false;

  async open(address: string): Promise<this> {
    this.#socket = await Bun.connect({
      ...parseAddress(address),
      socket: {
        open: (socket) => void socket.setNoDelay(true),
        data: (_, chunk) => {
          this.#received = Buffer.concat([this.#received, chunk]);
          this.#wake();
        },
        close: () => {
          this.#closed = true;
          this.#wake();
        },
      },
    });
    return this;
  }

  async write(bytes: Uint8Array): Promise<void> {
    let start = 0;
    while (start < bytes.length) {
      start += Math.max(0, this.#socket?.write(bytes, start, bytes.length - start) ?? 0);
      await Bun.sleep(0); // flush, so that the fragments arrive separately
    }
  }

  /** The next frame without its size; null when the server has closed the connection. */
  async read(): Promise<Reader | null> {
    for (;;) {
      const size = this.#received.length < 4 ? 0 : this.#received.readInt32BE(0);
      if (size > 0 && this.#received.length >= 4 + size) {
        const frame = this.#received.subarray(4, 4 + size);
        this.#received = this.#received.subarray(4 + size);
        return new Reader(frame);
      }
      if (this.#closed) return null;
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#wake = resolve;
      await promise;
    }
  }

  end(): void {
    this.#socket?.end();
  }
}

function frame(api: number, version: number, id: number, body: Uint8Array): Buffer {
  const header = new BodyWriter().int16(api).int16(version).int32(id).string("test").done();
  return new BodyWriter()
    .int32(header.length + body.length)
    .raw(header)
    .raw(body)
    .done();
}

function produceBody(acks: number, topic: string, partition: number, records: Uint8Array): Buffer {
  const body = new BodyWriter().string(null).int16(acks).int32(1000).int32(1).string(topic);
  return body.int32(1).int32(partition).bytes(records).done();
}

const batch = singleRecordBatch(Buffer.from("value"), 1_700_000_000_000);

describe("null broker", () => {
  let system: System;
  let client: KafkaClient;
  beforeAll(async () => {
    system = await start();
    client = await KafkaClient.connect(system.address);
  });
  afterAll(async () => {
    client.close();
    await system.stop();
  });

  test("null broker: offsets count the records produced to each partition", async () => {
    await client.createTopic("counts", 3);
    const two = Buffer.concat([batch, batch]);
    expect(await produce(client.connection, "counts", 1, batch)).toEqual({
      error: 0,
      baseOffset: 0,
    });
    expect(await produce(client.connection, "counts", 1, two)).toEqual({ error: 0, baseOffset: 1 });
    expect(await produce(client.connection, "counts", 2, batch)).toEqual({
      error: 0,
      baseOffset: 0,
    });
    expect(await client.listOffsets("counts", 3, latest)).toEqual([0, 3, 1]);
    expect(await client.listOffsets("counts", 3, earliest)).toEqual([0, 0, 0]);
  });

  test("null broker: an unknown partition returns error 3", async () => {
    await client.createTopic("narrow", 1);
    expect(await produce(client.connection, "narrow", 1, batch)).toEqual({
      error: 3,
      baseOffset: -1,
    });
  });

  test("null broker: handles fragmented and pipelined requests", async () => {
    await client.createTopic("cut", 1);
    const raw = await new RawConnection().open(system.address);
    // larger than any chunk that a socket delivers at once
    const large = singleRecordBatch(Buffer.alloc(3_000_000, 7), 1_700_000_000_000);
    const small = (id: number) => frame(key.produce, 7, id, produceBody(-1, "cut", 0, batch));
    const stream = Buffer.concat([
      small(1),
      frame(key.produce, 7, 2, produceBody(-1, "cut", 0, large)),
      small(3),
      small(4),
    ]);
    const boundaries = [
      0,
      1,
      3,
      4,
      5,
      40,
      small(1).length + 2,
      1_000_000,
      2_999_999,
      stream.length,
    ];
    for (const [index, boundary] of boundaries.slice(1).entries()) {
      await raw.write(stream.subarray(boundaries[index], boundary));
    }
    for (const [index, id] of [1, 2, 3, 4].entries()) {
      const response = await raw.read();
      expect(response?.int32()).toBe(id);
      expect([response?.int32(), response?.string(), response?.int32()]).toEqual([1, "cut", 1]);
      expect([response?.int32(), response?.int16(), response?.int64()]).toEqual([0, 0, index]);
    }
    raw.end();
  });

  test("null broker: acks=0 gets no response, and an unknown ApiVersions version gets error 35", async () => {
    const raw = await new RawConnection().open(system.address);
    await raw.write(frame(key.produce, 7, 1, produceBody(0, "silent", 0, batch)));
    await raw.write(frame(key.apiVersions, 99, 2, new Uint8Array(0)));
    const response = await raw.read();
    expect(response?.int32()).toBe(2);
    expect(response?.int16()).toBe(35);
    raw.end();
  });

  test("null broker: a malformed batch closes the connection", async () => {
    const raw = await new RawConnection().open(system.address);
    const broken = produceBody(-1, "broken", 0, batch.subarray(0, batch.length - 1));
    await raw.write(frame(key.produce, 7, 1, broken));
    expect(await raw.read()).toBeNull();
  });

  test("null broker: Fetch repeats the largest batch at increasing offsets", async () => {
    await client.createTopic("endless", 1);
    await produce(client.connection, "endless", 0, batch);
    const request = new BodyWriter().int32(-1).int32(100).int32(1).int32(1_000_000).int8(0);
    request
      .int32(1)
      .string("endless")
      .int32(1)
      .int32(0)
      .int64(41)
      .int32(2 * batch.length + 1);
    const response = await client.connection.request(key.fetch, 4, request);
    expect([response.int32(), response.int32(), response.string()]).toEqual([0, 1, "endless"]);
    expect([response.int32(), response.int32(), response.int16()]).toEqual([1, 0, 0]);
    expect([response.int64(), response.int64()]).toEqual([2 ** 40, 2 ** 40]);
    expect([response.int32(), response.int32()]).toEqual([-1, 2 * batch.length]);
    for (const offset of [41, 42]) {
      expect(response.int64()).toBe(offset);
      for (let skipped = 8; skipped < batch.length; skipped += 1) response.int8();
    }
  });
});
