// `pyralog dev` holds a node: it has a channel to the process, by which it may cut the node off from
// others, and with which the node ends.

import { nodeId, type NodeId } from "../../base/ids.ts";

export interface Held {
  /** Silence between this node and these, and none with others. */
  cut(nodes: ReadonlySet<NodeId>): void;
  stop(): Promise<void>;
}

/** Without a holder nothing happens. */
export function obeyHolder(node: Held): void {
  if (process.send === undefined) return;
  process.on("message", (message: unknown) => {
    if (typeof message !== "object" || message === null || !("cut" in message)) return;
    const { cut } = message;
    if (Array.isArray(cut)) node.cut(new Set(cut.map((each) => nodeId(Number(each)))));
  });
  process.on("disconnect", () => void node.stop());
}
