// Prints the core's work for a batch of 16 KiB on three simulated nodes with 100 partitions, as JSON.
// It instruments the modules that it loads, so it runs in a process of its own.

import { countStatements, statements } from "../test/sim/scaling/statements.ts";

countStatements();
const { ScriptedCluster } = await import("../test/sim/scripted.ts");
const { batchOf, createTopic, produceRequest } = await import(
  "../test/sim/broker/data_requests.ts"
);

const partitions = 100;
/** The requests that reach a leader in one turn of its event loop. */
const batchesPerTurn = 5;

const cluster = new ScriptedCluster(3);
createTopic(cluster.node(1), "t", partitions);
cluster.tick(1000);
const slots = cluster.image.topicByName("t");
const batch = batchOf(["x".repeat(16_000)]);
const counts = { statements: 0, lookups: 0, frames: 0 };
let isStepping = false;

for (const [prototype, names] of [
  [Map.prototype, ["get", "has", "set", "delete"]],
  [Set.prototype, ["has", "add", "delete"]],
] as const)
  for (const name of names) {
    const original: (...args: unknown[]) => unknown = Reflect.get(prototype, name);
    Reflect.set(prototype, name, function (this: unknown, ...args: unknown[]) {
      if (isStepping) counts.lookups += 1;
      return original.apply(this, args);
    });
  }

for (const thread of cluster.nodes.values()) {
  const step = thread.node.step.bind(thread.node);
  const transmit = thread.transmit.bind(thread);
  thread.node.step = (input, effects) => {
    const before = statements.count;
    isStepping = true;
    step(input, effects);
    isStepping = false;
    counts.statements += statements.count - before;
  };
  thread.transmit = (...args) => {
    counts.frames += 1;
    isStepping = false; // The simulated network is not the core.
    transmit(...args);
    isStepping = true;
  };
}

/** Sends one batch to each partition. */
function produce(): void {
  for (const node of cluster.nodes.values()) {
    let count = 0;
    for (let index = 0; index < partitions; index += 1) {
      const slot = slots?.slotOf(index);
      if (slot === undefined || cluster.image.leaderOf(slot) !== node.machine.id) continue;
      node.send("Produce", 9, produceRequest(batch, { index }));
      if (++count % batchesPerTurn === 0) cluster.runUntilIdle();
    }
    cluster.runUntilIdle();
  }
}

function measure(prefix: string, divisor: number, work: () => void): Record<string, number> {
  Object.assign(counts, { statements: 0, lookups: 0, frames: 0 });
  work();
  const entries = Object.entries(counts).filter(([, count]) => count > 0);
  return Object.fromEntries(entries.map(([name, count]) => [`${prefix}_${name}`, count / divisor]));
}

produce();
cluster.tick(1000);
const perBatch = measure("batch", partitions, produce);
// Every partition has a batch in flight during this tick.
for (const node of cluster.nodes.values()) node.autoSync = false;
produce();
const perTick = measure("tick", 1, () => cluster.tick(10));
console.log(JSON.stringify({ ...perBatch, ...perTick }));
