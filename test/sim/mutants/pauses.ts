// Planted bugs in the handling of false alarms: deposed leaders, returning leaderships and timeouts.

import type { ScriptedBug } from "./plant.ts";

const appends = "src/core/partition/deposed_appends.ts";
const clusterTests = "test/sim/broker/pauses.system.test.ts";

export const pauseBugs: readonly ScriptedBug[] = [
  {
    name: "deposed-leader-fails-at-once",
    description:
      "a deposed leader rejects a batch that its successor recovers, so it is stored twice",
    edits: [["src/core/partition/pending_append.ts", "waiter.afterSeal === undefined", "true"]],
    test: [clusterTests, "a batch that its successor recovered .per_partition"],
    violation: /\+ +"errorCode": 6/,
  },
  {
    name: "deposed-leader-ignores-end",
    description: "a deposed leader acknowledges a batch beyond the end of its epoch",
    edits: [[appends, "containing.epoch === waiting.epoch", "true"]],
    test: [clusterTests, "its successor did not recover"],
    violation: /\+ +"errorCode": 0/,
  },
  {
    name: "deposed-leader-ignores-loss",
    description: "a deposed leader acknowledges a batch of an epoch that may have lost data",
    edits: [[appends, "|| containing.lossPossible", ""]],
    test: ["test/sim/broker/deposed_appends.test.ts", "may have lost data"],
    violation: /Received: "committed discarded"/,
  },
  {
    name: "leader-changes-twice",
    description: "a leadership returns while consumers still validate the previous epoch",
    edits: [["src/core/metadata/image/epoch_age.ts", "epoch === 1 ||", "true ||"]],
    test: ["test/sim/broker/leadership_return.test.ts", "waits for the epoch to settle"],
    violation: /moved too early/,
  },
  {
    name: "leaderships-stay-away",
    description: "a node that paused waits for the periodic election to lead again",
    edits: [
      [
        "src/core/controller/cluster_membership.ts",
        "this.#returns.onNodeChange(node, record);",
        "",
      ],
    ],
    test: [clusterTests, "return within 7 s .per_partition"],
    violation: /\+ +15,/,
  },
  {
    name: "mostly-paused-node-leads",
    description: "a node that is paused most of the time keeps its longer timeout",
    edits: [["src/core/controller/failure_detector.ts", "if (isMostlyPaused)", "if (false)"]],
    test: ["src/core/controller/failure_detector.test.ts", "between pauses"],
    violation: /Expected: 250/,
  },
  {
    name: "busy-node-is-dead",
    description: "a paused process is fenced although its machine responds",
    edits: [["src/core/controller/cluster_membership.ts", "else this.#pollHost(node);", ""]],
    test: [clusterTests, "no process of 3"],
    violation: /expect\(fenced\)/,
  },
  {
    name: "dead-machine-gets-grace",
    description: "an acknowledgment from before a power loss delays the failover",
    edits: [["src/core/controller/cluster_membership.ts", " && this.#late.has(node)", ""]],
    test: [clusterTests, "detect a power loss$"],
    violation: /Received: 3\d\d/,
  },
  {
    name: "every-pause-fences",
    description: "a node that only paused keeps the short timeout",
    edits: [["src/core/controller/failure_detector.ts", "2 * health.pauseMs", "0"]],
    test: [clusterTests, "only the first of several .* .a voter"],
    violation: /expect\(fenced\)/,
  },
];
