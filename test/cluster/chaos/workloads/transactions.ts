// Producers write transactions to every partition of a topic of each copyset strategy. Each transaction
// must be entirely visible or entirely hidden, agree with its acknowledgment, and keep its order.
//
// Each topic has a producer of its own, whose pauses are measured. `clients` more write to all topics and
// to one with durability `os`. Every other one of those abandons its transaction after an error.

import { ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import { KafkaError, UnreachableError } from "../../../../src/client/client.ts";
import type { Network } from "../../../../src/client/network/network.ts";
import { copysetStrategies } from "../../../../src/contracts/log/copyset.ts";
import { TransactionalProducer } from "../../../harness/kafka/transactional_producer.ts";
import { Random } from "../payload.ts";
import { deadlineMs, report, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";
import { textOf } from "./topics.ts";

const recordsPerPartition = 3;

class Writer {
  readonly id: string;
  readonly topics: readonly string[];
  /** By transaction number. "unknown" is a commit that was not acknowledged. */
  readonly outcomes: ("abandoned" | "abort" | "commit" | "unknown")[] = [];
  commitCount = 0;
  /** The longest time between two completed transactions. */
  pauseMs = 0;
  #completedAt = performance.now();
  readonly #network: Network;
  readonly #producer: TransactionalProducer;

  constructor(network: Network, id: string, topics: readonly string[]) {
    this.id = id;
    this.topics = topics;
    this.#network = network;
    this.#producer = new TransactionalProducer(network, id);
  }

  /** Also completes the previous transaction. */
  init(): Promise<void> {
    return this.#network.withRetries(() => this.#producer.init(), deadlineMs);
  }

  async transact(outcome: "commit" | "abort"): Promise<void> {
    const number = this.outcomes.push("abandoned") - 1;
    try {
      for (const topic of this.topics)
        await this.#producer.write(topic, Buffer.from(`${this.id} ${number}`), recordsPerPartition);
      if (outcome === "commit") this.outcomes[number] = "unknown";
      await this.#producer.end(outcome);
    } catch (error) {
      if (error instanceof UnreachableError || (error instanceof KafkaError && error.retriable))
        return this.init();
      throw error;
    }
    this.outcomes[number] = outcome;
    if (outcome === "commit") this.commitCount += 1;
    this.pauseMs = Math.max(this.pauseMs, performance.now() - this.#completedAt);
    this.#completedAt = performance.now();
  }
}

export async function startTransactions(fixture: Fixture): Promise<Workload> {
  const { access, plan, seed, tasks } = fixture;
  const { clients = 2, partitions = 2, restMs = 200, pauseMsMax = Infinity } = plan.sizes;
  const topics: string[] = [];
  const create = async (strategy: string, durability: string): Promise<void> => {
    const name = `transactions.${strategy}.${durability}`;
    const configs = { "pyralog.copyset.strategy": strategy, "pyralog.durability": durability };
    await access.admin.createTopic({ name, partitions, configs });
    topics.push(name);
  };
  const random = new Random(seed, 6);
  for (const strategy of copysetStrategies) await create(strategy, "fsync");
  const timed = topics.map(
    (topic) => new Writer(access.network({ retryMs: 30_000 }), topic, [topic]),
  );
  if (clients > 0) await create(random.pick(copysetStrategies), "os");
  await access.waitForMetadata();
  const writers = [...timed];
  for (let i = 0; i < clients; i += 1)
    writers.push(
      new Writer(access.network(i % 2 === 0 ? {} : { retryMs: 0 }), `wide-${i}`, topics),
    );
  await Promise.all(writers.map((writer) => writer.init()));
  const stops = writers.map((writer) =>
    tasks.repeat(writer.id, restMs, () => writer.transact(random.chance(75) ? "commit" : "abort")),
  );
  let longestMs = 0;
  return {
    topics,
    waitForProgress: () =>
      waitForGrowth("every producer commits", () => writers.map((each) => each.commitCount), 2),
    async beforeFault(round) {
      if (round === 0) for (const writer of timed) writer.pauseMs = 0;
    },
    async afterFault() {
      const pauseMs = Math.round(Math.max(...timed.map((each) => each.pauseMs)));
      if (pauseMs > longestMs)
        report(`  the longest pause between transactions is now ${pauseMs} ms`);
      longestMs = pauseMs;
    },
    async finish() {
      await Promise.all(stops.map((stop) => stop()));
      await Promise.all(writers.map((writer) => writer.init()));
      await verify(fixture, writers, topics, partitions);
      // Checked last, so that a slow machine does not hide the other checks.
      ok(
        timed.every(({ pauseMs }) => pauseMs <= pauseMsMax),
        `commits paused for over ${pauseMsMax} ms`,
      );
      const groups = Map.groupBy(
        writers.flatMap(({ outcomes }) => outcomes),
        String,
      );
      return `transactions are atomic: ${[...groups].map(([name, { length }]) => `${length} ${name}`).join(", ")}`;
    },
  };
}

/** A hanging transaction also fails this check, because it hides the later commits. */
async function verify(
  { access }: Fixture,
  writers: Writer[],
  topics: string[],
  partitions: number,
) {
  await using client = access.client("admin");
  const options = { untilEnd: true, isolation: "read_committed" } as const;
  /** The first partition decides the unknown outcomes. */
  let visible: Set<string> | undefined;
  for (const topic of topics) {
    const found = Array.from({ length: partitions }, (): string[] => []);
    for await (const { partition, records } of client.consumer([{ topic }], options))
      for (const { value } of records) elementAt(found, partition).push(textOf(value));
    visible ??= new Set(found[0]);
    const expected = new Map<string | undefined, string[]>();
    for (const { id, outcomes } of writers.filter((each) => each.topics.includes(topic))) {
      const values = outcomes.flatMap((outcome, number) => {
        const value = `${id} ${number}`;
        const isCommitted = outcome === "commit" || (outcome === "unknown" && visible?.has(value));
        return Array.from({ length: isCommitted ? recordsPerPartition : 0 }, () => value);
      });
      expected.set(id, values);
    }
    for (const [partition, values] of found.entries()) {
      const committed = new Set([...expected.values()].flat());
      const wrong =
        [...committed.symmetricDifference(new Set(values))].slice(0, 9).join() || "order or count";
      const byWriter = Map.groupBy(values, (value) => value.split(" ")[0]);
      ok(
        Bun.deepEquals(byWriter, expected),
        `${topic}/${partition} differs from the commits in ${wrong}`,
      );
    }
  }
}
