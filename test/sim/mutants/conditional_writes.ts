// Planted bugs in conditional writes.

import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import type { PlantedBug } from "./plant.ts";

const folder = "src/core/partition/keys";
const ledger = { workloads: "", conditionalWrites: 1, durability: "fsync", nodes: 3 };

export const conditionalWriteBugs: readonly PlantedBug[] = [
  ...copysetStrategies.map(
    (strategy): PlantedBug => ({
      name: `new-leader-trusts-its-empty-key-table-${strategy.replaceAll("_", "-")}`,
      description: "a new leader takes a key that is not in its table for unchanged",
      edits: [
        [`${folder}/recent_keys.ts`, "{ from: end, exactFrom: end }", "{ from: 0, exactFrom: 0 }"],
      ],
      violation: /V1:/,
      overrides: { ...ledger, nodes: 5, strategy, faults: "crash" },
    }),
  ),
  {
    name: "uncommitted-record-is-no-conflict",
    description: "two writes with one version pass while the first is not committed",
    edits: [
      [
        `${folder}/key_versions.ts`,
        "offset: finding } : undecided",
        "offset: finding } : unchanged",
      ],
    ],
    violation: /V1:/,
    overrides: { ...ledger, faults: "" },
  },
  {
    name: "full-key-table-forgets-silently",
    description: "the table drops its older keys, and still claims to cover their offsets",
    edits: [
      [
        `${folder}/recent_keys.ts`,
        "Math.max(this.#coverage.exactFrom, offset)",
        "this.#coverage.exactFrom",
      ],
    ],
    violation: /V1:/,
    overrides: { ...ledger, faults: "", portions: "small" },
  },
  {
    name: "old-version-is-a-conflict",
    description: "the leader reports a conflict instead of reading the log",
    edits: [[`${folder}/recent_keys.ts`, '? "removed" : "unknown"', '? "removed" : "removed"']],
    violation: /V2:/,
    overrides: { ...ledger, faults: "crash" },
  },
];
