// Failures of the controller, the log and a queue's loaded state, for tests on the scripted cluster.

import { spyOn } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeOwner } from "../../../src/limits/memory_plan.ts";
import { workPerTick } from "../../../src/limits/work_queue.ts";
import type { ScriptedNode } from "../scripted.ts";

/** Makes the node's metadata commands time out, if their JSON matches. */
export function failProposals({ node: { broker } }: ScriptedNode, pattern: RegExp) {
  const propose = broker.propose.bind(broker);
  const result = { code: ErrorCode.REQUEST_TIMED_OUT, message: "no controller" };
  return spyOn(broker, "propose").mockImplementation((command, done) =>
    pattern.test(JSON.stringify(command))
      ? done({ kind: "rejected", result } as never)
      : propose(command, done),
  );
}

/** As after a failed save. */
export function dropStates(node: ScriptedNode): void {
  const { broker } = node.node;
  broker.begin(node);
  for (const loaded of [...broker.shares.loaded.all()])
    loaded.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
}

/** Makes the node's costly work wait for the next tick. */
export function useUpTick({ node }: ScriptedNode): void {
  node.broker.work.run(nodeOwner, {}, workPerTick, () => {});
}

export function loadedCountOf({ node }: ScriptedNode): number {
  return [...node.broker.shares.loaded.all()].length;
}
