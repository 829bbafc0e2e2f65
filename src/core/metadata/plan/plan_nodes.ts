// Plans node registration, fencing, draining and removal. The resulting partition moves are part of
// the same log entry.

import {
  type Command,
  isDrained,
  isOffline,
  isLeaving,
  type NodeState,
  nodeStates,
  type OutcomeOf,
  type CommandResult,
} from "../../../contracts/host/commands.ts";
import { hasMember } from "../../../contracts/log/copyset.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { memberId, type NodeId, none, toLogPosition } from "../../../base/ids.ts";
import { isPortionFull, portionOf } from "../../../limits/portions.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import type { ClusterImage } from "../image/image.ts";
import { marksOf, type Node, type NodeMarks, noMarks } from "../image/metadata_view.ts";
import { expandInternalTopics, expandSingleReplicas } from "./plan_expansion.ts";
import { updateWriteQuorums, validateEpochsLeft } from "./plan_partitions.ts";
import { type PlacementNode, storageNodes } from "../placement/node_roles.ts";
import { featureLevelMax, featureLevelMin, mayRaiseOldLevel } from "./plan_features.ts";
import { recordGaps } from "./plan_isr.ts";
import { giveUpRecords } from "./plan_unclean.ts";
import { formatAddress } from "../../../base/address.ts";
import { rebalance } from "./assignment.ts";
import { success, type Plan, errorResult } from "./plan_result.ts";

type CommandOf<K extends Command["kind"]> = Extract<Command, { kind: K }>;

/**
 * Returns one record that starts reassigning all data on leaving or removed nodes. `nodes` is the
 * complete node list after the change.
 */
function reassignFromLeavingNodes(
  image: ClusterImage,
  nodes: readonly PlacementNode[],
): readonly MetadataRecord[] {
  const remaining = new Set<NodeId>();
  for (const { node, state } of nodes) if (!isLeaving(state)) remaining.add(node);
  const leaving = image.nodesInCopysets().filter((node) => !remaining.has(node));
  return leaving.length === 0 ? [] : [{ kind: "start-reassignment", nodes: leaving, topics: [] }];
}

/**
 * Returns the records that move whatever leaving nodes still have, if it can move and is not moving yet.
 * It compares the placements with the nodes' states, so the cause of a difference does not matter.
 */
export function resumeDrains(image: ClusterImage): readonly MetadataRecord[] {
  const nodes = [...image.nodes()];
  const leaving = nodes.filter(({ state }) => isLeaving(state));
  let isPlaced = false;
  let isStranded = false;
  for (const { node } of leaving)
    for (const slot of image.slotsOn(node)) {
      if (hasMember(image.placementOf(slot).table, node)) isPlaced = true;
      else isStranded ||= image.reassignmentOf(slot) === null;
    }
  const moves = isPlaced ? rebalance(image, nodes).moves : [];
  if (moves.length === 0 && !isStranded) return [];
  return [...moves, ...reassignFromLeavingNodes(image, nodes)];
}

function nodesExcept(image: ClusterImage, node: NodeId): readonly Node[] {
  return [...image.nodes()].filter((each) => each.node !== node);
}

export function planRegister(
  image: ClusterImage,
  command: CommandOf<"register">,
): Plan<OutcomeOf<CommandOf<"register">>> {
  if (image.clusterId !== "" && image.clusterId !== command.clusterId) {
    return rejectRegistration(
      `cluster ID mismatch: the cluster has ${image.clusterId}, the node has ${command.clusterId}`,
    );
  }
  const { node, host, port, peerHost, peerPort, dataPort, rack, bootId, bootCount } = command;
  if (command.featureLevelMax < image.featureLevel) {
    return rejectRegistration(
      `the cluster is finalized at feature level ${image.featureLevel}, but version ${command.version} supports only ${command.featureLevelMax}: start a newer version`,
    );
  }
  const machine = command.machine === none ? node : command.machine;
  const { isCoordinatorOnly } = command;
  const conflict =
    findIdConflict(image, command) ?? (isCoordinatorOnly ? findRoleConflict(image, node) : null);
  if (conflict !== null) return rejectRegistration(conflict);
  if (image.nodeOf(node)?.bootId === bootId)
    return { records: [], outcome: { kind: "register", result: success } };
  const records: MetadataRecord[] = [];
  if (image.clusterId === "") {
    const level = Math.min(featureLevelMax, command.featureLevelMax);
    records.push({ kind: "cluster", clusterId: command.clusterId });
    records.push({ kind: "feature-level", level });
  } else if (image.featureLevel < featureLevelMin && mayRaiseOldLevel(image.settings))
    // In one entry with the registration, so a node never serves below the level, whenever it crashes.
    records.push({ kind: "feature-level", level: featureLevelMin });
  const message = detectRollback(image, command);
  const lost = possibleLoss(image, command, message !== null);
  const isLimbo = lost !== "nothing";
  records.push({
    kind: "register",
    node,
    host,
    port,
    peerHost,
    peerPort,
    dataPort,
    rack,
    bootId,
    bootCount,
    machine: command.machine,
    isCoordinatorOnly,
    listeners: command.listeners,
    memberId: memberId(command.diskId),
    version: command.version,
    featureLevelMax: command.featureLevelMax,
    fileDefaults: command.fileDefaults,
    logPosition: toLogPosition(command.logPosition),
    isLimbo,
    isSyncedDataIntact: lost === "unsynced",
    isUnproven: image.nodeCount > 1 && image.nodeOf(node) !== undefined,
  });
  for (const user of command.bootstrapUsers)
    if (image.users.get(user.name) === undefined)
      records.push({ kind: "user", ...user, endedSessions: [] });
  // Leaderless and under-replicated partitions may be able to use this node.
  const otherNodes = nodesExcept(image, node);
  if (otherNodes.length > 0) {
    const existing = image.nodeOf(node)?.state ?? "active";
    const registered = {
      node,
      rack,
      machine,
      state: stateAfter.unfence[existing],
      isLimbo,
      isCoordinatorOnly,
      ...noMarks,
    };
    const nodes = [...otherNodes, registered];
    records.push(...rebalance(image, nodes).moves, ...reassignFromLeavingNodes(image, nodes));
    // Static configs may have changed with the restart.
    records.push(
      ...updateWriteQuorums(image, image.configs),
      ...expandInternalTopics(image, nodes),
      ...expandSingleReplicas(image, nodes),
    );
  }
  return { records, outcome: { kind: "register", result: { code: ErrorCode.NONE, message } } };
}

/** Returns why the node cannot have its ID, or null. */
export function findIdConflict(image: ClusterImage, command: CommandOf<"register">): string | null {
  const { node, machine, diskId, isReplacement } = command;
  return (
    findDiskConflict(image, node, diskId) ??
    (machine === none || machine === node ? null : findMachineConflict(image, command)) ??
    (isReplacement ? null : findReplacementConflict(image, node, diskId))
  );
}

/** Returns an error if the disk is another node's, under whose ID its replicas are recorded. */
export function findDiskConflict(image: ClusterImage, node: NodeId, diskId: string): string | null {
  const holder = nodesExcept(image, node).find((each) => each.memberId === diskId);
  if (holder === undefined) return null;
  return `the data directory belongs to node ${holder.node}, not to node ${node}: set server.node_id = ${holder.node}, or use an empty data directory if this one is a copy`;
}

/** Returns an error if the node is known with another disk, which a registration would lock out. */
export function findReplacementConflict(
  image: ClusterImage,
  node: NodeId,
  diskId: string,
): string | null {
  const existing = image.nodeOf(node);
  if (existing === undefined || existing.memberId === diskId) return null;
  const address = formatAddress({ host: existing.peerHost, port: existing.peerPort });
  return `node ID ${node} belongs to the node at ${address}, which has another data directory: mount its volume at server.data_dir, choose a new server.node_id, or set cluster.replace_node = true if that node's disk is lost`;
}

/** Returns why the node cannot join the machine of another node, or null. */
function findMachineConflict(
  image: ClusterImage,
  { node, machine, diskId }: CommandOf<"register">,
): string | null {
  // The ID was derived, not chosen, so the operator did not mean to replace that node's disk.
  const existing = image.nodeOf(node);
  if (existing === undefined || existing.machine === machine || existing.memberId === diskId)
    return null;
  return `machine ${machine} needs node ID ${node}, which another node has: drain and remove that node, or lower server.nodes`;
}

/** Returns why the node cannot be a dedicated coordinator, or null. */
function findRoleConflict(image: ClusterImage, node: NodeId): string | null {
  const { length } = image.slotsOn(node);
  if (length === 0) return null;
  return `node ${node} has replicas of ${length} partitions: drain it before you set server.coordinator_only`;
}

function rejectRegistration(message: string): Plan<OutcomeOf<CommandOf<"register">>> {
  const result = { code: ErrorCode.INVALID_REQUEST, message };
  return { records: [], outcome: { kind: "register", result } };
}

/** Decides what the node must repair. A single node has no source to repair from. */
function possibleLoss(
  image: ClusterImage,
  command: CommandOf<"register">,
  isRolledBack: boolean,
): "nothing" | "unsynced" | "all" {
  const existing = image.nodeOf(command.node);
  if (nodesExcept(image, command.node).length === 0) return "nothing";
  // A previous node with this ID may have had replicas.
  if (existing === undefined) return image.slotsOn(command.node).length > 0 ? "all" : "nothing";
  const wasLossy = existing.isLimbo && !existing.isSyncedDataIntact;
  const isNewDisk = existing.memberId !== command.diskId;
  const hasFailedSync = command.failedBoot > 0 && command.failedBoot >= existing.bootCount;
  if (hasFailedSync || isRolledBack || wasLossy || isNewDisk) return "all";
  if (existing.isLimbo) return "unsynced";
  // Only the first boot after a power failure detects it, and that boot may have died unregistered.
  const mayHaveLostCache = command.lostCache || command.bootCount > existing.bootCount + 1;
  return mayHaveLostCache && hasUnsyncedTopics(image) ? "unsynced" : "nothing";
}

function hasUnsyncedTopics(image: ClusterImage): boolean {
  for (const { durability } of image.topics()) if (durability === "os") return true;
  return false;
}

/**
 * Detects a disk that was restored to an older state: its boot count or log position is lower than
 * at its last registration. The disk alone cannot reveal this. Returns a warning or null.
 */
function detectRollback(image: ClusterImage, command: CommandOf<"register">): string | null {
  const existing = image.nodeOf(command.node);
  if (existing === undefined || existing.memberId !== command.diskId) return null;
  if (command.bootCount > existing.bootCount && command.logPosition >= existing.logPosition)
    return null;
  const bootCount = `boot ${command.bootCount} after boot ${existing.bootCount}`;
  const positions = `log position ${command.logPosition} after ${existing.logPosition}`;
  return `the disk was rolled back to an older state: ${bootCount}, ${positions}`;
}

/** The next node state, by command and current state. */
const stateAfter: Readonly<
  Record<
    "fence" | "unfence" | "declare-lost" | "drain" | "undrain",
    Readonly<Record<NodeState, NodeState>>
  >
> = {
  fence: {
    active: "fenced",
    fenced: "fenced",
    draining: "retired",
    retired: "retired",
    lost: "lost",
  },
  unfence: {
    active: "active",
    fenced: "active",
    draining: "draining",
    retired: "draining",
    lost: "active",
  },
  "declare-lost": {
    active: "active",
    fenced: "lost",
    draining: "draining",
    retired: "retired",
    lost: "lost",
  },
  drain: {
    active: "draining",
    fenced: "retired",
    draining: "draining",
    retired: "retired",
    lost: "retired",
  },
  undrain: {
    active: "active",
    fenced: "fenced",
    draining: "active",
    retired: "fenced",
    lost: "lost",
  },
};

type NodeChange = Partial<Pick<Node, "state" | "isLimbo" | "isUnproven"> & NodeMarks>;

/** Moves partitions first. The nodes' states change only once nothing is left to move. */
function planNodeChanges(
  image: ClusterImage,
  targets: readonly Node[],
  changeOf: (node: Node) => NodeChange,
): readonly MetadataRecord[] {
  const changes = targets
    .map((before) => ({ before, after: { ...before, ...changeOf(before) } }))
    .filter(
      ({ before, after }) =>
        before.state !== after.state ||
        before.isLimbo !== after.isLimbo ||
        before.isUnproven !== after.isUnproven ||
        before.fullness !== after.fullness ||
        before.isDiskImpaired !== after.isDiskImpaired ||
        before.isIsolated !== after.isIsolated ||
        before.isStopping !== after.isStopping ||
        before.hasFinishedWrites !== after.hasFinishedWrites,
    );
  if (changes.length === 0) return [];
  const changed = changes.map(({ after }) => after);
  const others = [...image.nodes()].filter(
    ({ node }) => !changed.some((each) => each.node === node),
  );
  const nodes = [...others, ...changed];
  const { moves, isComplete } = rebalance(image, nodes);
  if (!isComplete) return moves;
  const records = changed.map((after): MetadataRecord => {
    const { node, incarnation, isLimbo, isUnproven } = after;
    const state = nodeStates.indexOf(after.state);
    return { kind: "node-state", node, incarnation, state, isLimbo, isUnproven, ...marksOf(after) };
  });
  // The node may have been fenced when the last of the required nodes registered.
  const expansions = changes.some(
    ({ before, after }) => after.state === "active" && before.state !== "active",
  )
    ? [...expandInternalTopics(image, nodes), ...expandSingleReplicas(image, nodes)]
    : [];
  return [...moves, ...reassignFromLeavingNodes(image, nodes), ...expansions, ...records];
}

/** Plans a change to one incarnation of a node. Does nothing if the node has registered again. */
export function planLiveness(
  image: ClusterImage,
  { kind, node, incarnation }: CommandOf<"fence" | "unfence" | "declare-lost" | "repaired">,
): Plan {
  const existing = image.nodeOf(node);
  if (existing?.incarnation !== incarnation) return { records: [], outcome: { kind } };
  if (kind === "unfence") return { records: planUnfence(image, existing), outcome: { kind } };
  const to =
    kind === "repaired"
      ? { isLimbo: false, isUnproven: false }
      : { state: stateAfter[kind][existing.state] };
  return { records: planNodeChanges(image, [existing], () => to), outcome: { kind } };
}

/**
 * Records the node's unreported gaps first, or it would join the ISR without the batches that it missed.
 * If they fill the entry, the node stays fenced until the controller repeats the command.
 */
function planUnfence(image: ClusterImage, existing: Node): readonly MetadataRecord[] {
  const countMax = portionOf(image.settings, "gapsPerUnfence");
  const unreported = image.unreportedGaps.of(image, existing.node).take(countMax);
  const gaps = Array.from(unreported, ([slot, gap]) => {
    const topic = image.slotTopic(slot);
    assert(topic !== undefined, "a deleted partition has no unreported gap");
    return { topic: topic.id, partition: image.slotPartition(slot), ...gap };
  });
  const records = recordGaps(image, gaps);
  if (isPortionFull(image.settings, "gapsPerUnfence", gaps.length)) return records;
  const state = stateAfter.unfence[existing.state];
  return [...records, ...planNodeChanges(image, [existing], () => ({ state }))];
}

export function planNodeMarks(
  image: ClusterImage,
  command: CommandOf<"mark-node" | "mark-fullness" | "mark-stopping">,
): Plan {
  const { kind, node, incarnation } = command;
  const existing = image.nodeOf(node);
  if (existing?.incarnation !== incarnation) return { records: [], outcome: { kind } };
  const changeOf = ({ hasFinishedWrites }: Node): NodeChange => {
    switch (command.kind) {
      case "mark-node":
        return { isDiskImpaired: command.isDiskImpaired, isIsolated: command.isIsolated };
      case "mark-fullness":
        return { fullness: command.fullness };
      case "mark-stopping":
        // A proposal that has timed out can arrive after the next one.
        return {
          isStopping: true,
          hasFinishedWrites: hasFinishedWrites || command.hasFinishedWrites,
        };
    }
  };
  return { records: planNodeChanges(image, [existing], changeOf), outcome: { kind } };
}

function unknownNode(node: NodeId): CommandResult {
  return errorResult(ErrorCode.BROKER_ID_NOT_REGISTERED, `node ${node} is not registered`);
}

/** A success with a message means that the moves filled the entry, and no state has changed yet. */
export function planDrain(
  image: ClusterImage,
  { kind, node, isMachine }: CommandOf<"drain" | "undrain">,
): Plan {
  const existing = image.nodeOf(node);
  if (existing === undefined) {
    return { records: [], outcome: { kind, result: unknownNode(node) } };
  }
  // All at once, or the replicas of each node would first move to the next one.
  const targets = isMachine ? image.nodesOn(existing.machine) : [existing];
  const others = storageNodes(image.nodes()).filter((each) => !targets.includes(each));
  const isLast =
    others.every(({ state }) => isDrained(state)) &&
    !targets.every(({ state }) => isDrained(state));
  if (kind === "drain" && (others.length === 0 || isLast)) {
    const [noun, id] = isMachine ? ["machine", existing.machine] : ["node", node];
    const message =
      others.length === 0
        ? `${noun} ${id} is the only ${noun}; add another one before draining it`
        : `${noun} ${id} is the only ${noun} that is not drained; add or undrain another one before draining it`;
    const result = errorResult(ErrorCode.INVALID_REQUEST, message);
    return { records: [], outcome: { kind, result } };
  }
  for (const topic of kind === "drain" ? image.topics() : []) {
    const result = validateEpochsLeft(image, topic, topic.slots);
    if (result !== null) return { records: [], outcome: { kind, result } };
  }
  const changeOf = ({ state }: Node): NodeChange => ({ state: stateAfter[kind][state] });
  const records = planNodeChanges(image, targets, changeOf);
  if (records.length === 0)
    return { records: resumeDrains(image), outcome: { kind, result: success } };
  const isPartial = !records.some((each) => each.kind === "node-state");
  const message = "only some partitions have moved: repeat the command";
  return { records, outcome: { kind, result: isPartial ? { ...success, message } : success } };
}

/** Returns an error if the node cannot be unregistered, otherwise null. */
export function validateUnregister(
  image: ClusterImage,
  { node, force }: CommandOf<"unregister">,
): CommandResult | null {
  const existing = image.nodeOf(node);
  if (existing === undefined) return unknownNode(node);
  if (!isOffline(existing.state)) {
    const message = `node ${node} is running; stop it before unregistering it`;
    return errorResult(ErrorCode.INVALID_REQUEST, message);
  }
  const { length } = force ? [] : image.slotsOn(node);
  if (length === 0) return null;
  const has = `node ${node} still has replicas of ${length} partitions`;
  const next = "drain it and wait, restart it if it has the only replica";
  return errorResult(ErrorCode.INVALID_REQUEST, `${has}: ${next}, or remove it by force`);
}

export function planUnregister(image: ClusterImage, command: CommandOf<"unregister">): Plan {
  const { kind, node } = command;
  const result = validateUnregister(image, command);
  if (result !== null) return { records: [], outcome: { kind, result } };
  const otherNodes = nodesExcept(image, node);
  const { moves } = rebalance(image, otherNodes);
  // Data that only this node had is lost. The rest is replicated again from the other nodes.
  const records = [
    ...giveUpRecords(image, node),
    ...moves,
    ...reassignFromLeavingNodes(image, otherNodes),
    { kind: "unregister", node } as const,
  ];
  return { records, outcome: { kind, result: success } };
}
