// Epochs of partitions end and begin, and partitions move, one by one or many together. What a node
// proposes of an epoch is guarded where its record is applied.

import { assert } from "../../../base/assert.ts";
import type {
  Command,
  NodeState,
  OutcomeOf,
  PartitionName,
  Verdict,
} from "../../../base/commands.ts";
import { hasMember, memberAt, nodesetOf, type Placement } from "../../../base/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  type LeaderEpoch,
  type NodeId,
  nodeId,
  partitionIndex,
  type Slot,
  type TopicId,
} from "../../../base/ids.ts";
import { sealsPerCommandMax } from "../../../base/limits.ts";
import type { Random } from "../../../base/random.ts";
import type { MetadataRecord, MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { ConfigResource, type Configs, type TopicConfigs } from "../configs/configs.ts";
import type { ClusterImage } from "../image/image.ts";
import {
  assignmentProblem,
  placedUnder,
  Placer,
  rowOn,
  type SettledNode,
} from "../placement/placement.ts";
import { placementOf, PlacingList } from "../placement/placement_table.ts";
import { rulesOf, type Topic } from "../image/topics.ts";
import { done, type Plan, refusal } from "./plan_result.ts";

type CommandOf<K extends Command["kind"]> = Extract<Command, { kind: K }>;

/**
 * Groups what belongs to a topic, in the order of first mention. The guards are judged where the
 * record is applied.
 */
function grouped<T extends { readonly topic: TopicId }, P>(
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
  assert(command.seals.length <= sealsPerCommandMax, "seals of one command are bounded");
  const topics = grouped(command.seals, ({ partition, target, epoch, end, lossPossible }) => ({
    ...{ partition, target, epoch, end, lossPossible },
  }));
  const records: MetadataRecord[] = topics.length === 0 ? [] : [{ kind: "seals", topics }];
  return { records, outcome: { kind: "commit-seals" } };
}

export function planBumps(command: CommandOf<"soft-bumps">): Plan<{ readonly kind: "soft-bumps" }> {
  assert(command.bumps.length <= sealsPerCommandMax, "bumps of one command are bounded");
  const topics = grouped(command.bumps, ({ partition, epoch, incarnation, end }) => ({
    ...{ partition, epoch, incarnation, end },
  }));
  const records: MetadataRecord[] = topics.length === 0 ? [] : [{ kind: "bumps", topics }];
  return { records, outcome: { kind: "soft-bumps" } };
}

export function planTrims(command: CommandOf<"trim">): Plan<{ readonly kind: "trim" }> {
  assert(command.trims.length <= sealsPerCommandMax, "trims of one command are bounded");
  const topics = grouped(command.trims, ({ partition, offset, intoBatch }) => ({
    ...{ partition, offset, intoBatch },
  }));
  const records: MetadataRecord[] = topics.length === 0 ? [] : [{ kind: "trims", topics }];
  return { records, outcome: { kind: "trim" } };
}

/** What is known already is not said again: a node repeats itself until it has learned that. */
export function planGathered(
  image: ClusterImage,
  command: CommandOf<"gathered">,
): Plan<{ readonly kind: "gathered" }> {
  const { node, incarnation, partitions } = command;
  assert(partitions.length <= sealsPerCommandMax, "partitions of one command are bounded");
  const isNews = ({ topic, partition, since }: (typeof partitions)[number]): boolean => {
    const slot = image.topicById(topic)?.slotOf(partition);
    const gathering = slot === undefined ? null : image.gatheringOf(slot);
    return gathering?.since === since && !gathering.held.includes(node);
  };
  const news = partitions.filter(isNews);
  const topics = grouped(news, ({ partition, since }) => ({ partition, since }));
  const records: MetadataRecord[] =
    topics.length === 0 ? [] : [{ kind: "gathered", node, incarnation, topics }];
  return { records, outcome: { kind: "gathered" } };
}

type Said<K extends "assigns" | "places"> =
  MetadataRecordOf<K>["topics"][number]["partitions"][number];

/** Partitions that get their next epoch, or are to lie elsewhere, gathered for one record of each. */
class Changes {
  readonly #assigned = new PlacingList();
  readonly #placed = new PlacingList();
  readonly #assigns: { readonly topic: TopicId; readonly said: Said<"assigns"> }[] = [];
  readonly #places: { readonly topic: TopicId; readonly said: Said<"places"> }[] = [];

  assign(of: PartitionName, epoch: LeaderEpoch, leader: NodeId, placement: Placement): void {
    const { topic, partition } = of;
    const home = { leader, placement: this.#assigned.add(placement) };
    this.#assigns.push({ topic, said: { partition, epoch, ...home } });
  }

  place({ topic, partition }: PartitionName, placement: Placement): void {
    this.#places.push({ topic, said: { partition, placement: this.#placed.add(placement) } });
  }

  records(): readonly MetadataRecord[] {
    const records: MetadataRecord[] = [];
    if (this.#assigns.length > 0) {
      const topics = grouped(this.#assigns, ({ said }) => said);
      records.push({ kind: "assigns", ...this.#assigned.placing, topics });
    }
    if (this.#places.length > 0) {
      const topics = grouped(this.#places, ({ said }) => said);
      records.push({ kind: "places", ...this.#placed.placing, topics });
    }
    return records;
  }
}

/** Who may lead a partition: members of its own row, or anybody where copies are striped. */
function leadersOf(image: ClusterImage, { table }: Placement): readonly NodeId[] {
  if (table.strategy === "per_partition") return nodesetOf(table);
  return [...image.nodes()].map(({ node }) => node).sort((a, b) => a - b);
}

/** The next node in turn that can lead, so that each gets its chance; null = there is none. */
function successorOf(image: ClusterImage, slot: Slot): NodeId | null {
  const leader = image.leaderOf(slot);
  const ring = leadersOf(image, image.placementOf(slot));
  const from = ring.indexOf(leader) + 1;
  const others = [...ring.slice(from), ...ring.slice(0, from)].filter((node) => node !== leader);
  const inState = (wanted: NodeState): readonly NodeId[] =>
    others.filter((node) => image.nodeOf(node)?.state === wanted);
  const active = inState("active");
  const whole = active.find((node) => image.nodeOf(node)?.isLimbo === false);
  // A node that is drained runs and has the records: it leads where nobody else can.
  const next = whole ?? active[0] ?? inState("draining")[0];
  if (next !== undefined) return next;
  // A recovery that was overtaken needs another epoch; a leader that is alone stays.
  const isStuck = image.epochStateOf(slot) === "recovering";
  return isStuck && image.nodeOf(leader) !== undefined ? leader : null;
}

export function planResigns(
  image: ClusterImage,
  command: CommandOf<"resigns">,
  random: Random,
): Plan<{ readonly kind: "resigns" }> {
  assert(command.resigns.length <= sealsPerCommandMax, "resigns of one command are bounded");
  const changes = new Changes();
  for (const of of command.resigns) {
    const slot = image.topicById(of.topic)?.slotOf(of.partition);
    if (slot === undefined || image.epochOf(slot) !== of.epoch) continue;
    const leader = successorOf(image, slot);
    if (leader === null) continue;
    const placement = placedUnder(image, image.placementOf(slot), leader, random);
    changes.assign(of, of.epoch, leader, placement);
  }
  return { records: changes.records(), outcome: { kind: "resigns" } };
}

/** A partition and who is to lead it. */
interface Transfer extends PartitionName {
  readonly leader: NodeId;
}

/**
 * Partitions that another node should lead: their preferred one when it has the records, or where copies
 * are striped and any leader is as good as another, one that leads fewer. At most so many.
 */
export function misled(
  image: ClusterImage,
  countMax: number,
  mayLead: (node: NodeId) => boolean,
): readonly Transfer[] {
  const able = new Set<NodeId>();
  for (const { node, state, isLimbo } of image.nodes())
    if (state === "active" && !isLimbo && mayLead(node)) able.add(node);
  const found: Transfer[] = [];
  const striped = new Leaderships(able);
  for (const topic of image.topics()) {
    striped.begin(image, topic);
    for (const each of topic.slots) {
      const slot = each as Slot; // proof: slots of the image
      const leader = image.leaderOf(slot);
      const { table } = image.placementOf(slot);
      const better =
        table.strategy === "per_partition" ? memberAt(table, 0, 0) : striped.betterThan(leader);
      if (better === leader || !able.has(better)) continue;
      if (table.strategy === "per_partition" && !hasRecords(image, slot, better)) continue;
      found.push({ topic: topic.id, partition: image.slotPartition(slot), leader: better });
      if (found.length === countMax) return found;
    }
  }
  return found;
}

/** Whether the node was to keep all epochs from the beginning, or has gathered what it lacked. */
function hasRecords(image: ClusterImage, slot: Slot, node: NodeId): boolean {
  if (image.gatheringOf(slot)?.held.includes(node) === true) return true;
  return image.epochsOf(slot).epochs.every(({ placement }) => hasMember(placement.table, node));
}

/** How many striped partitions each node leads: of the topic at hand, and of all that came before. */
class Leaderships {
  readonly #all: Map<NodeId, number>;
  #ofTopic = new Map<NodeId, number>();

  constructor(nodes: Iterable<NodeId>) {
    this.#all = new Map([...nodes].map((node) => [node, 0]));
  }

  begin(image: ClusterImage, topic: Topic): void {
    this.#ofTopic = new Map([...this.#all.keys()].map((node) => [node, 0]));
    for (const each of topic.slots) {
      const slot = each as Slot; // proof: slots of the image
      if (image.placementOf(slot).table.strategy === "per_partition") continue;
      this.#count(image.leaderOf(slot), 1);
    }
  }

  /** Who takes over from `leader` so that leaderships are spread more evenly, or `leader` itself. */
  betterThan(leader: NodeId): NodeId {
    const more = (node: NodeId): number =>
      (this.#ofTopic.get(leader) ?? 0) - (this.#ofTopic.get(node) ?? 0);
    const moreOfAll = (node: NodeId): number =>
      (this.#all.get(leader) ?? 0) - (this.#all.get(node) ?? 0);
    let idlest = leader;
    for (const node of this.#all.keys())
      if (
        more(node) > more(idlest) ||
        (more(node) === more(idlest) && moreOfAll(node) > moreOfAll(idlest))
      )
        idlest = node;
    const isBetter = more(idlest) > 1 || (more(idlest) === 1 && moreOfAll(idlest) > 1);
    if (!this.#all.has(leader) || !isBetter) return leader;
    this.#count(leader, -1);
    this.#count(idlest, 1);
    return idlest;
  }

  #count(node: NodeId, more: number): void {
    for (const counts of [this.#ofTopic, this.#all]) {
      const count = counts.get(node);
      if (count !== undefined) counts.set(node, count + more);
    }
  }
}

export function planTransfer(
  image: ClusterImage,
  command: CommandOf<"transfer">,
  random: Random,
): Plan<OutcomeOf<CommandOf<"transfer">>> {
  const changes = new Changes();
  const partitions = command.partitions.map((of): Verdict => {
    const slot = image.topicById(of.topic)?.slotOf(of.partition);
    if (slot === undefined) return unknownPartition(of);
    const leader = image.leaderOf(slot);
    const placement = image.placementOf(slot);
    // Where copies are striped every leader is as good as another.
    const preferred =
      placement.table.strategy === "per_partition" ? nodesetOf(placement.table)[0] : leader;
    const to = of.leader ?? preferred ?? leader;
    if (to === leader && image.nodeOf(leader)?.state === "active") {
      return refusal(ErrorCode.ELECTION_NOT_NEEDED, `node ${leader} leads the partition already`);
    }
    if (!leadersOf(image, placement).includes(to)) {
      return refusal(ErrorCode.INVALID_REQUEST, `node ${to} keeps no copy of the partition`);
    }
    if (image.nodeOf(to)?.state !== "active") {
      const message = `node ${to} is ${image.nodeOf(to)?.state ?? "not registered"}`;
      return refusal(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, message);
    }
    changes.assign(of, image.epochOf(slot), to, placedUnder(image, placement, to, random));
    return done;
  });
  return { records: changes.records(), outcome: { kind: "transfer", partitions } };
}

function unknownPartition({ partition }: PartitionName): Verdict {
  return refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, `there is no partition ${partition}`);
}

export function planPlace(
  image: ClusterImage,
  command: CommandOf<"place">,
): Plan<OutcomeOf<CommandOf<"place">>> {
  const placed: PartitionName[] = [];
  const changes = new Changes();
  const partitions = command.partitions.map((of): Verdict => {
    const topic = image.topicById(of.topic);
    const slot = topic?.slotOf(of.partition);
    if (topic === undefined || slot === undefined) return unknownPartition(of);
    if (of.nodes === null) {
      if (!image.isMoving(slot)) {
        const message = "the partition lies where it is to lie";
        return refusal(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS, message);
      }
      changes.place(of, image.formerPlacementOf(slot));
      placed.push(of);
      return done;
    }
    const problem = assignmentProblem(image, of.nodes, -1);
    if (problem !== null) return problem;
    const placement = rowOn(of.nodes, topic.configs.minInsyncReplicas);
    const leader = image.leaderOf(slot);
    const next = of.nodes.find((node) => image.nodeOf(nodeId(node))?.state === "active");
    placed.push(of);
    // A leader that is to keep no copy gives way at once.
    if (of.nodes.includes(leader) || next === undefined) changes.place(of, placement);
    else changes.assign(of, image.epochOf(slot), nodeId(next), placement);
    return done;
  });
  const records = [...changes.records(), ...gathered(placed)];
  return { records, outcome: { kind: "place", partitions } };
}

/** What these partitions have written before follows them to where they are to lie. */
function gathered(placed: readonly PartitionName[]): readonly MetadataRecord[] {
  const topics = grouped(placed, ({ partition }) => ({ partition }));
  return topics.length === 0 ? [] : [{ kind: "gather", nodes: [], topics }];
}

/**
 * Internal topics were made with as many copies as there were nodes. Once there are enough for what the
 * settings ask for, each partition gets the others. `nodes`: all of them, as they will be.
 */
export function widened(
  image: ClusterImage,
  nodes: readonly SettledNode[],
): readonly MetadataRecord[] {
  const copies = image.configs.brokerNumber("offsets.topic.replication.factor");
  const active = nodes.filter(({ state }) => state === "active").map(({ node }) => node);
  if (active.length < copies) return [];
  const placed: PartitionName[] = [];
  const changes = new Changes();
  for (const topic of image.topics()) {
    if (!topic.internal || topic.replicationFactor >= copies) continue;
    for (const [i, each] of topic.slots.entries()) {
      const row = nodesetOf(image.placementOf(each as Slot).table); // proof: slots of the image
      const others = active.filter((node) => !row.includes(node));
      const turn = i % Math.max(1, others.length);
      const next = [...row, ...others.slice(turn), ...others.slice(0, turn)].slice(0, copies);
      // The first of a row leads it when all is well: another one in each.
      const first = i % copies;
      const members = [...next.slice(first), ...next.slice(0, first)];
      const of = { topic: topic.id, partition: partitionIndex(i) };
      changes.place(of, rowOn(members, topic.configs.minInsyncReplicas));
      placed.push(of);
    }
  }
  return [...changes.records(), ...gathered(placed)];
}

/** The settings of the cluster have changed, and with them what topics without their own ask for. */
export function requorumed(image: ClusterImage, configs: Configs): readonly MetadataRecord[] {
  const changes = new Changes();
  for (const topic of image.topics()) {
    const of = configs.topicConfigs(image.configs.of(ConfigResource.topic, topic.name));
    requorum(image, topic, of, changes);
  }
  return changes.records();
}

/** The settings of a topic have changed what it asks of its placements. */
export function replaced(
  image: ClusterImage,
  topic: Topic,
  configs: TopicConfigs,
  random: Random,
): readonly MetadataRecord[] {
  const changes = new Changes();
  const { internal, replicationFactor } = topic;
  const { strategy } = rulesOf({ configs, internal, replicationFactor });
  if (strategy === rulesOf(topic).strategy) requorum(image, topic, configs, changes);
  else respread(image, topic, configs, random, changes);
  return changes.records();
}

/** As many nodes have to have a record as the settings ask for, or as there are copies. */
function requorum(
  image: ClusterImage,
  topic: Topic,
  { minInsyncReplicas }: TopicConfigs,
  changes: Changes,
): void {
  const placements = new Map<Placement, Placement>();
  for (const each of topic.slots) {
    const slot = each as Slot; // proof: slots of the image
    const placement = image.placementOf(slot);
    const { table, salt, shift } = placement;
    const writeQuorum = Math.min(minInsyncReplicas, table.width);
    if (writeQuorum === placement.writeQuorum) continue;
    const next = placements.get(placement) ?? placementOf(table, salt, shift, writeQuorum);
    placements.set(placement, next);
    changes.place({ topic: topic.id, partition: image.slotPartition(slot) }, next);
  }
}

/** Spreads the copies in another way. Each partition keeps as many as it has. */
function respread(
  image: ClusterImage,
  topic: Topic,
  configs: TopicConfigs,
  random: Random,
  changes: Changes,
): void {
  const placers = new Map<string, Placer>();
  for (const [i, each] of topic.slots.entries()) {
    const slot = each as Slot; // proof: slots of the image
    const { width } = image.placementOf(slot).table;
    // With fewer nodes there is no other way to place them.
    if (image.nodeCount < width) continue;
    const leader = image.leaderOf(slot);
    const key = `${leader} ${width}`;
    let placer = placers.get(key);
    if (placer === undefined) {
      const rules = rulesOf({ configs, internal: topic.internal, replicationFactor: width });
      placer = Placer.of(image, rules, leader, random);
      placers.set(key, placer);
    }
    changes.place({ topic: topic.id, partition: image.slotPartition(slot) }, placer.at(i));
  }
}
