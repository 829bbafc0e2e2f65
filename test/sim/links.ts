// The links simulator: megabytes on links with a delay, a rate and stalls, at production sizes and timeouts.
// Each run writes large records beside a light load, reads them, and then crashes a leader with a large
// record in flight. That node returns, and repairs what it has missed.
//
// X1. Without a failure, only a planned move opens an epoch.
// X2. A node receives at most 1.2 times the record bytes that it stores or serves.
// X3. A replica whose batches are still arriving stays in the ISR.

import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { checkFalseFailures } from "./checkers/false_failures.ts";
import { LinkedCluster } from "./linked_cluster.ts";
import type { SimNode } from "./node/node.ts";
import { SimRandom } from "./random.ts";
import type { Overrides, Trace } from "./simulators.ts";
import { drawTopology, topologyNames } from "./topologies.ts";
import { fail } from "./violation.ts";

/** For what is not a record: headers, acknowledgments, probes, digests and the light load. */
const overheadBytesPerMs = 12;
/** A short phase has as many acknowledgments as a long one. This is a sixth of the smallest large record. */
const overheadBytesMin = 16_000;

function drawParameters(random: SimRandom, overrides: Overrides) {
  const drawn = {
    topology: random.pick<string>([...topologyNames, "regions", "slowLink"]),
    strategy: random.pick<string>(copysetStrategies),
    partitions: random.pick([1, 4, 20]),
    recordBytes: random.pick([100_000, 900_000, 900_000]),
    /** Of each phase. */
    megabytes: random.pick([2, 4]),
  };
  for (const name of Object.keys(overrides))
    if (!(name in drawn))
      throw new Error(`unknown parameter ${name}; use ${Object.keys(drawn).join(", ")}`);
  return { ...drawn, ...overrides };
}

function oneOf<T extends string>(names: readonly T[], value: string): T {
  return names.find((name) => name === value) ?? fail(`${value} is not one of ${names.join(", ")}`);
}

/** The simulator counts these bytes itself, on the node's connections and on its disk. */
function bytesOf({ traffic, drive }: SimNode) {
  return {
    receivedBytes: traffic.data.bytesIn,
    usedBytes: drive.log.staged + traffic.client.bytesOut,
  };
}

class Run {
  readonly cluster: LinkedCluster;
  /** The record bytes that all nodes have received, and those that they have stored or served. */
  readonly totals = { receivedBytes: 0, usedBytes: 0 };
  readonly #sizes: readonly number[];
  #failed: SimNode | null = null;

  constructor(random: SimRandom, parameters: ReturnType<typeof drawParameters>, trace: Trace) {
    const { partitions, recordBytes, megabytes } = parameters;
    const strategy = oneOf(copysetStrategies, parameters.strategy);
    const nodes = { per_partition: 3, per_record_hybrid: 4, per_record_coordinator: 5 }[strategy];
    const jitter = (ms: number): number => (ms * (1 + random.below(100))) / 100;
    const cluster = new LinkedCluster(random, {
      nodes,
      strategy,
      linkOf: drawTopology(oneOf(topologyNames, parameters.topology), random, nodes),
      latency: {
        network: () => jitter(0.2),
        read: () => jitter(5),
        disk: () => ({ write: 0.1, sync: jitter(3) }),
      },
    });
    this.cluster = cluster;
    this.#sizes = Array(Math.ceil((megabytes * 1e6) / recordBytes)).fill(recordBytes);
    cluster.createTopic("large", partitions);
    cluster.createTopic("light", nodes);
    cluster.observers.push(
      checkFalseFailures(cluster, (id) => id === this.#failed?.id),
      {
        onLog: ({ id }, _level, event, fields) =>
          trace?.(`${cluster.clock.now.toFixed(0)} node ${id}: ${event} ${JSON.stringify(fields)}`),
      },
    );
    const writeLight = (partition: number): void =>
      cluster.write(`light ${partition}`, "light", partition, 10, () =>
        cluster.clock.schedule(500, () => writeLight(partition)),
      );
    for (let partition = 0; partition < nodes; partition += 1) writeLight(partition);
  }

  #epochs(): string {
    const { cluster } = this;
    const slots = [...cluster.slotsOf("large"), ...cluster.slotsOf("light")];
    return slots.map((slot) => cluster.image.leaderSinceOf(slot)).join();
  }

  /** Runs a phase without a failure, until the links are quiet, and checks X1 and X2. */
  #check(phase: string, run: () => void): void {
    const { cluster } = this;
    const before = cluster.nodes.map(bytesOf);
    const epochs = this.#epochs();
    const startMs = cluster.clock.now;
    run();
    this.#drainLinks();
    if (this.#epochs() !== epochs) fail(`X1: a partition changed its leader during the ${phase}`);
    const overheadBytes = overheadBytesMin + overheadBytesPerMs * (cluster.clock.now - startMs);
    for (const [index, node] of cluster.nodes.entries()) {
      const after = bytesOf(node);
      const receivedBytes = after.receivedBytes - (before[index]?.receivedBytes ?? 0);
      const usedBytes = after.usedBytes - (before[index]?.usedBytes ?? 0);
      this.totals.receivedBytes += receivedBytes;
      this.totals.usedBytes += usedBytes;
      if (receivedBytes > 1.2 * usedBytes + overheadBytes)
        fail(
          `X2: in the ${phase}, node ${node.id} received ${receivedBytes} bytes for ${usedBytes}`,
        );
    }
  }

  /** A duplicate arrives after the message that ends a phase. */
  #drainLinks(): void {
    const { nodes } = this.cluster;
    const isDrained = ({ process }: SimNode): boolean =>
      nodes.every(({ id }) => {
        const deliveredBytes = process?.data.transport.deliveryTo(id)?.deliveredBytes ?? Infinity;
        return (process?.data.transport.sentBytes(id) ?? 0) - deliveredBytes < 10_000;
      });
    do this.cluster.runFor(500);
    while (!nodes.every(isDrained));
  }

  writeAndRead(): void {
    const { cluster } = this;
    const checkIsr = (): void => {
      if (this.#failed === null && cluster.image.gaps.slots().next().done !== true)
        fail("X3: a replica left the ISR while its batches were arriving");
    };
    cluster.observers.push({ onCommitted: checkIsr });
    this.#check("writes", () => cluster.writeAll("large", this.#sizes));
    this.#check("reads", () => cluster.readAll("large"));
  }

  /** The epoch recovery has to copy a large record, if only some of its replicas have it yet. */
  failOverAndRepair(): void {
    const { cluster } = this;
    const node = cluster.leaderOf("large", 0);
    const { bytesOut } = node.traffic.data;
    const [bytes = 0] = this.#sizes;
    let isAcknowledged = false;
    cluster.write("last", "large", 0, bytes, () => (isAcknowledged = true));
    cluster.runUntil("the record is sent", () => node.traffic.data.bytesOut > bytesOut + bytes);
    cluster.runFor(cluster.random.pick([0, 30, 300]));
    this.#failed = node;
    node.crash();
    cluster.runUntil("the failover ends", () => isAcknowledged && !this.#leads(node));
    cluster.writeAll("large", this.#sizes);
    this.#drainLinks();
    const repair = (): void => {
      node.start();
      cluster.runUntil("the repair ends", () => node.isReady && cluster.isInSync("large", node));
    };
    this.#check("repair", repair);
  }

  #leads({ id }: SimNode): boolean {
    return this.cluster.slotsOf("large").some((slot) => this.cluster.image.isLedBy(slot, id));
  }
}

/** Runs one seed and returns its figures. Throws on a violation. */
export function simulate(seed: number, overrides: Overrides = {}, trace: Trace = null) {
  const random = new SimRandom(seed);
  const parameters = drawParameters(random, overrides);
  trace?.(JSON.stringify(parameters));
  const run = new Run(random, parameters, trace);
  run.writeAndRead();
  run.failOverAndRepair();
  const { traceHash, now } = run.cluster.clock;
  return { traceHash, topology: parameters.topology, virtualMs: Math.round(now), ...run.totals };
}
