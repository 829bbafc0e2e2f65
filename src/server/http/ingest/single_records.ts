// Produces of one JSON record each. Those whose bodies come in one turn of the event loop become one
// batch for each partition, and one append answers them all. Only what cannot spoil the batch of its
// neighbours comes here; a text that is no plain record is handed back.

import { assert } from "../../../base/assert.ts";
import { type PartitionIndex, partitionIndex } from "../../../base/ids.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { JsonRecords, JsonTexts, placeOther } from "../../../storage/storage.ts";
import { type Reading, slowBody } from "../../gateway/bodies.ts";
import { type Session, type Produced } from "../../gateway/session.ts";
import { type Exchange, jsonText } from "../routes.ts";
import { isoTime } from "../routes/schemas.ts";
import { batchBytesWanted } from "../../gateway/record_batcher.ts";

/** Answers a body that is no plain record. */
type Read = (exchange: Exchange, topic: Topic, body: Uint8Array<ArrayBuffer>) => Promise<Response>;

/** One request, from its body to its answer. */
class Single implements Reading {
  readonly #session: Session;
  readonly exchange: Exchange;
  readonly topic: Topic;
  readonly since: number;
  readonly resolve: (response: Response | Promise<Response>) => void;
  readonly reject: (problem: unknown) => void;
  /** Reserved for the body. */
  #bytes: number;
  /** Nobody waits for the body any more: it came, it failed, or it was too late. */
  settled = false;

  constructor(
    session: Session,
    exchange: Exchange,
    topic: Topic,
    bytes: number,
    resolve: (response: Response | Promise<Response>) => void,
    reject: (problem: unknown) => void,
  ) {
    this.#session = session;
    this.exchange = exchange;
    this.topic = topic;
    this.#bytes = bytes;
    this.since = session.gateway.now();
    this.resolve = resolve;
    this.reject = reject;
  }

  late(): void {
    this.fail(slowBody());
  }

  fail(problem: unknown): void {
    this.settle();
    this.reject(problem);
  }

  settle(): void {
    this.settled = true;
    this.#session.gateway.bodies.release(this.#bytes);
    this.#bytes = 0;
  }
}

/** Requests for one topic whose bodies came in one turn. */
class Turn {
  readonly texts = new JsonTexts();
  singles: Single[] = [];
}

export class Singles {
  readonly #session: Session;
  readonly #read: Read;
  /** Requests that began in this turn: most bodies come within it, and need no watch. */
  #begun: Single[] = [];
  /** By the name of the topic. */
  readonly #turns = new Map<string, Turn>();
  /** Its memory is used again. */
  #spare: Turn | null = null;
  #records: JsonRecords | null = null;

  constructor(session: Session, read: Read) {
    this.#session = session;
    this.#read = read;
  }

  /** `bytes`: what the client says that the body has. */
  take(exchange: Exchange, topic: Topic, bytes: number): Promise<Response> {
    this.#session.gateway.bodies.reserve(bytes);
    return new Promise((resolve, reject) => {
      const single = new Single(this.#session, exchange, topic, bytes, resolve, reject);
      if (this.#begun.length === 0) setImmediate(() => this.#watch());
      this.#begun.push(single);
      exchange.request.arrayBuffer().then(
        (body) => this.#came(single, body),
        (error: unknown) => single.fail(error),
      );
    });
  }

  #watch(): void {
    for (const single of this.#begun)
      if (!single.settled) this.#session.gateway.bodies.await(single);
    this.#begun = [];
  }

  #came(single: Single, body: ArrayBuffer): void {
    if (single.settled) return;
    single.settle();
    this.#session.gateway.bodies.arrived(single);
    const { name } = single.topic;
    let turn = this.#turns.get(name);
    if (turn !== undefined && !turn.texts.fits(body.byteLength)) {
      this.#send(name, turn);
      turn = undefined;
    }
    if (turn === undefined) {
      if (this.#turns.size === 0) setImmediate(() => this.#sendAll());
      turn = this.#spare ?? new Turn();
      this.#spare = null;
      this.#turns.set(name, turn);
    }
    turn.texts.add(new Uint8Array(body));
    turn.singles.push(single);
  }

  #sendAll(): void {
    for (const [name, turn] of this.#turns) this.#send(name, turn);
  }

  #send(name: string, turn: Turn): void {
    this.#turns.delete(name);
    const { singles } = turn;
    try {
      this.#store(this.#session.topic(name), turn);
    } catch (problem) {
      for (const { reject } of singles) reject(problem);
    }
    turn.singles = [];
    turn.texts.clear();
    this.#spare = turn;
  }

  #store(topic: Topic, { singles, texts }: Turn): void {
    const wall = this.#session.gateway.wallMs();
    const records = (this.#records ??= new JsonRecords());
    records.takeTexts(texts, {
      timestamp: wall,
      partitions: topic.slots.length,
      partition: null,
      partitionKeyless: this.#session.gateway.nextRoundRobin() % topic.slots.length,
      batchBytesMax: Math.min(batchBytesWanted, topic.maxMessageBytes),
    });
    assert(records.texts === singles.length, "all that fitted is taken");
    const members: Single[][] = Array.from({ length: records.batches }, () => []);
    for (let i = 0; i < singles.length; i += 1) {
      const single = singles[i];
      if (single === undefined) continue;
      const batch = members[records.places[i] ?? placeOther];
      if (batch !== undefined) batch.push(single);
      else single.resolve(this.#read(single.exchange, topic, texts.copyOf(i)));
    }
    for (let i = 0; i < members.length; i += 1) {
      const at = partitionIndex(records.partitionOf(i));
      const each = members[i] ?? [];
      this.#session.produce(topic, at, records.bytesOf(i), -1).then(
        (produced) => this.#answer(each, at, produced, wall),
        (problem: unknown) => {
          for (const { reject } of each) reject(problem);
        },
      );
    }
  }

  #answer(singles: readonly Single[], at: PartitionIndex, produced: Produced, wall: number): void {
    const { baseOffset, logAppendTimeMs } = produced;
    const time = isoTime(logAppendTimeMs >= 0 ? logAppendTimeMs : wall) ?? "";
    const before = `{"offsets":[{"partition":${at},"offset":`;
    const after = `,"timestamp":"${time}"}]}\n`;
    let offset = Number(baseOffset);
    for (const { resolve } of singles) {
      resolve(jsonText(before + offset + after));
      offset += 1;
    }
  }
}
