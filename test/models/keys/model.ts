// The specification of a keyed topic: a list of records for each key, in the order of their writes.
// It follows docs/clients/keys.md and docs/reference/keys.md, and knows no leader, index or page.
//
// Where the guides allow several outcomes, a function takes the product's outcome, and returns it if it
// is one of them.

/** Kafka's murmur2 hash of each key. With two, three and four partitions, alice is in 1, 0 and 1. */
const hashes = { alice: 1951417749, carol: 271431602, dave: 1727131798 } as const;
export type Key = keyof typeof hashes;
export const keys = Object.keys(hashes) as Key[];

/** A record's timestamp, compared with the time of its write. */
export type Stamp = "now" | "past" | "future";

export interface Entry {
  /** Differs from that of every other record. */
  readonly value: number;
  readonly partition: number;
  readonly stamp: Stamp;
  readonly period: number;
  /** Its producer chose another partition than murmur2 does, while the topic was not keyed. */
  readonly isMisplaced: boolean;
  /** Compaction removes a superseded record at a time of its choice. */
  fate: "kept" | "superseded" | "deleted";
}

/** The marker of an erasure. Only a topic that was not always keyed has it outside the key's partition. */
interface Marker extends Entry {
  readonly isCertain: boolean;
}

export interface Topic {
  /** Since the key's last erasure. */
  readonly history: Record<Key, Entry[]>;
  /** No read returns these, but they can be in the log until the cleaner has removed them. */
  readonly erased: Entry[];
  readonly markers: Record<Key, Marker[]>;
  isErasable: boolean;
  partitions: number;
  isKeyed: boolean;
  /** Its `retention.ms`. A limit on its size makes no difference to that. */
  retention: "default" | "unlimited" | "own";
  compacts: boolean;
  /** The topic holds the jobs of a queue. */
  isQueue: boolean;
  hasDeleted: boolean;
  hasCompacted: boolean;
  growthCount: number;
  /** How often the topic has become keyed, or has stopped being keyed. */
  period: number;
}

/** What a reader of a key has kept for a conditional write. */
interface Version {
  /** The number of records that the key had. */
  readonly count: number;
  /** A write with a "doubtful" version may conflict although the key has not changed. */
  trust: "valid" | "doubtful" | "void";
}

export interface State {
  topic: Topic | null;
  hasDeletedTopic: boolean;
  versions: Partial<Record<Key, Version>>;
}

export type Outcome = "done" | "rejected";

export function homeOf(topic: Pick<Topic, "partitions">, key: Key): number {
  return hashes[key] % topic.partitions;
}

export function entriesOf(topic: Topic): Entry[] {
  return [
    ...topic.erased,
    ...keys.flatMap((key) => [...topic.history[key], ...topic.markers[key]]),
  ];
}

/** An operation has made it hard to tell whether a key has changed. */
export function doubtVersions({ versions }: State): void {
  for (const version of Object.values(versions))
    if (version.trust === "valid") version.trust = "doubtful";
}

// Topics and their configs

/** A keyed topic keeps its records forever, whichever tool creates it, unless it gets a retention. */
export function create(state: State, partitions: number, isKeyed: boolean, hasRetention = false) {
  const byDefault = isKeyed ? "unlimited" : "default";
  const topic: Topic = {
    history: { alice: [], carol: [], dave: [] },
    erased: [],
    markers: { alice: [], carol: [], dave: [] },
    isErasable: false,
    partitions,
    isKeyed,
    retention: hasRetention ? "own" : byDefault,
    compacts: false,
    isQueue: false,
    hasDeleted: false,
    hasCompacted: false,
    growthCount: 0,
    period: 0,
  };
  state.topic = topic;
  return topic;
}

/** No version is valid in another topic of the same name. */
export function deleteTopic(state: State): void {
  state.topic = null;
  state.hasDeletedTopic = true;
  for (const version of Object.values(state.versions)) version.trust = "void";
}

/**
 * A topic that becomes keyed keeps its records forever, unless it has its own retention. A queue's topic
 * does so only if it is declared as a ledger. It may refuse to become keyed if a producer has misplaced a key.
 */
export function makeKeyed(
  state: State,
  topic: Topic,
  by: "declaration" | "config",
  actual: unknown,
): Outcome {
  if (topic.isKeyed) return "done";
  if (actual === "rejected" && entriesOf(topic).some((each) => each.isMisplaced)) return actual;
  topic.isKeyed = true;
  topic.period += 1;
  doubtVersions(state);
  const isLedger = by === "declaration" || !topic.isQueue;
  if (topic.retention === "default" && isLedger) topic.retention = "unlimited";
  return "done";
}

/** The retention stays as it is. */
export function makePlain(topic: Topic): void {
  if (topic.isKeyed) topic.period += 1;
  topic.isKeyed = false;
}

/**
 * A tool that replaces all configs, and names no retention, has not asked for a ledger to expire. A queue's
 * topic is a ledger if it keeps its records forever. A topic that erases keys goes on doing so.
 */
export function replaceConfigs(topic: Topic): void {
  const isKept = topic.isQueue ? topic.retention === "unlimited" : topic.retention !== "default";
  topic.retention = topic.isKeyed && isKept ? "unlimited" : "default";
  topic.compacts = false;
}

/** A queue never changes the retention. It rejects a topic that is compacted or erases keys. */
export function declareQueue(topic: Topic): Outcome {
  if (topic.compacts || topic.isErasable) return "rejected";
  topic.isQueue = true;
  return "done";
}

export function addPartition(state: State, topic: Topic): Outcome {
  if (topic.isKeyed) return "rejected";
  topic.partitions += 1;
  topic.growthCount += 1;
  doubtVersions(state);
  return "done";
}

// Writes

/** A keyed topic rejects a record outside its key's partition. */
export function write(topic: Topic, key: Key, value: number, stamp: Stamp, partition: number) {
  const isMisplaced = partition !== homeOf(topic, key);
  if (isMisplaced && topic.isKeyed) return "rejected";
  topic.history[key].push({
    value,
    partition,
    stamp,
    period: topic.period,
    isMisplaced,
    fate: "kept",
  });
  markSuperseded(topic);
  return "done";
}

/** The version of a read is void if the read was partial or unordered, unless its reader accepted that. */
export function keepVersion(state: State, topic: Topic, key: Key, isVoid: boolean): void {
  const trust = topic.hasCompacted ? "doubtful" : "valid";
  state.versions[key] = { count: topic.history[key].length, trust: isVoid ? "void" : trust };
}

/** A conditional write is stored only in a keyed topic, and only if its key has had no other write. */
export function writeIfUnchanged(
  { topic, versions }: State,
  record: { readonly key: Key; readonly value: number; readonly stamp: Stamp },
  actual: unknown,
): Outcome {
  const { key, value, stamp } = record;
  const version = versions[key];
  if (topic === null || !topic.isKeyed || version === undefined) return "rejected";
  if (version.trust === "void" || version.count !== topic.history[key].length) return "rejected";
  if (version.trust === "doubtful" && actual === "rejected") return "rejected";
  return write(topic, key, value, stamp, homeOf(topic, key));
}

// Operations that remove records

function deleteWhere(state: State, topic: Topic, isDeleted: (entry: Entry) => boolean): void {
  for (const entry of entriesOf(topic).filter(isDeleted)) {
    entry.fate = "deleted";
    topic.hasDeleted = true;
  }
  doubtVersions(state);
}

/** Deletes all records of a partition. A compacted topic rejects that, as in Kafka. */
export function trim(state: State, topic: Topic, partition: number): Outcome {
  if (topic.compacts) return "rejected";
  deleteWhere(state, topic, (entry) => entry.partition === partition);
  return "done";
}

/** The user gives the topic a short retention, it passes, and the user sets a long one. */
export function expireByTopic(state: State, topic: Topic): void {
  if (!topic.compacts) deleteWhere(state, topic, () => true);
  topic.retention = "own";
}

/** The cluster's default retention passes. It spares a queue's jobs, which no worker finishes here. */
export function expireByDefault(state: State, topic: Topic): void {
  if (topic.retention === "default" && !topic.isQueue && !topic.compacts)
    deleteWhere(state, topic, () => true);
}

/** A keyed topic needs force, unless its history was compacted before. A queue's topic and one that erases keys always refuse. */
export function startCompaction(state: State, topic: Topic, isForced: boolean, actual: unknown) {
  if (topic.isQueue || topic.isErasable) return "rejected";
  const needsForce = topic.isKeyed && !topic.compacts && !isForced;
  if (needsForce && (!topic.hasCompacted || actual === "rejected")) return "rejected";
  topic.compacts = true;
  topic.hasCompacted = true;
  markSuperseded(topic);
  doubtVersions(state);
  return "done";
}

export function stopCompaction(topic: Topic): void {
  topic.compacts = false;
}

function markSuperseded({ history, compacts }: Topic): void {
  for (const entries of compacts ? Object.values(history) : [])
    for (const [index, entry] of entries.entries()) {
      const hasNewer = entries.slice(index + 1).some((each) => each.partition === entry.partition);
      if (hasNewer && entry.fate === "kept") entry.fate = "superseded";
    }
}

// Erasures

export function allowErasure(topic: Topic): Outcome {
  if (topic.compacts || topic.isQueue) return "rejected";
  topic.isErasable = true;
  return "done";
}

/** The key starts over in every partition, and no earlier version of it is valid. */
export function erase({ versions }: State, topic: Topic, key: Key): Outcome {
  if (!topic.isErasable) return "rejected";
  topic.erased.push(...topic.history[key].splice(0));
  for (let partition = 0; partition < topic.partitions; partition += 1)
    addMarker(topic, key, partition, partition === homeOf(topic, key));
  const version = versions[key];
  if (version !== undefined) version.trust = "void";
  return "done";
}

function addMarker(topic: Topic, key: Key, partition: number, isCertain: boolean): void {
  const { period } = topic;
  const place = { partition, period, isMisplaced: false, isCertain };
  topic.markers[key].push({ ...place, value: 0, stamp: "now", fate: "kept" });
}

/** A key counts as erased while its partition has its marker, and not once no partition has one. */
export function wasErased(topic: Topic, key: Key, actual: unknown): unknown {
  const kept = topic.markers[key].filter(({ fate }) => fate === "kept");
  const home = homeOf(topic, key);
  if (kept.some(({ partition, isCertain }) => isCertain && partition === home)) return true;
  return kept.length > 0 && actual;
}

// Operations that move the topic

/** A mirror, a recovery and a restore keep every record and config. */
export function move(state: State): void {
  doubtVersions(state);
}

/** Whether the order of a key's records follows from one partition's offsets. */
export function isInOnePartition(topic: Topic, key: Key): boolean {
  const entries = topic.history[key].filter(({ fate }) => fate !== "deleted");
  return new Set(entries.map(({ partition }) => partition)).size <= 1;
}

/** An export and an import by key give a new keyed topic the records and erasures that the old one still has. */
export function copy(state: State, old: Topic, partitions: number): void {
  deleteTopic(state);
  const topic = create(state, partitions, true);
  topic.isErasable = old.isErasable;
  for (const key of keys)
    for (const { fate, isCertain } of old.markers[key])
      if (fate === "kept") addMarker(topic, key, homeOf(topic, key), isCertain);
  for (const key of keys)
    for (const { value, stamp, fate } of old.history[key])
      if (fate === "kept") write(topic, key, value, stamp, homeOf(topic, key));
}

// Reads

export interface Read {
  readonly values: readonly number[];
  readonly isPartial: boolean;
  readonly isUnordered: boolean;
}

const valuesOf = (entries: readonly Entry[]) => entries.map(({ value }) => value);

/** The records of a key that the topic has, given that it has shown these values. */
function presentOf(topic: Topic, key: Key, shown: readonly number[]): Entry[] {
  return topic.history[key].filter(
    ({ fate, value }) => fate === "kept" || (fate === "superseded" && shown.includes(value)),
  );
}

/**
 * The order of a key's records is known, whatever their timestamps are, if the key changed its partition
 * only when the topic became keyed or stopped being keyed, never returned, and ended in its own partition.
 */
function mayBeUnordered(topic: Topic, key: Key): boolean {
  const entries = topic.history[key].filter(({ fate }) => fate !== "deleted");
  const left = new Set<number>();
  return entries.some(({ partition, period }, index) => {
    const previous = entries[index - 1];
    if (previous === undefined || previous.partition === partition) return false;
    left.add(previous.partition);
    return previous.period === period || left.has(partition) || left.has(homeOf(topic, key));
  });
}

/**
 * A read returns the key's `last` newest records in the order of their writes, or says that it may not:
 *
 * - It is partial if it lacks one of them. A history that is being compacted is always partial, but its
 *   newest record is not. A read is not partial in a topic that has never lost anything.
 * - In a keyed topic, it is unordered if the order is unknown. Another topic promises no order between
 *   partitions.
 */
export function read(topic: Topic, key: Key, last: number, actual: Read): Read {
  const present = valuesOf(presentOf(topic, key, actual.values));
  const isUnordered = topic.isKeyed && mayBeUnordered(topic, key) && actual.isUnordered;
  const isInAnyOrder = isUnordered || (!topic.isKeyed && isSpread(topic, key));
  const shown = [...new Set(actual.values)].filter((value) => present.includes(value));
  const isComplete = shown.length === Math.min(last, present.length);
  const values = isInAnyOrder && isComplete ? shown : present.slice(-last);

  const wanted = valuesOf(topic.history[key]).slice(-last);
  const lacksOne = isInAnyOrder
    ? values.length < wanted.length
    : wanted.some((value) => !values.includes(value));
  const mustBePartial = lacksOne || (topic.compacts && last > 1);
  const mayBePartial = topic.hasDeleted || (topic.hasCompacted && last > 1);
  return { values, isPartial: mustBePartial || (mayBePartial && actual.isPartial), isUnordered };
}

function isSpread(topic: Topic, key: Key): boolean {
  return new Set(topic.history[key].map(({ partition }) => partition)).size > 1;
}

/** The client throws instead of returning a partial or unordered history of a keyed topic. */
export function refusesRead(topic: Topic, { isPartial, isUnordered }: Read): boolean {
  return topic.isKeyed && (isPartial || isUnordered);
}

/** A search finds all records of the key, in any order, whichever partitions they are in. */
export function search(topic: Topic, key: Key, actual: Read): Read {
  const sorted = valuesOf(presentOf(topic, key, actual.values)).sort((a, b) => a - b);
  const { isPartial } = read(topic, key, Infinity, { ...actual, values: sorted });
  return { values: sorted, isPartial, isUnordered: false };
}
