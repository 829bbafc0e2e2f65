// Grows a cluster from 1 to 3 to 5 nodes and shrinks it to 3, while kafkajs commits and aborts
// transactions. Leaders and unstriped bytes must end up even each time, and exactly the committed records remain.

import { equal, ok } from "node:assert/strict";
import { Kafka, logLevel, Partitioners } from "kafkajs";
import type { NodeDescription, RebalanceDescription } from "../../src/server/listeners/http/api.ts";
import { Operator } from "./operator.ts";

export interface Options {
  readonly strategy: string;
  /** Per partition, before the cluster grows. */
  readonly records: number;
}

const partitions = 15;
const skewMax = 0.15;
const padding = "x".repeat(200);

/** Each transaction writes its number to every partition. Every fifth one is aborted. */
class Load {
  readonly committed: number[] = [];
  /** The commit failed with an error, so either outcome is allowed. */
  readonly unknown = new Set<number>();
  readonly #done: Promise<void>;
  #isStopped = false;

  constructor(address: string) {
    const retry = { initialRetryTime: 20, maxRetryTime: 200, retries: 50 };
    this.#done = this.#run(new Kafka({ brokers: [address], logLevel: logLevel.NOTHING, retry }));
  }

  stop(): Promise<void> {
    this.#isStopped = true;
    return this.#done;
  }

  async #run(kafka: Kafka): Promise<void> {
    for (let number = 0; !this.#isStopped; number += 1) {
      const producer = kafka.producer({
        transactionalId: "load",
        maxInFlightRequests: 1,
        createPartitioner: Partitioners.DefaultPartitioner,
      });
      try {
        await producer.connect();
        for (; !this.#isStopped; number += 1) {
          const transaction = await producer.transaction();
          // kafkajs retries by broker. After a leader change, a send to several partitions would repeat
          // acknowledged records under new sequence numbers.
          const message = { key: String(number), value: padding };
          for (let partition = 0; partition < partitions; partition += 1)
            await transaction.send({ topic: "t", messages: [{ ...message, partition }] });
          if (number % 5 === 4) await transaction.abort();
          else {
            this.unknown.add(number);
            await transaction.commit();
            this.unknown.delete(number);
            this.committed.push(number);
          }
          await Bun.sleep(20);
        }
      } catch {
        // kafkajs does not follow a coordinator that moves. The next producer resolves the transaction.
        await Bun.sleep(100);
      }
      await producer.disconnect();
    }
  }
}

export async function runResize(
  { strategy, records }: Options,
  report: (line: string) => void,
): Promise<void> {
  await using operator = await Operator.start(1, {
    "replication.replication_factor": 1,
    "replication.copyset_strategy": strategy,
    "kafka.pyralog_auto_rebalance_delay_ms": 500,
  });
  const { cluster, client } = operator;
  await client.admin.createTopic({ name: "t", partitions, replicas: 1 });
  const producer = client.producer();
  for (let i = 0; i < partitions * records; i += 1) {
    producer.enqueue({ topic: "t", partition: i % partitions, value: padding }, (error) =>
      equal(error, null),
    );
    await (i % (100 * partitions) === 0 ? producer.flush() : undefined);
  }
  await producer.close();
  await using cleanup = new AsyncDisposableStack();
  const load = cleanup.adopt(new Load(cluster.server(1).address), (each) => each.stop());
  const awaitCommits = (): Promise<void> => {
    const target = load.committed.length + 3;
    return operator.until("transactions commit", () =>
      Promise.resolve(load.committed.length >= target),
    );
  };
  const add = async (...ids: number[]): Promise<void> => {
    await Promise.all(ids.map(async (id) => (await cluster.add(id)).whenReady()));
  };
  const awaitBalance = async (ids: readonly number[]): Promise<void> => {
    let line = "";
    await operator.until(`${ids.length} nodes are balanced`, async () => {
      const { state } = await operator.get<RebalanceDescription>("/v1/cluster/rebalance");
      if (state !== "completed") return false;
      const { items } = await operator.get<{ items: NodeDescription[] }>("/v1/nodes");
      const leaders = items
        .filter(({ node }) => ids.includes(node))
        .map(({ leaderCount }) => leaderCount);
      const bytes = await Promise.all(ids.map((id) => operator.bytesOn(id)));
      const next = `leaders ${leaders.join("/")}, MB ${bytes.map((each) => (each / 1e6).toFixed(1)).join("/")}`;
      if (next !== line) report(next);
      line = next;
      // A rebalance leaves striped records where they are (ADR 97).
      const isSpread = strategy !== "per_partition" || isEven(bytes);
      return isEven(leaders) && isSpread && (await operator.health()).status === "healthy";
    });
    await awaitCommits();
  };

  await awaitCommits();
  await add(2, 3);
  for (const topic of ["t", "__transaction_state"]) {
    await operator.run(`topic set-replicas ${topic} 3`);
    await operator.run(`topic config ${topic} --set min.insync.replicas=2`);
  }
  report((await operator.run("cluster rebalance --dry-run")).out);
  report((await operator.run("cluster rebalance")).out);
  await awaitBalance([1, 2, 3]);

  // From here on, the cluster rebalances by itself.
  await add(4, 5);
  await awaitBalance([1, 2, 3, 4, 5]);

  for (const id of [2, 5]) await operator.run(`cluster drain ${id}`);
  for (const id of [2, 5]) {
    const describe = () => operator.get<NodeDescription>(`/v1/nodes/${id}`);
    await operator.until(`node ${id} is empty`, async () => (await describe()).replicaCount === 0);
    await operator.run(`cluster shutdown ${id}`);
    await cluster.server(id).exited;
    await operator.until(
      `node ${id} is offline`,
      async () => (await describe()).state === "retired",
    );
    await operator.run(`cluster remove ${id}`);
  }
  await awaitBalance([1, 3, 4]);

  await load.stop();
  await verify(operator, load, records);
  report(`${load.committed.length} transactions committed, none lost`);
}

function isEven(values: readonly number[]): boolean {
  const mean = values.reduce((sum, value) => sum + value) / values.length;
  return values.every((value) => Math.abs(value - mean) <= skewMax * mean);
}

async function verify({ client }: Operator, load: Load, initialCount: number): Promise<void> {
  const found = Array.from({ length: partitions }, (): number[] => []);
  const last = load.committed.at(-1) ?? 0;
  let initial = 0;
  // The markers of the last transaction may still be in flight, so the log end is not the end.
  for await (const { partition, records } of client.consumer([{ topic: "t" }], {
    isolation: "read_committed",
  })) {
    for (const { key } of records)
      if (key === null) initial += 1;
      else found[partition]?.push(Number(Buffer.from(key).toString()));
    if (found.every((numbers) => numbers.includes(last))) break;
  }
  equal(initial, partitions * initialCount);
  const [first = [], ...rest] = found.map((numbers) => numbers.filter((number) => number <= last));
  equal(first.filter((number) => !load.unknown.has(number)).join(), load.committed.join());
  ok(
    rest.every((numbers) => numbers.join() === first.join()),
    "transactions are atomic",
  );
}
