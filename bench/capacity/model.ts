// The capacity model (docs/capacity.md). A thread's CPU is its idle cost plus, for each role of its
// node, a cost per wakeup, batch, record and byte. CPU is in microseconds per second throughout.

export const threads = ["data", "storage", "control", "other"] as const;
export type Thread = (typeof threads)[number];

export const units = ["wakeup", "batch", "record", "byte"] as const;
/** Either units per second or microseconds per unit. */
export type PerUnit = Record<(typeof units)[number], number>;

/** A fixed offered load on one leader. Each burst is a series of one-batch requests to a partition. */
export interface Load {
  readonly burstsPerSecond: number;
  readonly batchesPerBurst: number;
  readonly recordsPerBatch: number;
  readonly recordBytes: number;
}

/** The loads that the model is fitted to. Each stresses one unit. */
export const probes: Readonly<Record<keyof PerUnit, Load>> = {
  wakeup: { burstsPerSecond: 100, batchesPerBurst: 1, recordsPerBatch: 1, recordBytes: 100 },
  batch: { burstsPerSecond: 100, batchesPerBurst: 32, recordsPerBatch: 1, recordBytes: 100 },
  record: { burstsPerSecond: 100, batchesPerBurst: 1, recordsPerBatch: 12_000, recordBytes: 1 },
  byte: { burstsPerSecond: 100, batchesPerBurst: 1, recordsPerBatch: 1, recordBytes: 120_000 },
};

/** The load on every node that the model is checked against. It is not used for fitting. */
export const checkLoad: Load = {
  burstsPerSecond: 30,
  batchesPerBurst: 4,
  recordsPerBatch: 148,
  recordBytes: 100,
};
export const clusterSizes = [3, 5, 10] as const;
export type Strategy = "per_partition" | "per_record_coordinator";

/** Three replicas on three nodes leave no node to be a coordinator-only leader. */
export function strategiesOn(nodes: number): Strategy[] {
  return nodes > 3 ? ["per_partition", "per_record_coordinator"] : ["per_partition"];
}

/** The one-partition topics on three nodes that separate the roles. */
export const layouts = {
  rf3: { replicas: 3, strategy: "per_partition", hasConsumer: false },
  rf2: { replicas: 2, strategy: "per_partition", hasConsumer: false },
  coordinator: { replicas: 2, strategy: "per_record_coordinator", hasConsumer: false },
  consumed: { replicas: 3, strategy: "per_partition", hasConsumer: true },
} as const;

/** Each role as a weighted sum of measurements. The weights add up to 0, which removes idle CPU. */
const roleWeights = {
  leader: { "rf3.leader": 1, idle: -1 },
  follower: { "rf3.others": 1, idle: -1 },
  // Sending to a third replica costs what it costs an ordinary leader.
  coordinator: { "coordinator.leader": 1, "rf3.leader": 1, "rf2.leader": -1, idle: -1 },
  consumer: { "consumed.leader": 1, "rf3.leader": -1 },
} as const;
export type Role = keyof typeof roleWeights;

const batchHeaderBytes = 61;
const recordOverheadBytes = 9;

export function ratesOf(load: Load): PerUnit {
  const batch = load.burstsPerSecond * load.batchesPerBurst;
  const record = batch * load.recordsPerBatch;
  const byte = batch * batchHeaderBytes + record * (load.recordBytes + recordOverheadBytes);
  return { wakeup: load.burstsPerSecond, batch, record, byte };
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

function cpuOf(costs: PerUnit, rates: PerUnit): number {
  return sum(units.map((unit) => costs[unit] * rates[unit]));
}

/** Non-negative least squares, by coordinate descent. */
function fit(samples: readonly { rates: PerUnit; cpu: number }[]): PerUnit {
  const costs = { wakeup: 0, batch: 0, record: 0, byte: 0 };
  for (let pass = 0; pass < 300; pass += 1)
    for (const unit of units) {
      const slope = sum(samples.map(({ rates, cpu }) => rates[unit] * (cpu - cpuOf(costs, rates))));
      costs[unit] = Math.max(
        0,
        costs[unit] + slope / sum(samples.map(({ rates }) => rates[unit] ** 2)),
      );
    }
  return costs;
}

export class CapacityModel {
  readonly #measured: (figure: string) => number;

  /** `measured` returns the three-node figures `idle.THREAD` and `LAYOUT.NODE.PROBE.THREAD`. */
  constructor(measured: (figure: string) => number) {
    this.#measured = measured;
  }

  idleCpu(thread: Thread): number {
    return this.#measured(`idle.${thread}`);
  }

  costsOf(role: Role, thread: Thread): PerUnit {
    const cpu = (source: string, probe: string): number =>
      source === "idle" ? this.idleCpu(thread) : this.#measured(`${source}.${probe}.${thread}`);
    return fit(
      units.map((probe) => ({
        rates: ratesOf(probes[probe]),
        cpu: sum(
          Object.entries(roleWeights[role]).map(([source, weight]) => weight * cpu(source, probe)),
        ),
      })),
    );
  }

  /** The CPU of one node in a balanced cluster with three replicas, where each node leads `rates`. */
  nodeCpu(thread: Thread, strategy: Strategy, rates: PerUnit, consumers = 0): number {
    const cpu = (role: Role): number => cpuOf(this.costsOf(role, thread), rates);
    const produce =
      strategy === "per_partition"
        ? cpu("leader") + 2 * cpu("follower")
        : cpu("coordinator") + 3 * cpu("follower");
    return this.idleCpu(thread) + produce + consumers * cpu("consumer");
  }

  /** The records per second that each node leads when a load of this shape fills its data thread. */
  ceiling(strategy: Strategy, rates: PerUnit, consumers = 0): number {
    const idle = this.idleCpu("data");
    return (
      (rates.record * (1e6 - idle)) / (this.nodeCpu("data", strategy, rates, consumers) - idle)
    );
  }
}
