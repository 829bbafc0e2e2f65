// Advances a consumer group's epoch when its inputs change, and computes its target assignment.

import { assert } from "../../../base/assert.ts";
import { elementAt } from "../../../base/arrays.ts";
import type { TopicId } from "../../../base/ids.ts";
import {
  consumerGroupBytesMax,
  groupEpochMax,
  groupPartitionsMax,
} from "../../../limits/limits.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { nameBytes } from "../group/memory.ts";
import type { Operation } from "../group/operation.ts";
import { canGrow, costOf, ownerOfGroup, type ShardState } from "../group/state.ts";
import { type Job, runSlice } from "../../../limits/work_queue.ts";
import { type Assignment, assignmentBytes } from "./assignment.ts";
import type { Resolution } from "./regex_resolver.ts";
import { assignRanges, assignUniformly, lookupCost, type Subscriber } from "./assignors.ts";
import { assignorNames, canDescribe, type ClusterView } from "./cluster_view.ts";
import { type ConsumerGroup, type ConsumerMember, noPartitions } from "./consumer_group.ts";
import { GroupWriter } from "./group_writer.ts";
import { isSame, sizeOf } from "./records.ts";

type GroupView = Pick<GroupWriter, "group" | "cluster">;

/** The job cost of a member. It limits the members whose targets a heartbeat stores itself. */
const memberCost = 100;
/** One operation stores targets until they have cost this much. */
const storeCostMax = 50_000;

/** The enabled assignor that most members ask for. The configured order breaks ties. */
export function preferredAssignor(cluster: ClusterView, group: ConsumerGroup): string {
  const votes = (name: string) => group.assignorVotes.get(name) ?? 0;
  return elementAt(
    assignorNames(cluster).sort((a, b) => votes(b) - votes(a)),
    0,
  );
}

/**
 * The existing topics that the member subscribes to. An unresolved regex matches none. A short regex
 * can match every topic, so its matches are not copied for each member.
 */
export function subscriptionOf(
  { cluster, group }: GroupView,
  { metadata }: Pick<ConsumerMember, "metadata">,
): Subscriber["topics"] {
  const matched = group.resolved.get(metadata.subscribedTopicRegex ?? "");
  const named = new Set(
    metadata.subscribedTopicNames.flatMap((name) => cluster.topicByName(name)?.id ?? []),
  );
  if (matched === undefined) return named;
  return { has: (id) => named.has(id) || matched.has(cluster.topicById(id)?.name ?? "") };
}

function subscribedTopics({ cluster, group }: GroupWriter): Topic[] {
  return [...group.topicNames.keys()].flatMap((name) => cluster.topicByName(name) ?? []);
}

/** Sums an FNV-1a hash of each topic's id and partition count, so their order does not matter. */
export function metadataHashOf(writer: GroupWriter): number {
  let sum = 0;
  for (const { id, slots } of subscribedTopics(writer)) {
    const text = `${slots.length}/${id}`;
    let hash = 0x811c9dc5;
    for (let at = 0; at < text.length; at += 1)
      hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
    sum += hash >>> 0;
  }
  return sum;
}

export function bumpEpoch(writer: GroupWriter, reason: string): void {
  const metadataHash = metadataHashOf(writer);
  const epoch = Math.min(writer.group.epoch + 1, groupEpochMax);
  writer.write({ type: "epoch", value: { epoch, metadataHash } });
  writer.log("group-rebalance", reason);
}

/** Bumps the group epoch if a subscribed topic was created, deleted or given more partitions. */
export function refreshTopics(writer: GroupWriter): void {
  const { group, cluster, state } = writer;
  state.regexResolver.refresh(group);
  if (group.checkedIndex === cluster.index) return;
  group.checkedIndex = cluster.index;
  if (metadataHashOf(writer) !== group.metadataHash) bumpEpoch(writer, "subscribed topics changed");
}

/** Stores the topics that match a regex, if they have changed. */
export function storeRegex(
  state: ShardState,
  operation: Operation,
  { regex, topics: matched, group }: Resolution,
): void {
  const writer = GroupWriter.open(state, operation, group.id);
  if (writer?.group !== group || !group.regexes.has(regex)) return;
  const topics = describableTopics(writer, matched);
  const previous = group.resolved.get(regex);
  if (previous !== undefined && isSame([...previous], topics)) return;
  const bytes = sizeOf(topics);
  const growth = bytes - sizeOf([...(previous ?? [])]);
  const added = topics.filter((name) => !group.topicNames.has(name)).length;
  const fits =
    bytes <= state.settings.recordBytesMax &&
    (growth <= 0 || group.subscriptionsBytes + growth <= consumerGroupBytesMax);
  const entryCount = added + topics.length - (previous?.size ?? 0);
  if (!canStore(writer, fits, growth + nameBytes * entryCount)) {
    group.regexVersion = -1;
    return;
  }
  const value = { topics, version: writer.cluster.index, timestamp: operation.wall };
  writer.write({ type: "regex", subject: regex, value });
  bumpEpoch(writer, "the topics that match a regex changed");
}

function describableTopics(
  { cluster, group: { regexCaller } }: GroupWriter,
  topics: readonly string[],
): readonly string[] {
  assert(regexCaller !== null, "a regex is resolved for a caller");
  return topics.filter((name) => canDescribe(cluster, regexCaller, name));
}

/** Logs the reason if not. The group then keeps its previous assignment. */
function canStore(writer: GroupWriter, fits: boolean, memoryBytes: number): boolean {
  const { state, operation, group } = writer;
  if (fits) return canGrow(state, operation, group.id, memoryBytes);
  writer.log(
    "group-metadata-too-large",
    "the group subscribes to too many topics or partitions; split the group",
  );
  return false;
}

/**
 * Runs the assignor if the target is out of date, at most once per assignment interval (KIP-1263).
 * A large group keeps its previous target while the assignor finishes in the background.
 */
export function updateTarget(writer: GroupWriter): void {
  const { group, cluster, operation, state } = writer;
  if (group.targetEpoch >= group.epoch || group.assignorRun !== null) return;
  const intervalMs = cluster.configs.groupNumber(group.id, "consumer.assignment.interval.ms");
  // The timestamp may come from a previous coordinator whose clock was ahead.
  if (Math.abs(operation.wall - group.targetTimestamp) < intervalMs) return;
  const counts = new Map(subscribedTopics(writer).map(({ id, slots }) => [id, slots.length]));
  const total = counts.values().reduce((sum, count) => sum + count, 0);
  // In the worst case one member's record lists every topic twice, and every partition and epoch.
  const fits =
    total <= groupPartitionsMax && 64 * counts.size + 8 * total <= state.settings.recordBytesMax;
  const workingBytes = assignmentBytes(counts.size, total);
  const growthMin = group.members
    .values()
    .reduce((left, member) => left - member.partitionsBytes(), 2 * workingBytes);
  if (!canStore(writer, fits, growthMin)) return;
  const job = computeTarget({ group, cluster }, counts);
  const slice = runSlice(job);
  if (slice.done) {
    if (canStoreTarget(writer, slice.value))
      storeTargets(writer, slice.value, group.members.values(), Infinity);
    return;
  }
  const { work, memory } = state.settings;
  const owner = operation.owner ?? ownerOfGroup(state, writer.entry);
  // An owner without room still gets one job, or its largest group could never rebalance.
  if (work.hasJobs(owner) && !canStore(writer, true, workingBytes)) return;
  const cancel = work.deferJob(
    owner,
    memory,
    finishInBackground(state, group, job, operation.owner),
  );
  writer.setAssignorRun({ groupBytes: group.bytes, workingBytes, cancel });
}

interface Target {
  /** The group epoch when the assignor started. */
  readonly epoch: number;
  /** By `identityOf`. */
  readonly assignments: ReadonlyMap<string, Assignment>;
}

/** A static member can restart with a new member id while the assignor runs, in the same epoch. */
function identityOf({ id, metadata }: ConsumerMember): string {
  return metadata.instanceId === null ? `member ${id}` : `instance ${metadata.instanceId}`;
}

/** Takes no writer, because that would keep the first operation and its request alive. */
function* computeTarget(
  { group, cluster }: GroupView,
  counts: ReadonlyMap<TopicId, number>,
): Job<Target> {
  const { epoch } = group;
  const assign = preferredAssignor(cluster, group) === "range" ? assignRanges : assignUniformly;
  const subscribers: Subscriber[] = [];
  // A copy, because a restarted static member would be visited twice.
  const members = Array.from(group.members.values(), (member) => ({
    id: identityOf(member),
    metadata: member.metadata,
    previous: member.target,
  }));
  for (const { id, metadata, previous } of members) {
    subscribers.push({
      id,
      instanceId: metadata.instanceId,
      topics: subscriptionOf({ group, cluster }, { metadata }),
      previous,
    });
    yield memberCost + lookupCost * metadata.subscribedTopicNames.length;
  }
  return { epoch, assignments: yield* assign(subscribers, counts) };
}

/**
 * Any change to the group in the meantime raises its epoch, and so causes another run.
 *
 * Until the last operation, some members have their new target and others their old one, under the old
 * epoch. That is safe, because a member only gets partitions that no member holds (reconcile.ts).
 */
function* finishInBackground(
  state: ShardState,
  group: ConsumerGroup,
  job: Job<Target>,
  owner: string | null,
): Job {
  const target = yield* job;
  // A live iterator, so that it reaches a static member that restarts meanwhile.
  const members = group.members.values();
  for (let isFirst = true; ; isFirst = false) {
    let cost = 0;
    state.settings.execute((operation) => {
      const writer = GroupWriter.open(state, operation, group.id);
      assert(writer?.group === group, "deleting a group cancels its assignor");
      const run = group.assignorRun;
      assert(run !== null, "a running assignor is charged to its group");
      // From here on, the members are charged for their targets.
      if (isFirst) writer.chargeAssignorRun({ ...run, groupBytes: 0, workingBytes: 0 });
      if (!isFirst || canStoreTarget(writer, target))
        cost = storeTargets(writer, target, members, storeCostMax);
      if (cost === 0) writer.setAssignorRun(null);
    }, owner);
    if (cost === 0) return;
    yield cost;
  }
}

function targetOf({ assignments }: Target, member: ConsumerMember): Assignment {
  return assignments.get(identityOf(member)) ?? noPartitions;
}

function canStoreTarget(writer: GroupWriter, target: Target): boolean {
  let growth = 0;
  for (const member of writer.group.members.values())
    growth += member.partitionsBytes(targetOf(target, member)) - member.partitionsBytes();
  return canStore(writer, true, growth);
}

/** Returns the cost if it stops at `costMax`, or 0 once it has stored every target and the epoch. */
function storeTargets(
  writer: GroupWriter,
  target: Target,
  members: Iterator<ConsumerMember>,
  costMax: number,
): number {
  const { group } = writer;
  const { epoch } = target;
  assert(epoch > group.targetEpoch, "the target epoch increases");
  assert(epoch <= group.epoch, "a target belongs to a group epoch that has begun");
  let cost = 0;
  for (let next = members.next(); next.done !== true; next = members.next()) {
    const assignment = targetOf(target, next.value);
    writer.setTarget(next.value, assignment);
    cost += costOf(assignment.bytes);
    if (cost >= costMax) return cost;
  }
  writer.write({ type: "targetEpoch", value: { epoch, timestamp: writer.operation.wall } });
  return 0;
}
