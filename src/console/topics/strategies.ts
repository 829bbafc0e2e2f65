// Names and explanations of the copyset strategies.

import type { CopysetStrategy } from "../../contracts/log/copyset.ts";

export const strategies = new Map(
  Object.entries({
    per_partition: {
      label: "Per partition",
      explanation: "Every record of a partition is stored on the same nodes, like in Kafka.",
    },
    per_record_hybrid: {
      label: "Hybrid",
      explanation:
        "The leader stores every record. The other nodes take turns, one block of offsets at a time.",
    },
    per_record_coordinator: {
      label: "Coordinator",
      explanation:
        "The leader only assigns offsets. The other nodes take turns storing blocks of offsets.",
    },
  } satisfies Record<CopysetStrategy, unknown>),
);

export function strategyLabel(strategy: string): string {
  return strategies.get(strategy)?.label ?? strategy;
}
