// `bun test/sim/scaling/footprint_main.ts`: fails if a striped partition costs a node over 15% more
// memory or failover work on 50 simulated nodes than on 10, or if a node has that many more of them.
// Messages have a fixed limit instead, because one frame carries the seals of all partitions for a peer,
// and a node of the larger cluster has more peers.

import { countStatements } from "./statements.ts";

// The core must not load before this call.
countStatements();
const { measureFootprint } = await import("./footprint.ts");

/** A row in the metadata of two threads, and in the arrays that are indexed by slot. */
const otherPartitionBytes = 128;
const messagesPerPartitionMax = 0.2;

const [small, large] = [10, 50].map((nodes) => {
  const { failover, ...rest } = measureFootprint(nodes);
  const replicaBytes = rest.heapBytes - rest.otherPartitions * otherPartitionBytes;
  return { ...rest, replicaBytes, ...failover };
});
console.table([small, large]);
const exceeded = (["partitions", "replicaBytes", "bytes", "statements"] as const).filter(
  (name) => !((large?.[name] ?? Number.NaN) <= 1.15 * (small?.[name] ?? Number.NaN)),
);
if (exceeded.length > 0) console.error(`more than 15% higher on 50 nodes: ${exceeded.join(", ")}`);
const hasFewMessages = [small, large].every(
  (each) => (each?.messages ?? Number.NaN) <= messagesPerPartitionMax,
);
if (!hasFewMessages) console.error(`more than ${messagesPerPartitionMax} messages per partition`);
process.exit(exceeded.length === 0 && hasFewMessages ? 0 : 1);
