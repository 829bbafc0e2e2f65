// Delays and failures for the coordinator tests on the scripted cluster.

import { expect } from "bun:test";
import { slot } from "../../../src/base/ids.ts";
import type { Input } from "../../../src/contracts/host/node_contract.ts";
import { concatBytes } from "../../../src/base/arrays.ts";
import { decodeMessage } from "../../../src/core/partition/peers/peer_messages.ts";
import type { ScriptedCluster, ScriptedNode } from "../scripted.ts";
import { idOf } from "./group_requests.ts";
import { leaderOf, startCluster, TestProducer } from "./transaction_requests.ts";

/** Holds back the transaction messages that `node` sends during `action`, and returns their delivery. */
export function delayMessages(node: ScriptedNode, action: () => unknown): () => void {
  const transmit = node.transmit.bind(node);
  const held: Parameters<typeof transmit>[] = [];
  node.transmit = (to, parts) => {
    if (decodeMessage(concatBytes(parts), slot(0))?.kind === "transaction")
      held.push([to, [concatBytes(parts)]]);
    else transmit(to, parts);
  };
  action();
  node.transmit = transmit;
  expect(held).not.toBeEmpty();
  return () => {
    for (const message of held) transmit(...message);
    node.runUntilIdle();
  };
}

/** Starts three nodes, and picks a partition that the coordinator does not lead. */
export function startWithOtherLeader(protocol: 1 | 2) {
  const cluster = startCluster(3);
  const producer = new TestProducer(cluster, protocol);
  const partition = [0, 1, 2].findIndex((i) => leaderOf(cluster, "t", i) !== producer.coordinator);
  return { cluster, producer, partition };
}

export function failOver({ cluster, settings }: ScriptedNode): void {
  cluster.kill(settings.nodeId);
  cluster.fence(settings.nodeId);
  cluster.tick(500, 50);
}

/** Holds back metadata from the node, and returns a function that delivers it. */
export function delayMetadata(node: ScriptedNode): () => void {
  const step = node.step.bind(node);
  const held: Input[] = [];
  node.step = (input) => (input.kind === "metadata" ? void held.push(input) : step(input));
  return () => {
    node.step = step;
    for (const input of held) step(input);
    node.runUntilIdle();
  };
}

export function deleteTopic(cluster: ScriptedCluster, name = "t"): void {
  cluster.commit({ kind: "delete-topics", topics: [idOf(cluster.node(1), name)] });
  cluster.runUntilIdle();
}
