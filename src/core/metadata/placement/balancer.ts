// Chooses the moves that even out leaders and bytes (ADR 42). It improves the current assignment one
// move at a time, in this order:
//
//   1. leaders of striped partitions, which determine their copysets
//   2. copysets that are not spread over machines and racks (failure_domains.ts), in any epoch
//   3. bytes, largest partitions first
//   4. replica counts, smallest partitions first, as far as the bytes stay even
//   5. leaders of the other partitions, which moves no data
//
// The records of striped partitions stay where they are, except in step 2 (ADR 97).
//
// Invariants: a move never changes the replication factor or makes a copyset less spread; only
// active nodes receive anything; a balanced cluster needs no moves.

import { elementAt } from "../../../base/arrays.ts";
import type { PartitionMove } from "../../../contracts/host/commands.ts";
import {
  copysetStrategies,
  type CopysetTable,
  hasMember,
  nodesetOf,
  type Placement,
} from "../../../contracts/log/copyset.ts";
import { type NodeId, type PartitionIndex, type Slot, slot as slotOf } from "../../../base/ids.ts";
import type { ClusterImage } from "../image/image.ts";
import type { Topic } from "../image/topics.ts";
import { leaderPool } from "./node_roles.ts";
import { stripesOf } from "./placement.ts";
import { withoutPin } from "./placement_table.ts";
import { crowding, isSpread, locationLookup, type LocationOf } from "./failure_domains.ts";

export interface DiskUsage {
  /** The bytes of each partition on each node. Empty replicas may be omitted. */
  readonly partitions: ReadonlyMap<Slot, ReadonlyMap<NodeId, number>>;
  /** How much more each node may store. Unlimited if omitted. */
  readonly spareBytes: ReadonlyMap<NodeId, number>;
}

export interface NodeLoad {
  leaders: number;
  replicas: number;
  bytes: number;
}

export interface PlannedMove extends PartitionMove {
  readonly topicName: string;
  readonly fromLeader: NodeId;
  /** An estimate of the bytes to copy. */
  readonly bytes: number;
}

export interface BalancePlan {
  readonly moves: readonly PlannedMove[];
  /** The active nodes. `replicas` omits striped partitions. */
  readonly nodes: readonly {
    readonly node: NodeId;
    readonly before: NodeLoad;
    readonly after: NodeLoad;
  }[];
}

interface Partition {
  readonly topic: Topic;
  readonly index: PartitionIndex;
  readonly placement: Placement;
  readonly fromLeader: NodeId;
  readonly stored: ReadonlyMap<NodeId, number>;
  /** The size of one complete replica. */
  readonly bytes: number;
  /** The partition is not striped, and has older epochs on other nodes. */
  readonly isScattered: boolean;
  /** The partition is striped, and has a copyset that is not spread. */
  readonly isCrowded: boolean;
  nodes: readonly NodeId[];
  leader: NodeId;
}

/** An active node in the planned assignment. */
interface Candidate extends NodeLoad {
  readonly node: NodeId;
  readonly before: NodeLoad;
  readonly topicLeaders: Map<Topic, number>;
  readonly topicReplicas: Map<Topic, number>;
  /** Not part of `bytes`: old records must not take the place of replicas that get traffic. */
  stripedBytes: number;
  spareBytes: number;
}

/** Yields regularly, so that the caller can spread the work over several ticks. */
type Work<T = void> = Generator<void, T, void>;

/** A node this close to the mean is balanced. */
const tolerance = 0.05;
const toleranceBytesMin = 256 * 1024;
const passesMax = 8;
/** The search for pairs of transfers is quadratic, and one leader matters less among more. */
const pairSearchPartitionsMax = 1000;
/** Partition-node pairs examined between two yields. */
const workPerSlice = 20_000;
const noBytes: ReadonlyMap<NodeId, number> = new Map();

export class Balancer {
  readonly #image: ClusterImage;
  readonly #usage: DiskUsage;
  /** The active nodes, and those of them that store replicas. */
  readonly #all = new Map<NodeId, Candidate>();
  readonly #nodes = new Map<NodeId, Candidate>();
  readonly #striped: Partition[] = [];
  readonly #plain: Partition[] = [];
  readonly #locationOf: LocationOf;
  readonly #spread = new Map<CopysetTable, boolean>();
  #work = 0;

  constructor(image: ClusterImage, usage: DiskUsage) {
    this.#image = image;
    this.#usage = usage;
    this.#locationOf = locationLookup(image.nodes());
    const zero = { leaders: 0, replicas: 0, bytes: 0 };
    for (const { node, state, isCoordinatorOnly } of [...image.nodes()].sort(
      (a, b) => a.node - b.node,
    )) {
      if (state !== "active") continue;
      const spareBytes = usage.spareBytes.get(node) ?? Infinity;
      const candidate = {
        ...zero,
        node,
        before: { ...zero },
        topicLeaders: new Map(),
        topicReplicas: new Map(),
        stripedBytes: 0,
        spareBytes,
      };
      this.#all.set(node, candidate);
      if (!isCoordinatorOnly) this.#nodes.set(node, candidate);
    }
  }

  *plan(): Work<BalancePlan> {
    const slots = [...this.#image.topics()].flatMap((topic) => Array.from(topic.slots, slotOf));
    yield* this.#each(slots, (slot) => this.#add(slot));
    yield* this.#balanceStripedLeaders();
    yield* this.#moveReplicas(
      this.#plain,
      "replicas",
      (_partition, _from, _to, spreads) => spreads,
    );
    // Next to one huge partition, moving all the tiny ones would not even out the bytes.
    const { mean, high } = this.#rangeOf("bytes");
    const large = dropNegligible(
      this.#plain.toSorted((a, b) => b.bytes - a.bytes),
      (high - mean) / 2,
    );
    yield* this.#balanceBytes(large);
    yield* this.#balanceReplicaCounts(new Set(large));
    yield* this.#balanceLeaders(this.#plain, ({ nodes }) => nodes);
    const moves: PlannedMove[] = [];
    yield* this.#each([...this.#plain, ...this.#striped], (partition) => {
      const move = moveOf(partition);
      if (move !== null) moves.push(move);
    });
    const nodes = Array.from(
      this.#all.values(),
      ({ node, before, leaders, replicas, bytes, stripedBytes }) => ({
        node,
        before,
        after: { leaders, replicas, bytes: Math.round(bytes + stripedBytes) },
      }),
    );
    return { moves, nodes };
  }

  *#each<T>(all: readonly T[], visit: (each: T) => void): Work {
    for (const each of all) {
      visit(each);
      this.#work += 10 + this.#nodes.size;
      if (this.#work < workPerSlice) continue;
      this.#work = 0;
      yield;
    }
  }

  /** Repeats `improve` over all partitions until it changes none. */
  *#repeat(partitions: readonly Partition[], improve: (each: Partition) => boolean): Work {
    for (let pass = 0; pass < passesMax; pass += 1) {
      let changes = 0;
      yield* this.#each(partitions, (each) => (changes += Number(improve(each))));
      if (changes === 0) return;
    }
  }

  #add(slot: Slot): void {
    const image = this.#image;
    const topic = image.slotTopic(slot);
    if (topic === undefined) return;
    const placement = image.placementOf(slot);
    const { table } = placement;
    const nodes = nodesetOf(table);
    const isPlain = table.strategy === "per_partition";
    const stored = this.#usage.partitions.get(slot) ?? noBytes;
    const sizes = [...stored.values()];
    const fromLeader = image.leaderOf(slot);
    const preferred = elementAt(nodes, 0);
    const partition = {
      topic,
      index: image.slotPartition(slot),
      placement,
      fromLeader,
      stored,
      nodes,
      bytes: Math.max(sum(sizes) / table.width, ...sizes),
      isScattered:
        isPlain &&
        image
          .placementsOf(slot)
          .some(
            (old) =>
              old.table.width !== table.width ||
              nodesetOf(old.table).some((node) => !hasMember(table, node)),
          ),
      isCrowded: !isPlain && image.placementsOf(slot).some((each) => !this.#isSpread(each.table)),
      leader: isPlain && this.#nodes.has(preferred) ? preferred : fromLeader,
    };
    (isPlain ? this.#plain : this.#striped).push(partition);
    for (const node of this.#active([fromLeader])) node.before.leaders += 1;
    for (const node of this.#active(stored.keys())) {
      const bytes = stored.get(node.node) ?? 0;
      node.before.bytes += bytes;
      if (!isPlain) node.stripedBytes += bytes;
    }
    for (const node of isPlain ? this.#active(nodes) : []) {
      node.before.replicas += 1;
      countReplica(node, partition, 1);
    }
  }

  #isSpread(table: CopysetTable): boolean {
    const known =
      this.#spread.get(table) ?? isSpread(table, [...this.#nodes.keys()], this.#locationOf);
    this.#spread.set(table, known);
    return known;
  }

  #active(nodes: Iterable<NodeId>): readonly Candidate[] {
    return Array.from(nodes, (node) => this.#all.get(node)).filter((node) => node !== undefined);
  }

  /** The mean of a load, and how far from it a balanced node may be. */
  #rangeOf(load: "bytes" | "replicas") {
    const mean = sum(Array.from(this.#nodes.values(), (node) => node[load])) / this.#nodes.size;
    const slack = Math.max(mean * tolerance, load === "bytes" ? toleranceBytesMin : 0);
    return { mean, low: mean - slack, high: mean + slack };
  }

  /**
   * Lowers the sum of squares of the leader counts, both per topic and in total. Totals alone would let
   * idle internal topics offset a busy topic that is led by one node.
   */
  *#balanceLeaders(
    partitions: readonly Partition[],
    eligible: (each: Partition) => Iterable<NodeId>,
  ): Work {
    yield* this.#each(partitions, ({ leader, topic }) => {
      for (const node of this.#active([leader])) countLeader(node, topic, 1);
    });
    /** Makes the best transfer of the partition, if it gains more than `loss`. */
    const improve = (partition: Partition, loss = 0): boolean => {
      const from = this.#all.get(partition.leader);
      if (from === undefined) return false;
      const gain = (to: Candidate): number => leaderGain(partition, from, to);
      const to = this.#active(eligible(partition)).reduce(
        (a, b) => (gain(b) > gain(a) ? b : a),
        from,
      );
      if (to === from || gain(to) <= loss) return false;
      transferLeader(partition, from, to);
      return true;
    };
    /** Two nodes that share no partition can still exchange a leadership through a third. */
    const improvePair = (partition: Partition): boolean => {
      const from = this.#all.get(partition.leader);
      if (from === undefined) return false;
      const isBehind = (node: Candidate): boolean =>
        from.leaders - node.leaders > 1 || topicLeaderExcess(partition, from, node) > 1;
      if (!this.#nodes.values().some(isBehind)) return false;
      return this.#active(eligible(partition)).some((via) => {
        if (via === from) return false;
        this.#work += partitions.length;
        const loss = -leaderGain(partition, from, via);
        transferLeader(partition, from, via);
        if (partitions.some((next) => next.leader === via.node && improve(next, loss))) return true;
        transferLeader(partition, via, from);
        return false;
      });
    };
    yield* this.#repeat(partitions, improve);
    if (partitions.length <= pairSearchPartitionsMax)
      yield* this.#repeat(partitions, (each) => improve(each) || improvePair(each));
  }

  /** A partition whose leader is in the wrong role gets one of `leaderPool` first. */
  *#balanceStripedLeaders(): Work {
    const active = [...this.#image.nodes()].filter(({ node }) => this.#all.has(node));
    const pools = new Map(
      copysetStrategies.map((strategy) => [
        strategy,
        leaderPool(active, strategy)
          .map(({ node }) => node)
          .sort((a, b) => a - b),
      ]),
    );
    const poolOf = ({ placement }: Partition): readonly NodeId[] =>
      pools.get(placement.table.strategy) ?? [];
    yield* this.#each(this.#striped, (partition) => {
      const pool = poolOf(partition);
      if (!pool.includes(partition.leader))
        partition.leader = pool[partition.index % pool.length] ?? partition.leader;
    });
    yield* this.#balanceLeaders(this.#striped, poolOf);
    // Only new records follow the leader, unless the partition is crowded.
    const stripes = stripesOf(this.#image);
    yield* this.#each(this.#striped, (partition) => {
      const { placement, leader, fromLeader, isCrowded } = partition;
      if (leader === fromLeader && !isCrowded) return;
      partition.nodes = nodesetOf(
        stripes.place(isCrowded ? withoutPin(placement) : placement, leader).table,
      );
    });
  }

  *#balanceBytes(largestFirst: readonly Partition[]): Work {
    const { mean, low, high } = this.#rangeOf("bytes");
    // The margin keeps a move from merely swapping the heavy node and the light one.
    const helps = ({ bytes }: Partition, from: Candidate, to: Candidate): boolean =>
      (from.bytes > high || to.bytes < low) && from.bytes - to.bytes > 1.25 * bytes;
    const fits = (partition: Partition, from: Candidate, to: Candidate): boolean =>
      helps(partition, from, to) &&
      Math.min(from.bytes - mean, mean - to.bytes) > partition.bytes / 2;
    // Moves that also spread their topic come first, so that new nodes get a share of every topic.
    yield* this.#moveReplicas(
      largestFirst,
      "bytes",
      (each, from, to) => fits(each, from, to) && topicExcess(each, from, to) > 1,
    );
    yield* this.#moveReplicas(largestFirst, "bytes", fits);
    yield* this.#moveReplicas(largestFirst, "bytes", helps);
  }

  *#balanceReplicaCounts(large: ReadonlySet<Partition>): Work {
    const counts = this.#rangeOf("replicas");
    const { low, high } = this.#rangeOf("bytes");
    const smallestFirst = this.#plain.toSorted(
      (a, b) => Number(a.topic.internal) - Number(b.topic.internal) || a.bytes - b.bytes,
    );
    for (const excessMin of [2, 1])
      yield* this.#moveReplicas(smallestFirst, "replicas", (partition, from, to) => {
        if (from.replicas <= counts.high && to.replicas >= counts.low) return false;
        if (from.replicas - to.replicas < 2 || topicExcess(partition, from, to) < excessMin)
          return false;
        return (
          !large.has(partition) ||
          (from.bytes - partition.bytes >= low && to.bytes + partition.bytes <= high)
        );
      });
  }

  /** Moves replicas while `isWanted`, each between the pair of nodes that differ most in `load`. */
  #moveReplicas(
    partitions: readonly Partition[],
    load: "bytes" | "replicas",
    isWanted: (partition: Partition, from: Candidate, to: Candidate, spreads: boolean) => boolean,
  ): Work {
    const locationOf = this.#locationOf;
    return this.#repeat(partitions, (partition) => {
      let best: { from: Candidate; to: Candidate } | null = null;
      for (const from of this.#active(partition.nodes)) {
        const staying = partition.nodes.filter((node) => node !== from.node);
        const before = crowding(from.node, staying, locationOf);
        for (const to of this.#nodes.values()) {
          if (best !== null && from[load] - to[load] <= best.from[load] - best.to[load]) continue;
          if (partition.nodes.includes(to.node) || to.spareBytes <= partition.bytes) continue;
          const after = crowding(to.node, staying, locationOf);
          if (after > before) continue;
          if (isWanted(partition, from, to, after < before)) best = { from, to };
        }
      }
      if (best === null) return false;
      const { from, to } = best;
      countReplica(from, partition, -1);
      countReplica(to, partition, 1);
      to.spareBytes -= partition.bytes;
      partition.nodes = partition.nodes.map((node) => (node === from.node ? to.node : node));
      if (partition.leader === from.node) partition.leader = to.node;
      return true;
    });
  }
}

function moveOf(partition: Partition): PlannedMove | null {
  const { topic, placement, nodes, leader, fromLeader } = partition;
  const from = nodesetOf(placement.table);
  const move = {
    topic: topic.id,
    topicName: topic.name,
    partition: partition.index,
    from,
    fromLeader,
    leader,
  };
  // Typically, one member of each copyset is replaced.
  if (partition.isCrowded)
    return { ...move, to: nodes, copiesData: true, bytes: Math.round(partition.bytes) };
  if (placement.table.strategy !== "per_partition")
    return leader === fromLeader ? null : { ...move, to: nodes, copiesData: false, bytes: 0 };
  const to = nodes.toSorted((a, b) => Number(b === leader) - Number(a === leader));
  const receivers = to.filter((node) => partition.isScattered || !from.includes(node));
  if (receivers.length === 0 && leader === fromLeader && to[0] === from[0]) return null;
  return {
    ...move,
    to,
    copiesData: receivers.length > 0,
    bytes: bytesToCopy(partition, receivers),
  };
}

function storedOn({ stored }: Partition, node: NodeId): number {
  return stored.get(node) ?? 0;
}

function bytesToCopy(partition: Partition, receivers: readonly NodeId[]): number {
  return Math.round(sum(receivers.map((node) => partition.bytes - storedOn(partition, node))));
}

/** Removes the smallest partitions, up to `bytes` in total. */
function dropNegligible(largestFirst: readonly Partition[], bytes: number): readonly Partition[] {
  let total = 0;
  return largestFirst.slice(
    0,
    largestFirst.findLastIndex((each) => (total += each.bytes) > bytes) + 1,
  );
}

function topicExcess({ topic }: Partition, from: Candidate, to: Candidate): number {
  return (from.topicReplicas.get(topic) ?? 0) - (to.topicReplicas.get(topic) ?? 0);
}

function countReplica(node: Candidate, { topic, bytes }: Partition, delta: number): void {
  node.replicas += delta;
  node.bytes += delta * bytes;
  increase(node.topicReplicas, topic, delta);
}

function topicLeaderExcess({ topic }: Partition, from: Candidate, to: Candidate): number {
  return (from.topicLeaders.get(topic) ?? 0) - (to.topicLeaders.get(topic) ?? 0);
}

/** With equal weights, a topic would stay uneven whenever the totals are even. */
function leaderGain(partition: Partition, from: Candidate, to: Candidate): number {
  if (from === to) return 0;
  return 10 * (topicLeaderExcess(partition, from, to) - 1) + 9 * (from.leaders - to.leaders - 1);
}

function transferLeader(partition: Partition, from: Candidate, to: Candidate): void {
  countLeader(from, partition.topic, -1);
  countLeader(to, partition.topic, 1);
  partition.leader = to.node;
}

function countLeader(node: Candidate, topic: Topic, delta: number): void {
  node.leaders += delta;
  increase(node.topicLeaders, topic, delta);
}

function increase<K>(counts: Map<K, number>, key: K, delta: number): void {
  counts.set(key, (counts.get(key) ?? 0) + delta);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
