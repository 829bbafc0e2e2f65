// The capacity model (docs/capacity.md). On a saturated node, each role costs a thread a fixed amount
// of CPU per batch, record and byte. CPU is in microseconds throughout.

import type { BatchShape } from "../load/bursts.ts";

/** The threads whose CPU grows with the load. */
export const loadedThreads = ["data", "storage", "other"] as const;
export const threads = [...loadedThreads, "control"] as const;
export type Thread = (typeof threads)[number];

export const units = ["batch", "record", "byte"] as const;
/** Either units per batch or microseconds per unit. */
export type PerUnit = Record<(typeof units)[number], number>;

/**
 * The batches that the model is fitted to. Each stresses one unit. They are below the size from which
 * a node saves a copy, so the model errs on the safe side for larger ones.
 */
export const probes: Readonly<Record<keyof PerUnit, BatchShape>> = {
  batch: { recordsPerBatch: 1, recordBytes: 100 },
  record: { recordsPerBatch: 4_000, recordBytes: 1 },
  byte: { recordsPerBatch: 1, recordBytes: 40_000 },
};

/** The batches that the model is checked against. They are not used for fitting. */
export const checkLoad: BatchShape = { recordsPerBatch: 148, recordBytes: 100 };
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

/** Each role as a weighted sum of measurements. */
const roleWeights = {
  leader: { "rf3.leader": 1 },
  follower: { "rf3.others": 1 },
  // Sending to a third replica costs what it costs an ordinary leader.
  coordinator: { "coordinator.leader": 1, "rf3.leader": 1, "rf2.leader": -1 },
  consumer: { "consumed.leader": 1, "rf3.leader": -1 },
} as const;
export type Role = keyof typeof roleWeights;

const batchHeaderBytes = 61;
const recordOverheadBytes = 9;

export function unitsOf({ recordsPerBatch, recordBytes }: BatchShape): PerUnit {
  const byte = batchHeaderBytes + recordsPerBatch * (recordBytes + recordOverheadBytes);
  return { batch: 1, record: recordsPerBatch, byte };
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

function cpuOf(costs: PerUnit, amounts: PerUnit): number {
  return sum(units.map((unit) => costs[unit] * amounts[unit]));
}

/** Non-negative least squares, by coordinate descent. */
function fit(samples: readonly { amounts: PerUnit; cpu: number }[]): PerUnit {
  const costs = { batch: 0, record: 0, byte: 0 };
  for (let pass = 0; pass < 300; pass += 1)
    for (const unit of units) {
      const slope = sum(
        samples.map(({ amounts, cpu }) => amounts[unit] * (cpu - cpuOf(costs, amounts))),
      );
      costs[unit] = Math.max(
        0,
        costs[unit] + slope / sum(samples.map(({ amounts }) => amounts[unit] ** 2)),
      );
    }
  return costs;
}

export class CapacityModel {
  readonly #measured: (figure: string) => number;

  /** `measured` returns the CPU per batch on three nodes, named `LAYOUT.NODE.PROBE.THREAD`. */
  constructor(measured: (figure: string) => number) {
    this.#measured = measured;
  }

  costsOf(role: Role, thread: Thread): PerUnit {
    return fit(
      units.map((probe) => ({
        amounts: unitsOf(probes[probe]),
        cpu: sum(
          Object.entries(roleWeights[role]).map(
            ([source, weight]) => weight * this.#measured(`${source}.${probe}.${thread}`),
          ),
        ),
      })),
    );
  }

  /** The CPU that one batch with three replicas takes on all nodes together. */
  batchCpu(thread: Thread, strategy: Strategy, shape: BatchShape, consumers = 0): number {
    const cpu = (role: Role): number => cpuOf(this.costsOf(role, thread), unitsOf(shape));
    const produce =
      strategy === "per_partition"
        ? cpu("leader") + 2 * cpu("follower")
        : cpu("coordinator") + 3 * cpu("follower");
    return produce + consumers * cpu("consumer");
  }

  /** The records per second that each node of a balanced cluster leads when its data thread is full. */
  ceiling(strategy: Strategy, shape: BatchShape, consumers = 0): number {
    return (shape.recordsPerBatch * 1e6) / this.batchCpu("data", strategy, shape, consumers);
  }
}
