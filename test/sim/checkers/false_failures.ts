// Without a failure, only a planned move opens an epoch (X1). However slow or distant its links are, no
// node is fenced or marked as isolated, and no leader resigns.

import type { Cluster, Observer } from "../cluster.ts";
import { fail } from "../violation.ts";

/** `hasFailed` says whether a fault may have affected the node. */
export function checkFalseFailures(
  { image }: Cluster,
  hasFailed: (node: number) => boolean,
): Observer {
  return {
    onLog({ id }, _level, event) {
      if (event === "leader-resigning" && !hasFailed(id))
        fail(`X1: a leader on node ${id} resigned`);
    },
    onCommitted() {
      for (const { node, state, isIsolated } of image.nodes()) {
        if (hasFailed(node)) continue;
        if (isIsolated) fail(`X1: node ${node} was marked as isolated`);
        if (state === "fenced") fail(`X1: node ${node} was fenced`);
      }
    },
  };
}
