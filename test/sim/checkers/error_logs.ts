// A node may log an error only if an injected fault explains it.

import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { uncleanTopic } from "../workloads/unclean_elections.ts";

/** Operations that fail during a fault and are retried. */
const transientErrors = ["snapshot-failed", "remote-storage-failed", "coordinator-log-unreadable"];
const possibleLossErrors = ["records-may-be-lost", "producers-incomplete"];

export function checkErrorLogs(scenario: Scenario): Checker {
  // After a boot that never registered, the controller must assume that the power was cut
  // (`possibleLoss` in plan_nodes.ts). Only the log lines are excused, not a loss.
  let isLossSuspected = false;
  return {
    onLog(node, level, event, fields) {
      const describe = (): string =>
        `node ${node.id} logged ${level} ${event} ${JSON.stringify(fields)}`;
      scenario.trace?.(describe());
      if (event === "start" && scenario.parameters.durability === "os")
        isLossSuspected ||=
          node.drive.bootCount > (scenario.cluster.image.nodeOf(node.id)?.bootCount ?? Infinity);
      if (isLossSuspected && possibleLossErrors.includes(event)) return;
      // An unclean election gives up records (ADR 63).
      const isUnclean = "topic" in fields && fields.topic === uncleanTopic;
      if (isUnclean && [...possibleLossErrors, "records-lost"].includes(event)) return;
      if (event === "remote-read-failed" && "bucketFaults" in scenario.counters) return;
      if (event === "peer-checksum-mismatch" && "bitFlips" in scenario.counters) return;
      if (transientErrors.includes(event) && scenario.hasFaults) return;
      scenario.checkDurable(level !== "error", describe);
    },
  };
}
