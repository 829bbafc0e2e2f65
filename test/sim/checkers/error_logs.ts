// A node may log an error only if an injected fault explains it.

import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";

/** Operations that fail during a fault and are retried. */
const transientErrors = ["snapshot-failed", "group-log-unreadable"];

export function checkErrorLogs(scenario: Scenario): Checker {
  return {
    onLog(node, level, event, fields) {
      const describe = (): string =>
        `node ${node.id} logged ${level} ${event} ${JSON.stringify(fields)}`;
      scenario.trace?.(describe());
      if (event === "peer-checksum-mismatch" && "bitFlips" in scenario.counters) return;
      scenario.checkDurable(level !== "error" || transientErrors.includes(event), describe);
    },
  };
}
