// The health of the cluster as far as the metadata shows it, and whether a node is safe to restart.
// Both visit every partition, so they run on request and are cached until the metadata changes.

import { isOffline } from "../../../contracts/host/commands.ts";
import { hasMember } from "../../../contracts/log/copyset.ts";
import type { HealthReason, PartitionCounts } from "../../../contracts/operations/health.ts";
import { type NodeId, none, type Slot, slot as slotOf } from "../../../base/ids.ts";
import type { QuorumState } from "../../../contracts/host/node_contract.ts";
import { plural, pluralWithExample } from "../../../text/plural.ts";
import { type ClusterImage, ReplicaStates } from "../../metadata/metadata.ts";
import type { Environment } from "../../partition/partition.ts";

export interface RestartCheck {
  readonly safe: boolean;
  /** Why the restart should wait. */
  readonly reasons: string[];
  /** What a restart interrupts even in a healthy cluster, so that waiting cannot help. */
  readonly warnings: string[];
}

const categories = [
  "leaderless",
  "unavailable",
  "underReplicated",
  "underMinIsr",
  "reassigning",
] as const;
const namesMax = 1000;

interface Census {
  readonly index: number;
  readonly counts: PartitionCounts;
  readonly names: Record<(typeof categories)[number], string[]>;
  /** The partitions that `counts.underMinIsr` counts, by cause. */
  readonly minIsr: { readonly tooHigh: Slot[]; readonly outOfSync: Slot[] };
  /** The partitions that this node leads. */
  readonly leaderCount: number;
}

export class ClusterHealth {
  /** Controller elections and fenced nodes that this process has seen. */
  readonly stats = { elections: 0, fencings: 0 };
  readonly #env: Environment & { readonly hasController: boolean };
  #quorum: QuorumState = { controller: null, term: 0, voters: [] };
  /** The last state that had a controller. */
  #elected = this.#quorum;
  readonly #offline = new Set<NodeId>();
  #census: Census | null = null;
  #impact = { key: "", atRisk: 0, notRedundant: 0 };

  constructor(env: Environment & { readonly hasController: boolean }) {
    this.#env = env;
  }

  get isController(): boolean {
    return this.#quorum.controller === this.#env.settings.nodeId;
  }

  onQuorumChange(quorum: QuorumState): void {
    this.#quorum = quorum;
    if (quorum.controller === null) return;
    if (this.#elected.controller !== null && quorum.term !== this.#elected.term)
      this.stats.elections += 1;
    this.#elected = quorum;
  }

  onNodeChange(node: NodeId): void {
    const { image, settings } = this.#env;
    if (!isOffline(image.nodeOf(node)?.state ?? "active")) return void this.#offline.delete(node);
    const isReplay = image.nodeOf(settings.nodeId)?.bootId !== settings.bootId;
    if (!isReplay && !this.#offline.has(node)) this.stats.fencings += 1;
    this.#offline.add(node);
  }

  census(): Census {
    const { image, settings } = this.#env;
    if (this.#census?.index === image.index) return this.#census;
    const states = new ReplicaStates(image);
    const counts = {
      total: image.partitionCount,
      leaderless: 0,
      unavailable: 0,
      underReplicated: 0,
      underMinIsr: 0,
      reassigning: 0,
    };
    const names: Census["names"] = {
      leaderless: [],
      unavailable: [],
      underReplicated: [],
      underMinIsr: [],
      reassigning: [],
    };
    const minIsr: Census["minIsr"] = { tooHigh: [], outOfSync: [] };
    let leaderCount = 0;
    for (const slot of slotsOf(image)) {
      if (image.isLedBy(slot, settings.nodeId)) leaderCount += 1;
      const isIn = states.classify(slot);
      if (isIn.underMinIsr)
        minIsr[states.isMinIsrTooHigh(slot) ? "tooHigh" : "outOfSync"].push(slot);
      for (const category of categories) {
        if (!isIn[category]) continue;
        counts[category] += 1;
        if (counts[category] <= namesMax) names[category].push(nameOf(image, slot));
      }
    }
    // All records of a snapshot share one index.
    this.#census = {
      index: image.isLoadingSnapshot ? -1 : image.index,
      counts,
      names,
      minIsr,
      leaderCount,
    };
    return this.#census;
  }

  describe() {
    const { image, hasController } = this.#env;
    const { counts, names } = this.census();
    return {
      controllerId: hasController ? (this.#elected.controller ?? none) : none,
      reasons: [...this.reasons()],
      nodes: Array.from(image.nodes(), ({ node, state }) => ({ node, state })).sort(
        (a, b) => a.node - b.node,
      ),
      partitions: counts,
      names,
    };
  }

  /** Nothing without a controller: the metadata is stale then, and `NodeHealth` says so. */
  *reasons(): Iterable<HealthReason> {
    const { image, hasController } = this.#env;
    if (!hasController) return;
    const { counts, names, minIsr } = this.census();
    const partitions = (count: number, example = ""): string =>
      `${count} of ${plural(counts.total, "partition")} (${count === 1 ? "" : "such as "}${example})`;
    const are = (count: number): string => (count === 1 ? "is" : "are");
    for (const { node, state } of image.nodes())
      if (isOffline(state))
        yield {
          code: "node-offline",
          severity: "degraded",
          node,
          message: `node ${node} is offline`,
          remedy: `restart node ${node}, or drain and remove it; pyralog cluster lists all nodes`,
        };
    yield* missingListeners(image);
    if (counts.unavailable > 0)
      yield {
        code: "partitions-unavailable",
        severity: "unavailable",
        node: none,
        message: `${partitions(counts.unavailable, names.unavailable[0])} cannot be read or written`,
        remedy: "start the offline nodes",
      };
    const { tooHigh, outOfSync } = minIsr;
    if (tooHigh[0] !== undefined) {
      const topic = image.slotTopic(tooHigh[0]);
      const { width } = image.placementOf(tooHigh[0]).table;
      yield {
        code: "min-isr-too-high",
        severity: "degraded",
        node: none,
        message: `min.insync.replicas exceeds the replication factor of ${partitions(tooHigh.length, nameOf(image, tooHigh[0]))}: every produce with acks=all is rejected`,
        remedy: `pyralog topic config ${topic?.name} --unset min.insync.replicas, or add replicas: pyralog topic set-replicas ${topic?.name} ${topic?.minInsyncReplicas(width)}`,
      };
    }
    if (outOfSync[0] !== undefined)
      yield {
        code: "under-min-isr",
        severity: "degraded",
        node: none,
        message: `${partitions(outOfSync.length, nameOf(image, outOfSync[0]))} ${are(outOfSync.length)} under min.insync.replicas; writes succeed if enough replicas are online`,
        remedy:
          "start any offline nodes, or lower the minimum: pyralog topic config NAME --set min.insync.replicas=N",
      };
    if (counts.underReplicated > 0)
      yield {
        code: "under-replicated",
        severity: "degraded",
        node: none,
        message: `${partitions(counts.underReplicated, names.underReplicated[0])} ${are(counts.underReplicated)} under-replicated`,
        remedy: "start any offline nodes and wait for them to catch up",
      };
    const pending = [...image.topics()].filter(
      (topic) => !topic.internal && topic.pendingReplicationFactor > 1,
    );
    if (pending[0] !== undefined)
      yield {
        code: "recovery-incomplete",
        severity: "degraded",
        node: none,
        message: `${pluralWithExample(pending.length, "topic", pending[0].name)} ${pending.length === 1 ? "has" : "have"} had only one replica since pyralog recover`,
        remedy: `start nodes with empty data directories until ${pending[0].pendingReplicationFactor} are active`,
      };
  }

  /** Whether the metadata quorum and every write quorum survive while the node is stopped. */
  checkRestart(node: NodeId): RestartCheck {
    const { image, hasController } = this.#env;
    if (!hasController)
      return { safe: false, reasons: ["there is no active controller"], warnings: [] };
    const reasons: string[] = [];
    const warnings: string[] = [];
    const { voters } = this.#quorum;
    const online = [...image.nodes()].filter(
      ({ state, memberId }) => !isOffline(state) && voters.includes(memberId),
    );
    if (online.some((voter) => voter.node === node) && 2 * (online.length - 1) <= voters.length)
      (voters.length < 3 ? warnings : reasons).push(
        `only ${online.length - 1} of ${voters.length} metadata voters would be online`,
      );
    const { atRisk, notRedundant } = this.#impactOf(node);
    if (atRisk > 0)
      reasons.push(
        `${plural(atRisk, "partition")} would have fewer in-sync replicas than min.insync.replicas`,
      );
    if (notRedundant > 0)
      warnings.push(
        `${plural(notRedundant, "partition")} ${notRedundant === 1 ? "needs all of its" : "need all of their"} replicas and may be unavailable`,
      );
    return { safe: reasons.length === 0, reasons, warnings };
  }

  #impactOf(node: NodeId): { readonly atRisk: number; readonly notRedundant: number } {
    const { image } = this.#env;
    const key = `${node} ${image.index} ${image.isLoadingSnapshot}`;
    if (this.#impact.key === key) return this.#impact;
    this.#impact = { key, atRisk: 0, notRedundant: 0 };
    const states = new ReplicaStates(image, node);
    for (const slot of this.#offline.has(node) ? [] : slotsOf(image)) {
      const affected = image
        .placementsOf(slot)
        .filter(
          (placement) => hasMember(placement.table, node) && states.isUnderMinIsr(slot, placement),
        );
      // Waiting helps only if a replica other than this node is out of sync.
      if (affected.some((placement) => states.deficitOf(slot, placement) > 1))
        this.#impact.atRisk += 1;
      else if (affected.length > 0) this.#impact.notRedundant += 1;
    }
    return this.#impact;
  }
}

/** Offline nodes do not count: they serve no clients, and may return with other listeners. */
function* missingListeners(image: ClusterImage): Iterable<HealthReason> {
  const online = [...image.nodes()].filter(({ state }) => !isOffline(state));
  for (const name of new Set(
    online.flatMap(({ listeners }) => listeners.map((each) => each.name)),
  )) {
    const lacking = online
      .filter(({ listeners }) => !listeners.some((each) => each.name === name))
      .map(({ node }) => node)
      .sort((a, b) => a - b);
    if (lacking.length === 0) continue;
    const nodes = `${lacking.length === 1 ? "node" : "nodes"} ${lacking.join(", ")}`;
    yield {
      code: "listener-missing",
      severity: "degraded",
      node: none,
      message: `listener "${name}" is missing on ${nodes}: its clients cannot reach the partition leaders and coordinators there`,
      remedy: `add [listeners.${name}] to the configuration and restart ${nodes}, or remove it from all nodes`,
    };
  }
}

function* slotsOf(image: ClusterImage): Iterable<Slot> {
  for (const { slots } of image.topics()) for (const slot of slots) yield slotOf(slot);
}

export function nameOf(image: ClusterImage, slot: Slot): string {
  return `${image.slotTopic(slot)?.name}/${image.slotPartition(slot)}`;
}
