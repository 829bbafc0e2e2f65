// Who leads a partition, told beside the error to a client that asked the wrong node (KIP-951): it
// goes there at once, without asking for metadata first.

import { type LeaderEpoch, type NodeId, none, type None, type Slot } from "../../../base/ids.ts";
import type { Call } from "../../../base/node_contract.ts";
import { type Address, addressOf } from "./admin.ts";
import type { Broker } from "../broker.ts";

export interface LeaderHint {
  readonly leaderId: NodeId | None;
  readonly leaderEpoch: LeaderEpoch | None;
}

export const noHint: LeaderHint = { leaderId: none, leaderEpoch: none };

export function hintOf(broker: Broker, slot: Slot): LeaderHint {
  const { image } = broker;
  // The topic may have gone meanwhile.
  if (image.slotTopic(slot) === undefined) return noHint;
  return { leaderId: image.leaderOf(slot), leaderEpoch: image.epochOf(slot) };
}

type Endpoint = Address & { readonly nodeId: NodeId };

/** Addresses of all leaders that were hinted at, each once. */
export function endpointsOf(
  broker: Broker,
  call: Call,
  hints: Iterable<LeaderHint>,
): readonly Endpoint[] {
  const leaders = new Set<NodeId>();
  for (const { leaderId } of hints) if (leaderId !== none) leaders.add(leaderId);
  const found: Endpoint[] = [];
  for (const nodeId of leaders) {
    const node = broker.image.nodeOf(nodeId);
    if (node !== undefined) found.push({ nodeId, ...addressOf(broker, call, node) });
  }
  return found;
}
