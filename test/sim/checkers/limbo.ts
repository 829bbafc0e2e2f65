// At durability "os" a power failure can lose acknowledged batches. The node must enter limbo
// before it serves again, or a recovery would treat its missing batches as never committed.

import type { SimNode } from "../node/node.ts";
import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

export function checkLimbo({ cluster: { image }, parameters }: Scenario): Checker {
  if (parameters.durability !== "os" || parameters.replicationFactor === 1) return {};
  const unreported = new Set<SimNode>();
  return {
    onLog(node, _, event) {
      if (event === "start" && node.lostPageCache && node.drive.log.staged > 0)
        unreported.add(node);
    },
    onCommitted() {
      for (const node of unreported) if (image.nodeOf(node.id)?.isLimbo) unreported.delete(node);
    },
    onOutcome({ machine }, outcome) {
      if (outcome.kind === "register" && outcome.result.code === 0 && unreported.has(machine))
        fail(`node ${machine.id} skipped limbo after a power failure`);
    },
  };
}
