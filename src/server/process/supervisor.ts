// Under `pyralog dev`, the node has an IPC channel to its supervisor. The supervisor uses it to
// simulate network partitions, and the node stops when it closes.

import { nodeId, type NodeId } from "../../base/ids.ts";

export interface Supervised {
  /** Simulates a network partition from exactly these nodes. */
  isolate(nodes: ReadonlySet<NodeId>): void;
  stop(): Promise<void>;
}

/** Does nothing if the process has no IPC channel. */
export function attachSupervisor(node: Supervised): void {
  if (process.send === undefined) return;
  process.on("message", (message: unknown) => {
    if (typeof message !== "object" || message === null || !("blockedPeers" in message)) return;
    const { blockedPeers } = message;
    if (Array.isArray(blockedPeers))
      node.isolate(new Set(blockedPeers.map((each) => nodeId(Number(each)))));
  });
  process.on("disconnect", () => void node.stop());
}
