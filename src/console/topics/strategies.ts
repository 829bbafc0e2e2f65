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
        "The leader stores every record. The other replicas rotate with each block of offsets.",
    },
    per_record_coordinator: {
      label: "Coordinator",
      explanation:
        "The leader only assigns offsets. Each block is stored on a rotating copyset of the other nodes.",
    },
  } satisfies Record<CopysetStrategy, unknown>),
);

export function strategyLabel(strategy: string): string {
  return strategies.get(strategy)?.label ?? strategy;
}
