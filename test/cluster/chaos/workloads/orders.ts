// Avro orders whose schema evolves during the run. Each is computed from its partition and number,
// so the checkers can verify every byte without storing it.

import { deepEqual, equal, ok } from "node:assert/strict";
import avro from "avsc";
import { Random } from "../payload.ts";
import type { Access } from "../cluster/access.ts";

const noteLength = 1000;
const notePositions = 65_521;

/** The versions differ in a default, so they share an encoding. */
function schemaOf(version: number): avro.Schema {
  const fields = [
    { name: "number", type: "long" },
    { name: "note", type: "string", default: `version ${version}` },
  ];
  return { type: "record", name: "Order", fields };
}

const orderType = avro.Type.forSchema(schemaOf(0));

export class Orders {
  readonly topic: string;
  /** The orders created for each partition. */
  count = 0;
  readonly #access: Access;
  readonly #text: string;
  readonly #versions: { readonly id: number; readonly firstNumber: number }[] = [];

  constructor(access: Access, topic: string, seed: number) {
    this.topic = topic;
    this.#access = access;
    const random = new Random(seed, Bun.hash.crc32(topic));
    this.#text = Uint8Array.from({ length: notePositions }, () => random.word()).toBase64();
  }

  get versionCount(): number {
    return this.#versions.length;
  }

  get #subjectPath(): string {
    return `/registry/subjects/${this.topic}-value/versions`;
  }

  /** Returns the order in Confluent's wire format. */
  encode(partition: number, number: number): Buffer {
    const version = this.#versions.findLast(({ firstNumber }) => firstNumber <= number);
    ok(version !== undefined, "an order has an invalid number");
    const bytes = Buffer.allocUnsafe(noteLength + 20);
    bytes.writeUInt8(0);
    bytes.writeInt32BE(version.id, 1);
    return bytes.subarray(0, orderType.encode(this.#orderOf(partition, number), bytes, 5));
  }

  #orderOf(partition: number, number: number) {
    const start = (31 * number + partition) % notePositions;
    return { number, note: this.#text.slice(start, start + noteLength) };
  }

  /** Registers a new version, which the next order uses. */
  async evolve(): Promise<void> {
    const request = `POST ${this.#subjectPath}`;
    const body = { schema: JSON.stringify(schemaOf(this.versionCount)) };
    const { id } = JSON.parse(await this.#access.http("shop", request, { body }));
    this.#versions.push({ id, firstNumber: this.count });
    await this.#access.http("shop", request, { body: { schema: '"string"' }, statuses: [409] });
  }

  /** Checks that the registry has each version exactly once, and that a node can decode an order. */
  async verifySchemas(): Promise<void> {
    const get = async (path: string) =>
      JSON.parse(await this.#access.http("auditor", `GET ${path}`));
    for (const [i, { id }] of this.#versions.entries()) {
      const stored = await get(`${this.#subjectPath}/${i + 1}`);
      equal(stored.id, id);
      deepEqual(JSON.parse(stored.schema), schemaOf(i));
    }
    const { records } = await get(
      `/v1/topics/${this.topic}/records?partition=0&from=earliest&limit=1&valueFormat=schema`,
    );
    deepEqual(records[0].value, this.#orderOf(0, 0));
  }
}
