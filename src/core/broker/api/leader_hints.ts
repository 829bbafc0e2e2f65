// Leader hints in error responses (KIP-951), which let a client go straight to the new leader
// without a Metadata request.

import { type LeaderEpoch, type NodeId, none, type None, type Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Address, addressOf } from "./admin.ts";
import type { Environment } from "../../partition/partition.ts";

export interface LeaderHint {
  readonly leaderId: NodeId | None;
  readonly leaderEpoch: LeaderEpoch | None;
}

export const noHint: LeaderHint = { leaderId: none, leaderEpoch: none };

export function hintOf(broker: Environment, slot: Slot): LeaderHint {
  const { image } = broker;
  // The topic may have been deleted in the meantime.
  if (image.slotTopic(slot) === undefined) return noHint;
  return { leaderId: image.leaderOf(slot), leaderEpoch: image.epochOf(slot) };
}

type Endpoint = Address & { readonly nodeId: NodeId };

/** The addresses of the hinted leaders, without duplicates. */
export function endpointsOf(
  broker: Environment,
  call: Call,
  hints: Iterable<LeaderHint>,
): readonly Endpoint[] {
  const leaders = new Set<NodeId>();
  for (const { leaderId } of hints) if (leaderId !== none) leaders.add(leaderId);
  const endpoints: Endpoint[] = [];
  for (const nodeId of leaders) {
    const node = broker.image.nodeOf(nodeId);
    const address = node && addressOf(broker, call, node);
    if (address) endpoints.push({ nodeId, ...address });
  }
  return endpoints;
}
