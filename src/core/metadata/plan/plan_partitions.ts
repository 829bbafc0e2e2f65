// Plans epoch changes, leader elections and reassignments. The preconditions of seals and bumps
// are checked when their records are applied.

import { assert } from "../../../base/assert.ts";
import type {
  Command,
  NodeState,
  OutcomeOf,
  PartitionName,
  CommandResult,
} from "../../../contracts/host/commands.ts";
import { hasMember, memberAt, nodesetOf, type Placement } from "../../../contracts/log/copyset.ts";
import type { PlacementMove } from "../../../contracts/log/epochs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  type LeaderEpoch,
  type NodeId,
  nodeId,
  type Slot,
  slot as slotOf,
  type TopicId,
} from "../../../base/ids.ts";
import { movableLeaderEpochMax, sealsPerCommandMax } from "../../../limits/limits.ts";
import type { MetadataRecord, MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { ConfigResource, type Configs, type TopicConfigs } from "../configs/configs.ts";
import type { ClusterImage } from "../image/image.ts";
import { canLead, isStopping, leaderPool, storageNodes } from "../placement/node_roles.ts";
import {
  findDrained,
  invalidAssignment,
  validateNotDrained,
  validateReplicaList,
  Placer,
  placementOn,
  stripesOf,
} from "../placement/placement.ts";
import type { Stripes } from "../placement/stripes.ts";
import {
  EntrySize,
  placementOf,
  PlacementListBuilder,
  withoutPin,
} from "../placement/placement_table.ts";
import { hasOnlineQuorum, hasRecords } from "../image/replica_states.ts";
import { rulesOf, type Topic, writeQuorumOf } from "../image/topics.ts";
import { DrainMoves } from "./assignment.ts";
import { success, type Plan, errorResult, tooLargePlan } from "./plan_result.ts";

type CommandOf<K extends Command["kind"]> = Extract<Command, { kind: K }>;

/** Groups entries by topic, in order of first appearance. */
export function groupByTopic<T extends { readonly topic: TopicId }, P>(
  all: readonly T[],
  partitionOf: (of: T) => P,
): { topicId: TopicId; partitions: P[] }[] {
  const byTopic = new Map<TopicId, P[]>();
  for (const each of all) {
    const partitions = byTopic.get(each.topic);
    if (partitions === undefined) byTopic.set(each.topic, [partitionOf(each)]);
    else partitions.push(partitionOf(each));
  }
  return [...byTopic].map(([topicId, partitions]) => ({ topicId, partitions }));
}

export function planSeals(
  command: CommandOf<"commit-seals">,
): Plan<{ readonly kind: "commit-seals" }> {
  assert(command.seals.length <= sealsPerCommandMax, "seals per command are within the limit");
  const topics = groupByTopic(
    command.seals,
    ({ partition, target, epoch, end, lossPossible, spares, sparesFrom, writeQuorum }) => ({
      partition,
      target,
      epoch,
      end,
      lossPossible,
      spares,
      sparesFrom,
      writeQuorum,
    }),
  );
  const records: MetadataRecord[] = topics.length === 0 ? [] : [{ kind: "seals", topics }];
  return { records, outcome: { kind: "commit-seals" } };
}

export function planBumps(command: CommandOf<"soft-bumps">): Plan<{ readonly kind: "soft-bumps" }> {
  assert(command.bumps.length <= sealsPerCommandMax, "bumps per command are within the limit");
  const topics = groupByTopic(
    command.bumps,
    ({ partition, epoch, incarnation, end, isTransactional }) => ({
      partition,
      epoch,
      incarnation,
      end,
      isTransactional,
    }),
  );
  const records: MetadataRecord[] = topics.length === 0 ? [] : [{ kind: "bumps", topics }];
  return { records, outcome: { kind: "soft-bumps" } };
}

/** Drops duplicate reports: a node repeats its report until it sees it in the metadata. */
export function planCaughtUp(
  image: ClusterImage,
  command: CommandOf<"caught-up">,
): Plan<{ readonly kind: "caught-up" }> {
  const { node, incarnation, partitions } = command;
  assert(partitions.length <= sealsPerCommandMax, "partitions per command are within the limit");
  const isNew = ({ topic, partition, since }: (typeof partitions)[number]): boolean => {
    const slot = image.topicById(topic)?.slotOf(partition);
    const reassignment = slot === undefined ? null : image.reassignmentOf(slot);
    return reassignment?.since === since && !reassignment.caughtUp.includes(node);
  };
  const reports = partitions.filter(isNew);
  const topics = groupByTopic(reports, ({ partition, since }) => ({ partition, since }));
  const records: MetadataRecord[] =
    topics.length === 0 ? [] : [{ kind: "caught-up", node, incarnation, topics }];
  return { records, outcome: { kind: "caught-up" } };
}

type EntryOf<K extends "assigns" | "placements"> =
  MetadataRecordOf<K>["topics"][number]["partitions"][number];

/** Collects leader changes and placement changes into at most one record each. */
export class PartitionChanges {
  readonly size: EntrySize;
  readonly #assigned: PlacementListBuilder;
  readonly #placed: PlacementListBuilder;
  readonly #assigns: { readonly topic: TopicId; readonly entry: EntryOf<"assigns"> }[] = [];
  readonly #places: { readonly topic: TopicId; readonly entry: EntryOf<"placements"> }[] = [];

  constructor(size = new EntrySize()) {
    this.size = size;
    this.#assigned = new PlacementListBuilder(size);
    this.#placed = new PlacementListBuilder(size);
  }

  assign(of: PartitionName, epoch: LeaderEpoch, leader: NodeId, placement: Placement): void {
    const { topic, partition } = of;
    const assignment = { leader, placement: this.#assigned.add(placement) };
    this.size.addPartition();
    this.#assigns.push({ topic, entry: { partition, epoch, ...assignment } });
  }

  place({ topic, partition }: PartitionName, placement: Placement): void {
    this.size.addPartition();
    this.#places.push({ topic, entry: { partition, placement: this.#placed.add(placement) } });
  }

  records(): readonly MetadataRecord[] {
    const records: MetadataRecord[] = [];
    if (this.#assigns.length > 0) {
      const topics = groupByTopic(this.#assigns, ({ entry }) => entry);
      records.push({ kind: "assigns", ...this.#assigned.placementList, topics });
    }
    if (this.#places.length > 0) {
      const topics = groupByTopic(this.#places, ({ entry }) => entry);
      records.push({ kind: "placements", ...this.#placed.placementList, topics });
    }
    return records;
  }
}

/** The members of a per-partition copyset. A striped partition can be led from outside its nodeset. */
function eligibleLeaders(image: ClusterImage, { table }: Placement): readonly NodeId[] {
  if (table.strategy === "per_partition") return nodesetOf(table);
  const nodes =
    table.strategy === "per_record_hybrid" ? storageNodes(image.nodes()) : image.nodes();
  return Array.from(nodes, ({ node }) => node).sort((a, b) => a - b);
}

/** The nodes that can lead, in the same order. If there is none, the active ones that are not stopping. */
export function leaderCandidates(image: ClusterImage, nodes: readonly NodeId[]): readonly NodeId[] {
  const able = nodes.filter((node) => canLead(image.nodeOf(node)));
  return able.length > 0 ? able : nodes.filter((node) => isStayingAs(image, node, "active"));
}

function isStayingAs(image: ClusterImage, node: NodeId, state: NodeState): boolean {
  const record = image.nodeOf(node);
  return record?.state === state && !isStopping(record);
}

/** Returns the next eligible leader in ring order, so that repeated resignations try every node. */
function successorOf(image: ClusterImage, slot: Slot): NodeId | null {
  const leader = image.leaderOf(slot);
  const ring = eligibleLeaders(image, image.placementOf(slot));
  const from = ring.indexOf(leader) + 1;
  const otherNodes = [...ring.slice(from), ...ring.slice(0, from)].filter(
    (node) => node !== leader,
  );
  // A draining node is running and has the records, so it is the last resort.
  const next =
    leaderCandidates(image, otherNodes)[0] ??
    otherNodes.find((node) => isStayingAs(image, node, "draining"));
  if (next !== undefined) return next;
  // A preempted epoch recovery needs a new epoch even if the leader stays the same.
  const isStuck = image.epochStateOf(slot) === "recovering";
  return isStuck && image.nodeOf(leader) !== undefined ? leader : null;
}

export function planResigns(
  image: ClusterImage,
  command: CommandOf<"resigns">,
): Plan<{ readonly kind: "resigns" }> {
  assert(command.resigns.length <= sealsPerCommandMax, "resigns per command are within the limit");
  const changes = new PartitionChanges();
  const stripes = stripesOf(image);
  const drain = new DrainMoves(image);
  for (const of of command.resigns) {
    const slot = image.topicById(of.topic)?.slotOf(of.partition);
    if (slot === undefined || image.epochOf(slot) !== of.epoch) continue;
    const drained = drain.take(of, slot);
    const leader = drained?.leader ?? successorOf(image, slot);
    if (leader === null) continue;
    const placement = drained?.placement ?? stripes.place(image.placementOf(slot), leader);
    changes.assign(of, of.epoch, leader, placement);
  }
  const records = [...changes.records(), ...startReassignments(drain.moved)];
  return { records, outcome: { kind: "resigns" } };
}

interface Transfer extends PartitionName {
  readonly leader: NodeId;
}

/** Returns up to `countMax` transfers to preferred leaders that have the records. */
export function findLeaderTransfers(
  image: ClusterImage,
  countMax: number,
  isStable: (node: NodeId) => boolean,
): readonly Transfer[] {
  const eligible = new Set<NodeId>();
  for (const each of image.nodes())
    if (canLead(each) && isStable(each.node)) eligible.add(each.node);
  const found: Transfer[] = [];
  for (const topic of image.topics()) {
    for (const each of topic.slots) {
      const slot = each as Slot; // proof: the image stores only valid slots
      const leader = image.leaderOf(slot);
      const { table } = image.placementOf(slot);
      const preferred = memberAt(table, 0, 0);
      if (table.strategy !== "per_partition" || preferred === leader) continue;
      if (!eligible.has(preferred) || !hasRecords(image, slot, preferred)) continue;
      if (!hasOnlineQuorum(image, slot)) continue;
      found.push({ topic: topic.id, partition: image.slotPartition(slot), leader: preferred });
      if (found.length === countMax) return found;
    }
  }
  return found;
}

export function planTransfer(
  image: ClusterImage,
  command: CommandOf<"transfer">,
): Plan<OutcomeOf<CommandOf<"transfer">>> {
  const changes = new PartitionChanges();
  const stripes = stripesOf(image);
  const drain = new DrainMoves(image);
  const partitions = command.partitions.map((of): CommandResult => {
    const slot = image.topicById(of.topic)?.slotOf(of.partition);
    if (slot === undefined) return unknownPartition(of);
    const leader = image.leaderOf(slot);
    const placement = image.placementOf(slot);
    // A striped partition has no preferred leader.
    const preferred =
      placement.table.strategy === "per_partition" ? nodesetOf(placement.table)[0] : leader;
    const to = of.leader ?? preferred ?? leader;
    if (to === leader && image.nodeOf(leader)?.state === "active") {
      return errorResult(ErrorCode.ELECTION_NOT_NEEDED, `node ${leader} is already the leader`);
    }
    if (!eligibleLeaders(image, placement).includes(to)) {
      return errorResult(ErrorCode.INVALID_REQUEST, `node ${to} is not a replica of the partition`);
    }
    if (image.nodeOf(to)?.state !== "active") {
      const message = `node ${to} is ${image.nodeOf(to)?.state ?? "not registered"}`;
      return errorResult(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, message);
    }
    if (isStopping(image.nodeOf(to)))
      return errorResult(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, `node ${to} is shutting down`);
    if (image.nodeOf(to)?.isIsolated === true) {
      const message = `node ${to} cannot reach most nodes on the replication port`;
      return errorResult(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, message);
    }
    if (image.nodeOf(to)?.isDiskImpaired === true) {
      const message = `the disk of node ${to} is stalled, slow or full`;
      return errorResult(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, message);
    }
    const drained = drain.take(of, slot, to);
    const next = drained?.leader === to ? drained.placement : stripes.place(placement, to);
    changes.assign(of, image.epochOf(slot), to, next);
    return success;
  });
  const records = [...changes.records(), ...startReassignments(drain.moved)];
  return { records, outcome: { kind: "transfer", partitions } };
}

function unknownPartition({ partition }: PartitionName): CommandResult {
  return errorResult(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, `Partition ${partition} does not exist`);
}

/** Returns an error if one of these partitions of the topic has no leader epochs to spare for a move. */
export function validateEpochsLeft(
  image: ClusterImage,
  { name }: Topic,
  slots: Iterable<number>,
): CommandResult | null {
  for (const each of slots) {
    const slot = slotOf(each);
    if (image.epochOf(slot) < movableLeaderEpochMax) continue;
    const message = `${name}/${image.slotPartition(slot)} cannot move, because its remaining leader epochs are reserved for failovers; copy its records to a new topic and delete this one`;
    return errorResult(ErrorCode.POLICY_VIOLATION, message);
  }
  return null;
}

export function planReassign(
  image: ClusterImage,
  command: CommandOf<"reassign">,
): Plan<OutcomeOf<CommandOf<"reassign">>> {
  const placed: PartitionName[] = [];
  const changes = new PartitionChanges();
  const stripes = stripesOf(image);
  const partitions = command.partitions.map((of): CommandResult => {
    if (changes.size.isTooLarge) return tooLargePlan.outcome.result;
    const topic = image.topicById(of.topic);
    const slot = topic?.slotOf(of.partition);
    if (topic === undefined || slot === undefined) return unknownPartition(of);
    if (of.nodes === null) {
      if (!image.isReassigning(slot)) {
        const message = "No reassignment is in progress for the partition";
        return errorResult(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS, message);
      }
      const former = stripes.place(canceledPlacement(image, topic, slot), image.leaderOf(slot));
      const error = validateCancellation(image, slot, former);
      if (error !== null) return error;
      changes.place(of, former);
      placed.push(of);
      return success;
    }
    const error =
      validateReplicaList(image, of.nodes, -1) ?? validateEpochsLeft(image, topic, [slot]);
    if (error !== null) return error;
    if (image.placementOf(slot).table.strategy !== "per_partition") {
      const result = pinNodeset(
        image,
        stripes,
        slot,
        { ...of, nodes: of.nodes.map(nodeId) },
        changes,
      );
      if (result === success) placed.push(of);
      return result;
    }
    const drained = validateNotDrained(image, addedNodes(image, slot, of.nodes));
    if (drained !== null) return drained;
    const placement = placementOn(of.nodes, writeQuorumOf(topic.configs, of.nodes.length));
    if (stopsWrites(image, slot, placement))
      return invalidAssignment(
        `Writes would stop, because they need ${placement.writeQuorum} of the assigned nodes to be online; start the offline nodes or choose others`,
      );
    const leader = image.leaderOf(slot);
    const [next] = leaderCandidates(image, of.nodes.map(nodeId));
    placed.push(of);
    // A leader that is not among the new replicas is replaced immediately.
    if (of.nodes.includes(leader) || next === undefined) changes.place(of, placement);
    else changes.assign(of, image.epochOf(slot), next, placement);
    return success;
  });
  if (changes.size.isTooLarge) return tooLargePlan;
  const records = [...changes.records(), ...startReassignments(placed)];
  return { records, outcome: { kind: "reassign", partitions } };
}

/** A partition may keep a drained node, because a drain waits if no other node can take its place. */
function addedNodes(image: ClusterImage, slot: Slot, nodes: readonly number[]): readonly number[] {
  const { table } = image.placementOf(slot);
  return nodes.filter((node) => !hasMember(table, nodeId(node)));
}

function validateCancellation(
  image: ClusterImage,
  slot: Slot,
  former: Placement,
): CommandResult | null {
  const drained = findDrained(image, addedNodes(image, slot, nodesetOf(former.table)));
  if (drained !== undefined)
    return invalidAssignment(
      `Canceling would return a replica to node ${drained}, which is being drained; first run "pyralog cluster undrain ${drained}"`,
    );
  if (!stopsWrites(image, slot, former)) return null;
  return invalidAssignment(
    `Canceling would stop writes, because they need ${former.writeQuorum} of the former replicas to be online; start the offline nodes or assign others`,
  );
}

/** New batches go to the new replicas at once, unlike in Kafka. */
function stopsWrites(image: ClusterImage, slot: Slot, placement: Placement): boolean {
  return hasOnlineQuorum(image, slot) && !hasOnlineQuorum(image, slot, placement);
}

/**
 * The placement after a reassignment is canceled. A striped table changes with every node, so only the
 * replication factor and the nodeset that the operator chose are taken back.
 */
function canceledPlacement(image: ClusterImage, { configs }: Topic, slot: Slot): Placement {
  const moves = image.reassignmentOf(slot)?.moves;
  if (moves === undefined) {
    // The topic's configs may have changed since.
    const { table, salt, shift } = image.formerPlacementOf(slot);
    return placementOf(table, salt, shift, writeQuorumOf(configs, table.width));
  }
  const desired = image.placementOf(slot);
  const isReplaced = ({ from: { table } }: PlacementMove): boolean =>
    table.width !== desired.table.width ||
    nodesetOf(table).some((node) => desired.table.pinned?.includes(node) === false);
  const former = moves.find(isReplaced)?.from.table;
  if (former === undefined) return desired;
  const table = { ...former, strategy: desired.table.strategy };
  return placementOf(table, desired.salt, desired.shift, writeQuorumOf(configs, table.width));
}

/**
 * For a striped partition, the replica list is its nodeset, and the replication factor stays. A list
 * of all nodes lets the controller choose the nodeset again.
 */
function pinNodeset(
  image: ClusterImage,
  stripes: Stripes,
  slot: Slot,
  { nodes, ...name }: PartitionName & { readonly nodes: readonly NodeId[] },
  changes: PartitionChanges,
): CommandResult {
  const placement = withoutPin(image.placementOf(slot));
  const { table } = placement;
  const isAll = nodes.length === storageNodes(image.nodes()).length;
  if (nodes.length < table.width + Number(!isAll))
    return invalidAssignment(
      `Partition ${name.partition} is striped, so its replica list is the set of nodes to stripe it over. List more than ${table.width} nodes, or first set pyralog.copyset.strategy=per_partition`,
    );
  const drained = isAll ? null : validateNotDrained(image, addedNodes(image, slot, nodes));
  if (drained !== null) return drained;
  const pinned = isAll ? placement : { ...placement, table: { ...table, pinned: nodes } };
  const current = image.leaderOf(slot);
  const canStay = table.strategy === "per_record_coordinator" || nodes.includes(current);
  const leader = canStay ? current : (nodes.find((node) => canLead(image.nodeOf(node))) ?? current);
  if (leader === current) changes.place(name, stripes.place(pinned, leader));
  else changes.assign(name, image.epochOf(slot), leader, stripes.place(pinned, leader));
  return success;
}

/** Changes the size of new blocks. The leader has measured its records, and adopts it with a bump. */
export function planBlockSizes(
  image: ClusterImage,
  { kind, partitions }: CommandOf<"resize-blocks">,
): Plan {
  const changes = new PartitionChanges();
  for (const { shift, ...name } of partitions) {
    const slot = image.topicById(name.topic)?.slotOf(name.partition);
    if (slot === undefined) continue;
    const { table, salt, writeQuorum } = image.placementOf(slot);
    changes.place(name, placementOf(table, salt, shift, writeQuorum));
  }
  return { records: changes.records(), outcome: { kind } };
}

/** Starts copying the sealed epochs of these partitions to their desired placements. */
export function startReassignments(placed: readonly PartitionName[]): readonly MetadataRecord[] {
  const topics = groupByTopic(placed, ({ partition }) => ({ partition }));
  return topics.length === 0 ? [] : [{ kind: "start-reassignment", nodes: [], topics }];
}

/** Updates write quorums after the defaults changed. */
export function updateWriteQuorums(
  image: ClusterImage,
  configs: Configs,
): readonly MetadataRecord[] {
  const changes = new PartitionChanges();
  for (const topic of image.topics()) {
    const of = configs.topicConfigs(image.configs.of(ConfigResource.topic, topic.name));
    updateWriteQuorum(image, topic, of, changes);
  }
  return changes.records();
}

/**
 * Updates the placements of a topic whose copyset strategy or write quorum changed. The records are
 * incomplete if `size` is too large afterward.
 */
export function updatePlacements(
  image: ClusterImage,
  topic: Topic,
  configs: TopicConfigs,
  size: EntrySize,
): readonly MetadataRecord[] {
  const changes = new PartitionChanges(size);
  const { internal, replicationFactor } = topic;
  const { strategy } = rulesOf({ configs, internal, replicationFactor });
  if (strategy === rulesOf(topic).strategy) updateWriteQuorum(image, topic, configs, changes);
  else changeStrategy(image, topic, configs, changes);
  return changes.records();
}

function updateWriteQuorum(
  image: ClusterImage,
  topic: Topic,
  configs: TopicConfigs,
  changes: PartitionChanges,
): void {
  const placements = new Map<Placement, Placement>();
  for (const each of topic.slots) {
    const slot = each as Slot; // proof: the image stores only valid slots
    const placement = image.placementOf(slot);
    const { table, salt, shift } = placement;
    const writeQuorum = writeQuorumOf(configs, table.width);
    if (writeQuorum === placement.writeQuorum) continue;
    const next = placements.get(placement) ?? placementOf(table, salt, shift, writeQuorum);
    placements.set(placement, next);
    changes.place({ topic: topic.id, partition: image.slotPartition(slot) }, next);
  }
}

/** Generates placements for a new strategy. Each partition keeps its replication factor. */
function changeStrategy(
  image: ClusterImage,
  topic: Topic,
  configs: TopicConfigs,
  changes: PartitionChanges,
): void {
  const placers = new Map<number, Placer>();
  const nodes = [...image.nodes()];
  const storageCount = storageNodes(nodes).length;
  const pool = leaderPool(nodes, configs.copysetStrategy);
  const successors = pool.some(canLead)
    ? pool.filter(canLead)
    : pool.filter((node) => !isStopping(node));
  for (const [i, each] of topic.slots.entries()) {
    if (changes.size.isTooLarge) return;
    const slot = each as Slot; // proof: the image stores only valid slots
    const { width } = image.placementOf(slot).table;
    // Too few nodes to generate a new table.
    if (storageCount < width) continue;
    const rules = rulesOf({ configs, internal: topic.internal, replicationFactor: width });
    const placer = placers.get(width) ?? new Placer(image, rules);
    placers.set(width, placer);
    const name = { topic: topic.id, partition: image.slotPartition(slot) };
    const current = image.leaderOf(slot);
    // The new strategy may need a dedicated coordinator, or rule one out.
    const next = successors[i % successors.length];
    if (next === undefined || next.isCoordinatorOnly === image.nodeOf(current)?.isCoordinatorOnly)
      changes.place(name, placer.at(current, i));
    else changes.assign(name, image.epochOf(slot), next.node, placer.at(next.node, i));
  }
}
