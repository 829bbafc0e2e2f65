// Planted bugs in the erasure of keys.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const filter = "src/server/background/chunks/record_filter.ts";
const folder = "src/core/partition/erasure";

export const erasureBugs: readonly PlantedBug[] = [
  {
    name: "any-record-erases",
    description: "the pass of an erasable topic maps every key, like a compaction",
    edits: [
      [
        "src/core/partition/compaction/pass.ts",
        "mapsMarkersOnly: this.#erases",
        "mapsMarkersOnly: false",
      ],
    ],
    violation: /F1:/,
  },
  {
    name: "marker-erases-itself",
    description: "a pass removes a key's last marker together with its records",
    edits: [[filter, "latest > offset ||", "latest >= offset ||"]],
    violation: /F2:/,
  },
  {
    name: "first-page-ignores-marker",
    description: "a read of a key stops at a marker only if the same response has it",
    edits: [["src/core/partition/keys/key_fetch.ts", "if (marker !== null) {", "if (false) {"]],
    violation: /F3:/,
  },
  {
    name: "rebuilt-markers-lose-their-bit",
    description: "a batch of markers that loses one of them becomes a batch of null values",
    edits: [
      [
        "src/wire/batch.ts",
        "& ~Attribute.codecMask) | codec",
        "& ~Attribute.codecMask & (options.checksum ? 0xff : 0xffff)) | codec",
      ],
    ],
    violation: /F4:/,
  },
  {
    name: "erased-before-the-merge",
    description: "a node confirms an erasure although its store has missed the deadline",
    edits: [
      [`${folder}/replica_checks.ts`, "ownWall - effects.disk.erasureOverdueMs()", "ownWall"],
    ],
    violation: /F5:.*segment/,
    overrides: { actions: 120, bucket: 0, transactions: 0, retention: 0 },
  },
  {
    name: "erased-while-a-node-is-offline",
    description: "only the nodes that are online confirm an erasure",
    edits: [
      [
        `${folder}/replica_checks.ts`,
        "[...this.#env.image.nodes()]",
        "[...this.#env.image.nodes()].filter(({ state }) => !isOffline(state))",
      ],
    ],
    violation: /F5:/,
    overrides: { actions: 120, bucket: 0, transactions: 0, retention: 0 },
  },
  {
    name: "erased-before-the-cleanup",
    description: "an erasure is complete while the bucket has the replaced objects",
    edits: [
      [`${folder}/bucket_checks.ts`, "if (result.cluster === null) return null;", "return null;"],
    ],
    violation: /F5:.*chunks\//,
    overrides: { bucket: 1, retention: 0, snapshotRetentionMs: 30_000 },
  },
  {
    name: "writer-can-erase",
    description: "a marker needs only Write",
    edits: [
      ["src/core/broker/produce/erasure_checks.ts", '["Delete", "Topic"', '["Write", "Topic"'],
    ],
    violation: /F6:/,
  },
];

export const scriptedErasureBugs: readonly ScriptedBug[] = [
  {
    name: "last-object-keeps-erased-records",
    description: "the object in which the prefix ends stays in the bucket",
    edits: [["src/core/partition/tiered_storage/uploader.ts", "|| old.end <= end", "|| true"]],
    violation: /Received: "chunks\//,
    test: ["test/sim/broker/erasure.test.ts", "the object in which a pass ends"],
  },
];
