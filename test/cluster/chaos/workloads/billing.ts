// A transactional pipeline, once for each copyset strategy:
//
//   idempotent producer -> orders.STRATEGY -> Billing.java -> invoices.STRATEGY (tiered)
//                          (tiered, validated)             -> balances.STRATEGY (compacted)

import { fail, ok, rejects } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { copysetStrategies } from "../../../../src/contracts/log/copyset.ts";
import type { ConsumedRecord, Producer } from "../../../../src/client/client.ts";
import { Random } from "../payload.ts";
import { Application, billingCommand } from "./application.ts";
import { Orders } from "./orders.ts";
import { deadlineMs } from "../tasks.ts";
import { SequenceTopic, TableTopic, textOf } from "./topics.ts";
import type { Fixture, Workload } from "../workload.ts";

const partitions = 2;
const batchRecords = 50;
const batchIntervalMs = 1000;
/** The producer waits for a backlog this large, so the load adapts to a slow machine. */
const unbilledOrdersMax = 20 * batchRecords;

/** The topics of one strategy. */
class Pipeline {
  readonly orders: Orders;
  readonly #fixture: Fixture;
  readonly #strategy: string;
  readonly #input: SequenceTopic;
  readonly #invoices: SequenceTopic;
  readonly #balances: TableTopic;
  readonly #expectedBalances = new Map<string, string>();

  constructor(fixture: Fixture, strategy: string) {
    const { access, seed } = fixture;
    this.#fixture = fixture;
    this.#strategy = strategy;
    this.orders = new Orders(access, `orders.${strategy}`, seed);
    this.#input = this.#derivedTopic(this.orders.topic, (order) => order);
    this.#invoices = this.#derivedTopic(`invoices.${strategy}`, (order) =>
      Buffer.from(String(Bun.hash.crc32(order))),
    );
    this.#balances = new TableTopic(access, `balances.${strategy}`, partitions);
  }

  #derivedTopic(name: string, valueOf: (order: Buffer) => Buffer): SequenceTopic {
    const decode = ({ offset, key, value }: ConsumedRecord, partition: number): number => {
      const number = Number(textOf(key));
      if (value === null || !valueOf(this.orders.encode(partition, number)).equals(value))
        fail(`${name}/${partition} at offset ${offset}: unexpected value ${textOf(value)}`);
      return number;
    };
    return new SequenceTopic(this.#fixture.access, name, partitions, decode);
  }

  async create(): Promise<void> {
    const configs = { "pyralog.copyset.strategy": this.#strategy };
    await this.#balances.create(this.#strategy);
    await this.#invoices.create(this.#fixture, configs);
    await this.#input.create(this.#fixture, {
      ...configs,
      "confluent.value.schema.validation": "true",
    });
    await this.orders.evolve();
  }

  /** Sends the next order to every partition. */
  produce(producer: Producer): void {
    const { topic, count: number } = this.orders;
    if (number >= this.#invoices.count + unbilledOrdersMax) return;
    this.orders.count += 1;
    for (let partition = 0; partition < partitions; partition += 1) {
      const value = this.orders.encode(partition, number);
      producer.enqueue({ topic, partition, key: String(number), value }, (error, delivered) => {
        if (delivered?.offset !== number)
          this.#fixture.tasks.fail(
            `${topic}/${partition}: order ${number} got offset ${delivered?.offset}`,
            error,
          );
      });
      // A cold account is written only twice, so no later update can hide a compaction error.
      const account = `${partition}/${number % 97 < 2 ? `cold${Math.floor(number / 97)}` : number % 100}`;
      if (number % 7 === 0) this.#expectedBalances.delete(account);
      else this.#expectedBalances.set(account, String(number));
    }
  }

  replay(random: Random): Promise<void> {
    return (random.chance(50) ? this.#input : this.#invoices).replay(random);
  }

  async waitForCount(count: number): Promise<void> {
    await this.#input.waitForCount(count);
    await this.#invoices.waitForCount(count);
  }

  /** Returns the number of records in the compacted topic. */
  async compareBalances(): Promise<number> {
    await this.waitForCount(this.orders.count);
    return this.#balances.compare(this.#expectedBalances, partitions * this.orders.count);
  }

  /** Returns the number of records in the compacted topic. */
  async verifyAll(): Promise<number> {
    const { count } = this.orders;
    const retained = await this.compareBalances();
    await this.#input.verifyAll(count);
    await this.#invoices.verifyAll(count);
    await this.orders.verifySchemas();
    ok(await this.#hasAbortedInvoice(), `${this.#invoices.name} has no aborted record`);
    return retained;
  }

  async #hasAbortedInvoice(): Promise<boolean> {
    await using client = this.#fixture.access.client("auditor");
    for await (const { records } of client.consumer([{ topic: this.#invoices.name }], {
      untilEnd: true,
      isolation: "read_uncommitted",
    }))
      if (records.some(({ value }) => textOf(value) === "aborted")) return true;
    return false;
  }
}

export class Billing implements Workload {
  readonly applications: Application[] = [];
  readonly #fixture: Fixture;
  readonly #pipelines: readonly Pipeline[];
  #isPaused = true;
  #probeCount = 0;

  private constructor(fixture: Fixture, pipelines: readonly Pipeline[], command: string[]) {
    const { access, tasks, seed } = fixture;
    this.#fixture = fixture;
    this.#pipelines = pipelines;
    this.applications.push(
      Application.withProperties(fixture, "billing", command, {
        ...access.javaProperties("billing"),
        "transactional.id": "billing",
        "group.id": "billing",
        "group.protocol": "consumer",
        "enable.auto.commit": false,
        "auto.offset.reset": "earliest",
        "max.poll.records": 10_000,
        "compression.type": "lz4",
        "fetch.max.wait.ms": 1500,
        "linger.ms": 100,
        "max.block.ms": deadlineMs,
        "default.api.timeout.ms": deadlineMs,
        "transaction.timeout.ms": deadlineMs,
      }),
    );
    const producer = access.client("shop").producer({ deliveryTimeoutMs: deadlineMs });
    tasks.repeat("the producer", batchIntervalMs, () => {
      if (this.#isPaused) return;
      for (const pipeline of pipelines)
        for (let i = 0; i < batchRecords; i += 1) pipeline.produce(producer);
    });
    const random = new Random(seed, 1);
    const pick = (): Pipeline => elementAt(pipelines, random.below(pipelines.length));
    tasks.repeat("a replay", 8000, () => pick().replay(random));
    tasks.repeat("a schema change", 20_000, () => pick().orders.evolve());
    tasks.repeat("a rejection check", 10_000, () =>
      this.#probe(pick().orders.topic, random.below(partitions)),
    );
  }

  static async start(this: void, fixture: Fixture): Promise<Billing> {
    const pipelines = copysetStrategies.map((strategy) => new Pipeline(fixture, strategy));
    for (const pipeline of pipelines) await pipeline.create();
    return new Billing(fixture, pipelines, await billingCommand());
  }

  /** Sends requests that the cluster must reject, even during a fault. */
  async #probe(topic: string, partition: number): Promise<void> {
    const { access } = this.#fixture;
    await using denied = access.client("denied");
    await using shop = access.client("shop");
    await using impostor = access.client("shop", "wrong-password");
    const record = { topic, partition, value: Uint8Array.of(0, 127, 0, 0, 0) };
    const unauthorized = { codeName: "TOPIC_AUTHORIZATION_FAILED" };
    await rejects(denied.producer({ acks: "leader" }).send(record), unauthorized);
    await rejects(
      denied.consumer([{ topic, partition }])[Symbol.asyncIterator]().next(),
      unauthorized,
    );
    await access.http("denied", `GET /v1/topics/${topic}/records`, { statuses: [403] });
    await rejects(impostor.admin.topic(topic), { codeName: "SASL_AUTHENTICATION_FAILED" });
    await rejects(shop.producer().send(record), { codeName: "INVALID_RECORD" });
    this.#probeCount += 1;
  }

  get progress(): string {
    return `${this.#pipelines.reduce((sum, { orders }) => sum + partitions * orders.count, 0)} orders`;
  }

  async waitForProgress(): Promise<void> {
    this.#isPaused = false;
    await Promise.all(this.#pipelines.map((each) => each.waitForCount(each.orders.count + 1)));
  }

  async checkpoint(): Promise<void> {
    this.#isPaused = true;
    for (const pipeline of this.#pipelines) await pipeline.compareBalances();
  }

  async finish(): Promise<string> {
    this.#isPaused = true;
    let retained = 0;
    let versions = 0;
    for (const pipeline of this.#pipelines) {
      retained += await pipeline.verifyAll();
      versions += pipeline.orders.versionCount;
    }
    ok(this.#probeCount > 0, "no rejection check completed");
    return (
      `${this.progress} stored and billed exactly once, with ${versions} schema versions; ` +
      `their balances compacted to ${retained} records; ${this.#probeCount} rejection checks`
    );
  }
}
