// A cluster of Apache Kafka brokers on loopback. Node 1 is also the only controller.

import { freePort } from "../process/child.ts";
import { broker } from "./apache_kafka.ts";
import { Server, type ServerOptions } from "./server.ts";

const settings = {
  // The default buffer would take half of the heap.
  "log.cleaner.dedupe.buffer.size": 2 * 1024 * 1024,
  // Several JVMs start at once, on cores that they may share with other tests.
  "initial.broker.registration.timeout.ms": 600_000,
  "broker.session.timeout.ms": 20_000,
};

export class KafkaCluster {
  readonly #servers = new Map<number, Server>();
  readonly #controllerPort = freePort();
  readonly #optionsOf: (id: number) => ServerOptions;

  private constructor(optionsOf: (id: number) => ServerOptions) {
    this.#optionsOf = optionsOf;
  }

  /** Starts a cluster and waits until all nodes are ready. */
  static async start(
    count: number,
    optionsOf = (_id: number): ServerOptions => ({}),
  ): Promise<KafkaCluster> {
    const cluster = new KafkaCluster(optionsOf);
    try {
      await (await cluster.#launch(1)).whenReady();
      for (let id = 2; id <= count; id += 1) await cluster.#launch(id);
      await Promise.all(cluster.#servers.values().map((server) => server.whenReady()));
    } catch (error) {
      await cluster.dispose();
      throw error;
    }
    return cluster;
  }

  async #launch(id: number): Promise<Server> {
    const kafkaNode = { id, controllerPort: this.#controllerPort };
    const options = this.#optionsOf(id);
    const all = { ...options, kafkaNode, broker: { ...settings, ...options.broker } };
    const server = await Server.create(all, broker);
    this.#servers.set(id, server);
    await server.launch();
    return server;
  }

  server(id: number): Server {
    const server = this.#servers.get(id);
    if (server === undefined) throw new Error(`there is no node ${id}`);
    return server;
  }

  /** Kills a node and restarts it on an empty disk. */
  async wipe(id: number): Promise<Server> {
    await this.server(id).dispose();
    return this.#launch(id);
  }

  async dispose(): Promise<void> {
    await Promise.all(this.#servers.values().map((server) => server.dispose()));
  }
}
