// Nodes come, fall silent, return and go. Each time partitions find other homes in the same entry.

import {
  type Command,
  isAway,
  isLeaving,
  type NodeState,
  nodeStates,
  type OutcomeOf,
  type Verdict,
} from "../../../base/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { memberId, type NodeId, ticket } from "../../../base/ids.ts";
import type { Random } from "../../../base/random.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import type { ClusterImage, Node } from "../image/image.ts";
import { requorumed, widened } from "./plan_partitions.ts";
import type { SettledNode } from "../placement/placement.ts";
import { settle } from "./assignment.ts";
import { done, type Plan, refusal } from "./plan_result.ts";

/** What this version may write and read. */
export const featureLevelMax = 1;

type CommandOf<K extends Command["kind"]> = Extract<Command, { kind: K }>;

/**
 * What is on nodes that leave, or have left, follows to the new homes, however many partitions that
 * are. `nodes`: all of them, as they will be.
 */
function gathers(image: ClusterImage, nodes: readonly SettledNode[]): readonly MetadataRecord[] {
  const staying = new Set<NodeId>();
  for (const { node, state } of nodes) if (!isLeaving(state)) staying.add(node);
  const leaving = image.nodesInRows().filter((node) => !staying.has(node));
  return leaving.length === 0 ? [] : [{ kind: "gather", nodes: leaving, topics: [] }];
}

function nodesBut(image: ClusterImage, node: NodeId): readonly Node[] {
  return [...image.nodes()].filter((each) => each.node !== node);
}

export function planRegister(
  image: ClusterImage,
  command: CommandOf<"register">,
  random: Random,
): Plan<OutcomeOf<CommandOf<"register">>> {
  if (image.clusterId !== "" && image.clusterId !== command.clusterId) {
    return refusedRegistration(
      `the metadata belongs to cluster ${image.clusterId}, the node to ${command.clusterId}`,
    );
  }
  const { node, host, port, peerHost, peerPort, dataPort, rack, life, starts } = command;
  // What it holds was given to it under that number: under another one nobody would find it.
  const owner = nodesBut(image, node).find((each) => each.memberId === command.diskId);
  if (owner !== undefined) {
    return refusedRegistration(
      `the data directory belongs to node ${owner.node}, not to node ${node}: set server.node_id = ${owner.node}`,
    );
  }
  if (image.nodeOf(node)?.life === life)
    return { records: [], outcome: { kind: "register", verdict: done } };
  const records: MetadataRecord[] = [];
  if (image.clusterId === "") {
    records.push({ kind: "cluster", clusterId: command.clusterId });
    records.push({ kind: "feature-level", level: featureLevelMax });
  }
  const message = rolledBack(image, command);
  const lost = lostBy(image, command, message !== null);
  const isLimbo = lost !== "nothing";
  records.push({
    kind: "register",
    ...{ node, host, port, peerHost, peerPort, dataPort, rack, life, starts },
    memberId: memberId(command.diskId),
    ticket: ticket(command.ticket),
    isLimbo,
    keptSynced: lost === "unsynced",
  });
  // Partitions without a leader, or with rows on nodes that are away, may have waited for it.
  const others = nodesBut(image, node);
  if (others.length > 0) {
    const known = image.nodeOf(node)?.state ?? "active";
    const fresh = { node, rack, state: stateAfter.unfence[known], isLimbo };
    const nodes = [...others, fresh];
    records.push(...settle(image, nodes, random).moves, ...gathers(image, nodes));
    // The configuration of nodes may have changed with their restart.
    records.push(...requorumed(image, image.configs), ...widened(image, nodes));
  }
  return { records, outcome: { kind: "register", verdict: { code: ErrorCode.NONE, message } } };
}

function refusedRegistration(message: string): Plan<OutcomeOf<CommandOf<"register">>> {
  const verdict = { code: ErrorCode.INVALID_REQUEST, message };
  return { records: [], outcome: { kind: "register", verdict } };
}

/** A node that is alone has nobody to pull from: it goes on with what it has. */
function lostBy(
  image: ClusterImage,
  command: CommandOf<"register">,
  isRolledBack: boolean,
): "nothing" | "unsynced" | "all" {
  const known = image.nodeOf(command.node);
  if (nodesBut(image, command.node).length === 0) return "nothing";
  // Whoever had this number before may have had copies.
  if (known === undefined) return image.slotsOn(command.node).length > 0 ? "all" : "nothing";
  const wasLossy = known.isLimbo && !known.keptSynced;
  const isOther = known.memberId !== command.diskId;
  if (command.isLossy || isRolledBack || wasLossy || isOther) return "all";
  if (known.isLimbo) return "unsynced";
  return command.lostCache && hasUnsynced(image) ? "unsynced" : "nothing";
}

function hasUnsynced(image: ClusterImage): boolean {
  for (const { durability } of image.topics()) if (durability === "os") return true;
  return false;
}

/**
 * A disk that was started less often, or holds less, than the metadata knows was put back to an
 * older state: nothing on the disk itself can tell. The node goes on with what it has and says so.
 */
function rolledBack(image: ClusterImage, command: CommandOf<"register">): string | null {
  const known = image.nodeOf(command.node);
  if (known === undefined || known.memberId !== command.diskId) return null;
  if (command.starts > known.starts && command.ticket >= known.ticket) return null;
  const starts = `start ${command.starts} after start ${known.starts}`;
  const tickets = `ticket ${command.ticket} after ticket ${known.ticket}`;
  return `the disk was put back to an older state: ${starts}, ${tickets}`;
}

/** The states in the order in which a node was before. */
const stateAfter: Readonly<
  Record<
    "fence" | "unfence" | "give-up" | "drain" | "undrain",
    Readonly<Record<NodeState, NodeState>>
  >
> = {
  fence: {
    ...{ active: "fenced", fenced: "fenced", draining: "retired", retired: "retired" },
    lost: "lost",
  },
  unfence: {
    ...{ active: "active", fenced: "active", draining: "draining", retired: "draining" },
    lost: "active",
  },
  "give-up": {
    ...{ active: "active", fenced: "lost", draining: "draining", retired: "retired" },
    lost: "lost",
  },
  drain: {
    ...{ active: "draining", fenced: "retired", draining: "draining", retired: "retired" },
    lost: "retired",
  },
  undrain: {
    ...{ active: "active", fenced: "fenced", draining: "active", retired: "fenced" },
    lost: "lost",
  },
};

type NodeChange = Partial<Pick<Node, "state" | "isLimbo">>;

/** Records that change a node. Homes first: the state follows when nothing is left to move. */
function changed(
  image: ClusterImage,
  known: Node,
  to: NodeChange,
  random: Random,
): readonly MetadataRecord[] {
  const after = { ...known, ...to };
  const { node, incarnation, state, isLimbo } = after;
  if (state === known.state && isLimbo === known.isLimbo) return [];
  const nodes = [...nodesBut(image, node), after];
  const { moves, isWhole } = settle(image, nodes, random);
  if (!isWhole) return moves;
  const number = nodeStates.indexOf(state);
  const record = { kind: "node-state", node, incarnation, state: number, isLimbo } as const;
  return [...moves, ...gathers(image, nodes), record];
}

/** Of one life of a node: skipped when it has registered anew. */
export function planLife(
  image: ClusterImage,
  { kind, node, incarnation }: CommandOf<"fence" | "unfence" | "give-up" | "repaired">,
  random: Random,
): Plan {
  const known = image.nodeOf(node);
  if (known?.incarnation !== incarnation) return { records: [], outcome: { kind } };
  const to = kind === "repaired" ? { isLimbo: false } : { state: stateAfter[kind][known.state] };
  return { records: changed(image, known, to, random), outcome: { kind } };
}

function unknownNode(node: NodeId): Verdict {
  return refusal(ErrorCode.BROKER_ID_NOT_REGISTERED, `node ${node} is not registered`);
}

/** Of a node, as an operator names it. */
export function planDrain(
  image: ClusterImage,
  { kind, node }: CommandOf<"drain" | "undrain">,
  random: Random,
): Plan {
  const known = image.nodeOf(node);
  if (known === undefined) {
    return { records: [], outcome: { kind, verdict: unknownNode(node) } };
  }
  if (kind === "drain" && nodesBut(image, node).length === 0) {
    const message = `node ${node} is the only one: start another that takes its records first`;
    const verdict = refusal(ErrorCode.INVALID_REQUEST, message);
    return { records: [], outcome: { kind, verdict } };
  }
  const state = stateAfter[kind][known.state];
  return { records: changed(image, known, { state }, random), outcome: { kind, verdict: done } };
}

/** Null: the node may be forgotten. */
export function stillNeeded(
  image: ClusterImage,
  { node, force }: CommandOf<"unregister">,
): Verdict | null {
  const known = image.nodeOf(node);
  if (known === undefined) return unknownNode(node);
  if (!isAway(known.state)) {
    const message = `node ${node} is running: stop it before it is unregistered`;
    return refusal(ErrorCode.INVALID_REQUEST, message);
  }
  const { length } = force ? [] : image.slotsOn(node);
  if (length === 0) return null;
  const has = `node ${node} has copies of ${length} partitions that no other node has taken`;
  const next = "drain it, and wait until it has none; for what only it has, start it again";
  return refusal(ErrorCode.INVALID_REQUEST, `${has}: ${next}, or remove it by force`);
}

export function planUnregister(
  image: ClusterImage,
  command: CommandOf<"unregister">,
  random: Random,
): Plan {
  const { kind, node } = command;
  const verdict = stillNeeded(image, command);
  if (verdict !== null) return { records: [], outcome: { kind, verdict } };
  const others = nodesBut(image, node);
  const { moves } = settle(image, others, random);
  // What only this node had is lost; of the rest the others make new copies.
  const records = [...moves, ...gathers(image, others), { kind: "unregister", node } as const];
  return { records, outcome: { kind, verdict: done } };
}
