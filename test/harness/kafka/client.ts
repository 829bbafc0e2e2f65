// Whole-topic operations built on apis.ts, for setting up and verifying benchmarks. Unlike the
// functions there, these throw on error codes.

import * as api from "./apis.ts";
import { Connection } from "./connection.ts";
import { until } from "../until.ts";

const partitionsPerRequest = 500;

/** Splits partitions [0, count) into lists that fit one request. */
function* chunksOf(count: number): Generator<number[]> {
  for (let first = 0; first < count; first += partitionsPerRequest) {
    const length = Math.min(partitionsPerRequest, count - first);
    yield Array.from({ length }, (_, index) => first + index);
  }
}

function expectSuccess<T extends { readonly error: number }>(request: string, result: T): T {
  if (result.error === api.code.none) return result;
  throw new Error(`${request} returned error ${result.error}`);
}

export class KafkaClient {
  readonly connection: Connection;

  private constructor(connection: Connection) {
    this.connection = connection;
  }

  static async connect(address: string): Promise<KafkaClient> {
    return new KafkaClient(await Connection.open(address));
  }

  close(): void {
    this.connection.close();
  }

  /** Returns the leader ID of each partition (-1 for none) and the address of each broker. */
  async leaders(topic: string): Promise<{ leaders: number[]; nodes: ReadonlyMap<number, string> }> {
    const { nodes, topics } = await api.clusterMetadata(this.connection, [topic]);
    return { nodes, leaders: topics[0]?.partitions.map(({ leader }) => leader) ?? [] };
  }

  /** Creates the topic unless it exists, and waits until every partition is available. */
  async createTopic(
    name: string,
    partitions: number,
    configs: Readonly<Record<string, string>> = {},
    replicationFactor = 1,
  ): Promise<void> {
    const { error, message } = await api.createTopic(this.connection, name, {
      partitions,
      configs,
      replicationFactor,
    });
    if (error !== api.code.none && error !== api.code.topicAlreadyExists) {
      throw new Error(`CreateTopics ${name} returned error ${error}: ${message}`);
    }
    await until(`${name} has leaders`, () => this.#isAvailable(name, partitions));
  }

  /** Kafka's metadata can name a leader before that broker is ready, so query each leader too. */
  async #isAvailable(topic: string, partitions: number): Promise<boolean> {
    const { nodes, leaders } = await this.leaders(topic);
    if (leaders.length !== partitions || leaders.includes(-1)) return false;
    for (const [leader, indexes] of Map.groupBy(leaders.keys(), (index) => leaders[index] ?? -1)) {
      const connection = await Connection.open(nodes.get(leader) ?? "");
      const results = await api.listOffsets(connection, topic, indexes, api.latest);
      connection.close();
      if (results.values().some(({ error }) => error !== api.code.none)) return false;
    }
    return true;
  }

  async deleteTopic(name: string): Promise<void> {
    expectSuccess(`DeleteTopics ${name}`, { error: await api.deleteTopic(this.connection, name) });
  }

  /** Produces the same batch to each of the first `partitions` partitions, with acks=all. */
  async produceEach(topic: string, partitions: number, batch: Uint8Array): Promise<void> {
    for (const chunk of chunksOf(partitions)) {
      const results = await api.sendProduce(
        this.connection,
        api.produceBody(topic, chunk, batch, -1),
      );
      for (const index of chunk) expectSuccess(`Produce ${topic}`, api.resultFor(results, index));
    }
  }

  /** Returns the offset at `timestamp` for each of the first `partitions` partitions. */
  async listOffsets(topic: string, partitions: number, timestamp: number): Promise<number[]> {
    const indexes = [...Array(partitions).keys()];
    const results = await api.listOffsets(this.connection, topic, indexes, timestamp);
    return indexes.map(
      (index) => expectSuccess(`ListOffsets ${topic}`, api.resultFor(results, index)).offset,
    );
  }
}

/** A `waitUntil` probe: true once the broker serves ApiVersions and lists a broker in Metadata. */
export async function probeBroker(address: string): Promise<true | undefined> {
  let connection: Connection | undefined;
  try {
    connection = await Connection.open(address);
    await api.apiVersions(connection);
    return (await api.clusterMetadata(connection, [])).nodes.size > 0 ? true : undefined;
  } catch {
    return undefined; // not listening yet; the caller has a deadline
  } finally {
    connection?.close();
  }
}
