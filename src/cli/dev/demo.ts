// `pyralog dev --demo`: a small web shop that produces and consumes until the cluster stops. Its
// clients keep retrying, so they show how the cluster recovers from any fault.

import { setTimeout as sleep } from "node:timers/promises";
import { Client, KafkaError, type NewTopic } from "../../client/client.ts";
import { printMessage } from "../terminal.ts";

const tickMs = 200;
const products = ["green tea", "espresso", "oat milk", "sourdough", "honey", "dark chocolate"];
const countries = ["US", "DE", "BR", "JP", "IN", "KE"];
/** Bounds the disk use of a demo that is left running. */
const retention = { "retention.ms": "3600000" };

const paymentFields = [
  { name: "orderId", type: "long" },
  { name: "amount", type: "double" },
  { name: "method", type: "string" },
];
const paymentSchemas = [
  paymentFields,
  [...paymentFields, { name: "currency", type: "string", default: "USD" }],
].map((fields) => JSON.stringify({ type: "record", name: "Payment", namespace: "shop", fields }));

const below = (limit: number): number => Math.floor(Math.random() * limit);
const pick = (values: readonly string[]): string => values[below(values.length)] ?? "";
const price = (): number => (300 + below(20_000)) / 100;

interface Stream extends NewTopic {
  readonly recordsPerSecond: number;
  readonly generate: (id: number) => readonly [key: string, value: object];
}

function streamsFor(nodeCount: number): readonly Stream[] {
  // Copysets rotate only if there are more candidate nodes than replicas.
  const striped = (strategy: string, candidates: number) =>
    candidates < 3
      ? { configs: retention }
      : {
          replicas: Math.min(3, candidates - 1),
          configs: { ...retention, "pyralog.copyset.strategy": strategy },
        };
  return [
    {
      name: "orders",
      partitions: 6,
      recordsPerSecond: 40,
      configs: { ...retention, "remote.storage.enable": "true", "local.retention.ms": "30000" },
      generate: (id) => [
        `customer-${below(500)}`,
        {
          id,
          product: pick(products),
          quantity: 1 + below(4),
          total: price(),
          country: pick(countries),
        },
      ],
    },
    {
      name: "clicks",
      partitions: 1,
      recordsPerSecond: 1000,
      ...striped("per_record_hybrid", nodeCount),
      generate: () => [
        `visitor-${below(5000)}`,
        { page: pick(["/", "/cart", "/search"]), ms: below(400) },
      ],
    },
    {
      name: "searches",
      partitions: 1,
      recordsPerSecond: 500,
      ...striped("per_record_coordinator", nodeCount - 1),
      generate: () => [`visitor-${below(5000)}`, { query: pick(products), results: below(40) }],
    },
    {
      name: "inventory",
      partitions: 1,
      recordsPerSecond: 5,
      configs: { "cleanup.policy": "compact", "max.compaction.lag.ms": "60000" },
      generate: () => [pick(products), { inStock: below(900) }],
    },
  ];
}

class Demo {
  readonly #bootstrap: readonly string[];
  readonly #http: string;
  readonly #signal: AbortSignal;

  constructor(bootstrap: readonly string[], http: string, signal: AbortSignal) {
    this.#bootstrap = bootstrap;
    this.#http = http;
    this.#signal = signal;
  }

  /** Runs `work` with its own client, and restarts it after a failure. */
  async supervise(clientId: string, work: (client: Client) => Promise<void>): Promise<void> {
    for (let reported = ""; !this.#signal.aborted; await sleep(1000)) {
      try {
        await using client = new Client({
          bootstrap: this.#bootstrap,
          clientId,
          requestTimeoutMs: 3000,
        });
        await work(client);
      } catch (error) {
        const message = `demo: ${clientId} will retry: ${error instanceof Error ? error.message : String(error)}`;
        if (message !== reported && !this.#signal.aborted) printMessage(message);
        reported = message;
      }
    }
  }

  async produce(client: Client, stream: Stream): Promise<void> {
    await ensureTopic(client, stream);
    const producer = client.producer({ compression: "zstd", allowAutoTopicCreation: false });
    for (let id = 1; !this.#signal.aborted;) {
      const rate = stream.recordsPerSecond * (1 + 0.25 * Math.sin(Date.now() / 5000));
      const sends = Array.from({ length: Math.round((rate * tickMs) / 1000) }, () => {
        const [key, value] = stream.generate(id++);
        return producer.send({
          topic: stream.name,
          key,
          value: JSON.stringify(value),
          headers: [["source", "demo"]],
        });
      });
      await Promise.all([...sends, sleep(tickMs)]);
    }
  }

  /** Produces Avro over HTTP, where the node encodes JSON with a registered schema. */
  async pay(client: Client): Promise<void> {
    await ensureTopic(client, { name: "payments", partitions: 3, configs: retention });
    for (const schema of paymentSchemas)
      await this.#post("/registry/subjects/payments-value/versions", { schema });
    for (let orderId = 1; !this.#signal.aborted; orderId += 1) {
      const value = { orderId, amount: price(), method: pick(["card", "wallet"]), currency: "USD" };
      await this.#post("/v1/topics/payments/records?valueSubject=payments-value", {
        key: `order-${orderId}`,
        value,
      });
      await sleep(2 * tickMs);
    }
  }

  async #post(path: string, body: object): Promise<void> {
    const response = await fetch(this.#http + path, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(10_000),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(text.trim());
  }

  /** Idles for `idleMs` of every 20 seconds, which builds up lag. */
  async consume(
    client: Client,
    group: string,
    topics: readonly string[],
    idleMs = 0,
  ): Promise<void> {
    const signal = this.#signal;
    const handle = async (): Promise<void> => {
      while (Date.now() % 20_000 < idleMs && !signal.aborted) await sleep(tickMs);
    };
    // The user stops nodes and deletes records on purpose.
    const options = { signal, onRetry() {}, onOutOfRange: "earliest" } as const;
    await client.consumeInGroup(group, topics, handle, options).done;
  }
}

async function ensureTopic(client: Client, topic: NewTopic): Promise<void> {
  try {
    const { name, partitions, replicas, configs } = topic;
    await client.admin.createTopic({ name, partitions, replicas, configs });
  } catch (error) {
    if (!(error instanceof KafkaError && error.codeName === "TOPIC_ALREADY_EXISTS")) throw error;
  }
}

/** Resolves when the signal has fired and the consumers have left their groups. Never rejects. */
export async function runDemo(
  bootstrap: readonly string[],
  http: string,
  signal: AbortSignal,
): Promise<void> {
  const demo = new Demo(bootstrap, http, signal);
  await Promise.all([
    ...streamsFor(bootstrap.length).map((stream) =>
      demo.supervise(`${stream.name}-producer`, (client) => demo.produce(client, stream)),
    ),
    demo.supervise("payments-producer", (client) => demo.pay(client)),
    demo.supervise("shipping-1", (client) => demo.consume(client, "shipping", ["orders"])),
    demo.supervise("shipping-2", (client) => demo.consume(client, "shipping", ["orders"])),
    demo.supervise("billing-1", (client) =>
      demo.consume(client, "billing", ["orders", "payments"], 12_000),
    ),
    demo.supervise("analytics-1", (client) => demo.consume(client, "analytics", ["clicks"])),
  ]);
}
