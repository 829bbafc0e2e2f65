// Planted bugs in mirrored topics.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const tests = "test/sim/broker/mirror.test.ts";

export const mirrorBugs: readonly PlantedBug[] = [
  {
    name: "mirror-appends-anywhere",
    description: "a mirrored batch is appended although the log does not end at its offset",
    edits: [
      [
        "src/core/broker/api/00_produce.ts",
        "expectedEnd !== none &&",
        "!isMirrored && expectedEnd !== none &&",
      ],
    ],
    violation: /M1/,
    overrides: { nodes: 1, faults: "", workloads: "mirror" },
  },
  {
    name: "mirror-drops-markers",
    description:
      "a mirrored marker becomes an empty batch, which librdkafka's position never passes",
    edits: [["src/wire/mirrored_batches.ts", "else if (isMarker)", "else if (false)"]],
    violation: /M4/,
    overrides: { nodes: 1, faults: "", workloads: "mirror" },
  },
];

export const scriptedMirrorBugs: readonly ScriptedBug[] = [
  {
    name: "marker-in-mirrored-topic",
    description: "a transaction marker takes an offset of a mirrored topic",
    edits: [
      [
        "src/core/coordinator/transaction/marker_writer.ts",
        "image.slotTopic(slot)?.isMirrored === true",
        "image === null",
      ],
    ],
    test: [tests, "leaves no marker"],
    violation: /\+ +1,/,
  },
  {
    name: "lone-empty-batch-for-kafka-go",
    description: "kafka-go gets a response with only an empty batch, and reads the log again",
    edits: [
      ["src/core/broker/fetch/fetches.ts", "job.acceptsLoneEmptyBatch ||", "job !== null ||"],
    ],
    test: [tests, "neither rewind a client"],
    violation: /\+ +5,/,
  },
];
