// `bun test/chaos/transactions.ts --cuts 20` cuts the power of a whole cluster while producers write
// transactions to topics of every copyset strategy and both durability modes. Each transaction must
// be entirely visible or entirely hidden, and agree with its acknowledgment. Requires root.

import { ok } from "node:assert";
import { Command } from "commander";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { Client, KafkaError, UnreachableError } from "../../src/client/client.ts";
import { openNetwork, TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import { exitOnSignals } from "../harness/process/child.ts";
import { until } from "../harness/until.ts";
import { Faults } from "./cluster/faults.ts";
import { Members } from "./cluster/members.ts";
import { enterNamespace } from "./cluster/network.ts";
import { Random } from "./payload.ts";

const options = new Command("bun test/chaos/transactions.ts")
  .option("--cuts <count>", "power cuts", Number, 20)
  .option("--nodes <count>", "cluster size", Number, 4)
  .option("--seed <number>", "selects the outcomes and loss modes", Number, Date.now() % 2 ** 31)
  .parse()
  .opts<{ cuts: number; nodes: number; seed: number }>();

const [producers, partitions, recordsPerPartition] = [8, 2, 3];
const recoveryMsMax = 180_000;
const topics = copysetStrategies;
const random = new Random(options.seed);
/** By transaction number. "unknown" is a commit that was not acknowledged. */
const outcomes: ("abandoned" | "abort" | "commit" | "unknown")[] = [];
/** The producers that have completed a transaction since the last cut. */
const recovered = new Set<number>();
const stop = new AbortController();

async function transact(producer: TransactionalProducer): Promise<void> {
  const number = outcomes.push("abandoned") - 1;
  for (const topic of topics)
    await producer.write(topic, Buffer.from(String(number)), recordsPerPartition);
  const outcome = random.chance(75) ? "commit" : "abort";
  if (outcome === "commit") outcomes[number] = "unknown";
  await producer.end(outcome);
  outcomes[number] = outcome;
}

/** Even producers continue their transaction after a cut. Odd ones abandon it and restart. */
async function produce(bootstrap: readonly string[], index: number): Promise<void> {
  const network = openNetwork(bootstrap, index % 2 === 0 ? recoveryMsMax : 0);
  const producer = new TransactionalProducer(network, `producer-${index}`);
  for (;;) {
    await network.withRetries(() => producer.init(), recoveryMsMax);
    if (stop.signal.aborted) return network.close();
    try {
      for (; !stop.signal.aborted; recovered.add(index)) await transact(producer);
    } catch (error) {
      if (!(error instanceof UnreachableError || (error instanceof KafkaError && error.retriable)))
        throw error;
    }
  }
}

async function cutPower(members: Members): Promise<void> {
  const faults = new Faults(members, random);
  for (let cut = 0; cut <= options.cuts; cut += 1) {
    if (cut > 0) await faults.inject("blackout");
    recovered.clear();
    await until(
      "every producer completes a transaction",
      () => recovered.size === producers,
      recoveryMsMax,
    );
    console.error(`${cut} of ${options.cuts} cuts: ${outcomes.length} transactions`);
    await Bun.sleep(random.below(300));
  }
  stop.abort();
}

/** A hanging transaction also fails this check, because it hides the later commits. */
async function verify(client: Client): Promise<void> {
  const visible = outcomes.map((): string[] => []);
  const consumer = client.consumer(
    topics.map((topic) => ({ topic })),
    { untilEnd: true, isolation: "read_committed" },
  );
  for await (const { topic, partition, records } of consumer)
    for (const { value } of records)
      visible[Number(Buffer.from(value ?? []).toString())]?.push(`${topic}/${partition}`);
  const width = topics.length * partitions;
  for (const [number, places] of visible.entries()) {
    const outcome = outcomes[number];
    const isWhole = new Set(places).size === width && places.length === width * recordsPerPartition;
    const isValid = isWhole
      ? outcome === "commit" || outcome === "unknown"
      : places.length === 0 && outcome !== "commit";
    ok(isValid, `transaction ${number} (${outcome}) is visible in [${places.join(" ")}]`);
  }
}

await enterNamespace();
exitOnSignals();
const members = await Members.start(options.nodes, {
  "kafka.transaction_state_log_num_partitions": options.nodes,
});
try {
  await using client = new Client({ bootstrap: members.addresses, retryMs: recoveryMsMax });
  for (const [i, name] of topics.entries()) {
    const configs = {
      "pyralog.copyset.strategy": name,
      "pyralog.durability": i === options.seed % topics.length ? "os" : "fsync",
    };
    await client.admin.createTopic({ name, partitions, configs });
  }
  await Promise.all([
    cutPower(members),
    ...Array.from({ length: producers }, (_, i) => produce(members.addresses, i)),
  ]);
  await verify(client);
  const counts = [...Map.groupBy(outcomes, String)].map(([name, { length }]) => [name, length]);
  console.log(JSON.stringify({ ...options, ...Object.fromEntries(counts) }));
} catch (error) {
  members.printLogs();
  throw error;
} finally {
  await members.dispose();
}
process.exit(0);
