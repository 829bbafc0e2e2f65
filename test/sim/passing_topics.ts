// Topics that are created, used, deleted and created again while nodes fail. Each life of a name has
// clients and a truth of its own: what the topic was promised holds until it is deleted.

import type { TopicId } from "../../src/base/ids.ts";
import type { Random } from "../../src/base/random.ts";
import { type Client, partitions, Producer, Reader, type Servers } from "./clients.ts";
import type { ManyNodes } from "./many_nodes.ts";
import { Truth } from "./truth.ts";

const names = ["x", "y"];
/** One of so many actions on a topic deletes it. */
const actionsPerLife = 30;
const readsAtEnd = 3;

interface Life {
  readonly truth: Truth;
  readonly producer: Producer;
  readonly reader: Reader;
  /** Index of the metadata that created the topic, or deleted it. */
  changedAt: number;
}

export class PassingTopics {
  readonly #cluster: ManyNodes;
  readonly #random: Random;
  readonly #serversOf: (topic: string) => Servers;
  readonly #lives = new Map<string, Life>();
  /** Never the same twice, so that no two lives write the same values. */
  #connections = 100;

  constructor(cluster: ManyNodes, random: Random, serversOf: (topic: string) => Servers) {
    this.#cluster = cluster;
    this.#random = random;
    this.#serversOf = serversOf;
  }

  /** Those of deleted topics too, as long as their names are not used again. */
  get clients(): readonly Client[] {
    return [...this.#lives.values()].flatMap(({ producer, reader }) => [producer, reader]);
  }

  get living(): readonly Life[] {
    return [...this.#lives.values()].filter(
      ({ truth }) => this.#topicId(truth.topic) !== undefined,
    );
  }

  #topicId(name: string): TopicId | undefined {
    return this.#cluster.image.topicByName(name)?.id;
  }

  act(): void {
    const name = names[this.#random.below(names.length)] ?? "x";
    const life = this.#lives.get(name);
    if (life === undefined) return this.#create(name);
    // A node that has not heard of a topic could refuse the first batch of a producer and then take the
    // second; one that has not heard of its end would answer for the next topic of that name.
    if (!this.#isHeard(life.changedAt)) return;
    const { producer, reader } = life;
    const id = this.#topicId(name);
    if (id === undefined) {
      if (producer.inFlight + reader.inFlight === 0) this.#create(name);
    } else if (this.#random.below(actionsPerLife) === 0) this.#delete(id, life);
    else (this.#random.below(2) === 0 ? producer : reader).act();
  }

  #create(name: string): void {
    this.#cluster.createTopic(name, partitions);
    // Too few nodes may be there.
    if (this.#topicId(name) === undefined) return;
    const truth = new Truth(name, partitions, { hasStaleLeaders: true });
    const given = [this.#serversOf(name), truth, this.#random] as const;
    const producer = new Producer(...given, this.#connections++, true);
    const reader = new Reader(...given, this.#connections++);
    this.#lives.set(name, { truth, producer, reader, changedAt: this.#cluster.image.index });
  }

  /** While it is read. */
  #delete(id: TopicId, life: Life): void {
    for (let i = 0; i < readsAtEnd; i += 1) life.reader.act();
    this.#cluster.decide({ kind: "delete-topics", topics: [id] });
    life.changedAt = this.#cluster.image.index;
  }

  /** A node that starts lets clients in when it has heard of all that was before. */
  #isHeard(index: number): boolean {
    const nodes = [...this.#cluster.nodes.values()];
    return nodes.every(({ isUp, node }) => !isUp || node.broker.image.index >= index);
  }
}
