// The health of the cluster as this node sees it, and whether a machine is safe to restart. Both
// visit every partition, so they run on request, a slice per tick, and are cached until their inputs
// change.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { isOffline } from "../../../contracts/host/commands.ts";
import {
  hasMember,
  minCopysetOverlap,
  nodesetOf,
  type Placement,
} from "../../../contracts/log/copyset.ts";
import { resumeRetentionCommand } from "../../../contracts/operations/disaster_recovery.ts";
import type { HealthReason, PartitionCounts } from "../../../contracts/operations/health.ts";
import {
  localProblems,
  type PartitionProblem,
  replicaProblems,
} from "../../../contracts/operations/partition_problems.ts";
import { type NodeId, none, type Slot } from "../../../base/ids.ts";
import { metadataSnapshotBytesMax } from "../../../limits/limits.ts";
import type { QuorumState } from "../../../contracts/host/node_contract.ts";
import { plural, pluralWithExample } from "../../../text/plural.ts";
import type { Job } from "../../../limits/work_queue.ts";
import {
  type ClusterImage,
  conflictingReplicas,
  findRegistryProblem,
  isAwaitingReplicas,
  type LocalFaults,
  type PartitionStatuses,
  ReplicaStates,
  schemasTopic,
  type Topic,
} from "../../metadata/metadata.ts";
import type { Environment } from "../../partition/partition.ts";
import type { Availability } from "./availability.ts";
import { findDomainRisks } from "./domain_risks.ts";
import type { PeerProbes } from "./peer_probes.ts";
import { singleReplicas } from "./single_replicas.ts";
import { Survey, visitPartitions } from "./survey.ts";

export interface RestartCheck {
  readonly safe: boolean;
  /** Why the restart should wait. */
  readonly reasons: string[];
  /** What a restart interrupts even in a healthy cluster, so that waiting cannot help. */
  readonly warnings: string[];
}

interface Host extends Environment {
  readonly hasController: boolean;
  readonly availability: Availability;
  readonly peerProbes: PeerProbes;
  readonly health: { faults(): LocalFaults };
}

const namesMax = 1000;
const localOnly: ReadonlySet<PartitionProblem> = new Set(Object.values(localProblems));

/** Counts partitions, and keeps the names of the first ones. */
class Tally {
  count = 0;
  readonly names: string[] = [];

  add(image: ClusterImage, slot: Slot): void {
    this.count += 1;
    if (this.count <= namesMax) this.names.push(nameOf(image, slot));
  }
}

/** The statuses of all partitions, added up. */
class Census {
  readonly leaderless = new Tally();
  readonly underReplicated = new Tally();
  /** The nodes that have a gap in one of those partitions. */
  readonly nodesWithGaps = new Set<NodeId>();
  readonly underMinIsr = new Tally();
  /** By the node that has the conflicting replica. */
  readonly conflicts = new Map<NodeId, Tally>();
  /** `underMinIsr` by cause. */
  readonly minIsr = { tooHigh: new Tally(), outOfSync: new Tally() };
  /** Whether one of `minIsr.outOfSync` is also unavailable. */
  isOutOfSyncFailing = false;
  /** The first topic in `minIsr.tooHigh`, and the replicas that it needs. */
  tooHighExample: { readonly name: string; readonly replicas: number } | null = null;
  readonly problems = new Map<PartitionProblem, Tally>();
  /** The topics that wait for their replicas after a disaster recovery. */
  readonly pending: Topic[] = [];
  /** The other topics with one replica, unless the operator has chosen that. */
  readonly unreplicated: Topic[] = [];
  /** The partitions that this node leads. */
  leaderCount = 0;
  /** Whether one of those is available and has other replicas. */
  isServingWithPeers = false;
  #total = 0;
  #unavailable = 0;
  #reassigning = 0;

  get counts(): PartitionCounts {
    return {
      total: this.#total,
      leaderless: this.leaderless.count,
      unavailable: this.#unavailable,
      underReplicated: this.underReplicated.count,
      underMinIsr: this.underMinIsr.count,
      reassigning: this.#reassigning,
    };
  }

  *take(host: Host): Job<this> {
    const faults = host.health.faults();
    yield* visitPartitions(host.image, () => {
      const statuses = host.availability.statuses();
      return (slot) => this.#add(host, statuses, faults, slot);
    });
    return this;
  }

  #add({ image, settings }: Host, statuses: PartitionStatuses, faults: LocalFaults, slot: Slot) {
    const topic = image.slotTopic(slot);
    assert(topic !== undefined, "a survey skips deleted topics");
    if (!topic.internal && topic.pendingReplicationFactor > 1 && this.pending.at(-1) !== topic)
      this.pending.push(topic);
    if (image.slotPartition(slot) === 0 && isAwaitingReplicas(topic, image.configs))
      this.unreplicated.push(topic);
    const status = statuses.of(slot, faults);
    const { problem, leader } = status;
    this.#total += 1;
    if (leader === null) this.leaderless.add(image, slot);
    if (leader === settings.nodeId) {
      this.leaderCount += 1;
      this.isServingWithPeers ||= problem === null && image.placementOf(slot).writeQuorum > 1;
    }
    if (status.isUnderReplicated) {
      this.underReplicated.add(image, slot);
      for (const { node } of image.gaps.of(slot)) this.nodesWithGaps.add(node);
    }
    if (status.isUnderMinIsr) {
      this.underMinIsr.add(image, slot);
      const isTooHigh = statuses.replicas.isMinIsrTooHigh(slot);
      this.minIsr[isTooHigh ? "tooHigh" : "outOfSync"].add(image, slot);
      this.isOutOfSyncFailing ||= !isTooHigh && problem !== null;
      if (isTooHigh)
        this.tooHighExample ??= {
          name: topic.name,
          replicas: topic.minInsyncReplicas(image.placementOf(slot).table.width),
        };
    }
    for (const node of conflictingReplicas(image, slot)) {
      const tally = this.conflicts.get(node) ?? new Tally();
      this.conflicts.set(node, tally);
      tally.add(image, slot);
    }
    if (status.isReassigning) this.#reassigning += 1;
    if (problem === null) return;
    this.#unavailable += 1;
    const tally = this.problems.get(problem) ?? new Tally();
    this.problems.set(problem, tally);
    tally.add(image, slot);
  }
}

/** The partitions that would lack a write quorum without a machine. */
interface Impact {
  atRisk: number;
  notRedundant: number;
}

export class ClusterHealth {
  /** Controller elections and fenced nodes that this process has seen. */
  readonly stats = { elections: 0, fencings: 0 };
  readonly #env: Host;
  #quorum: QuorumState = {
    controller: null,
    term: 0,
    voters: [],
    snapshotBytes: 0,
    disconnected: [],
  };
  /** The last state that had a controller. */
  #elected = this.#quorum;
  readonly #offline = new Set<NodeId>();
  readonly #census = new Survey(
    () => {
      const { isDiskFailing, bySlot } = this.#env.health.faults();
      const faults = Array.from(bySlot, ([slot, { code }]) => `${slot} ${code}`).join();
      return `${this.#imageKey} ${this.#env.availability.version} ${isDiskFailing} ${faults}`;
    },
    () => new Census().take(this.#env),
  );
  readonly #domainRisks = new Survey(
    () => `${this.#imageKey} ${this.#quorum.voters.join()}`,
    () => findDomainRisks(this.#env.image, this.#quorum.voters),
  );
  /** By machine. */
  readonly #impacts = new Map<NodeId, Survey<Impact>>();
  #tickCount = 0;

  constructor(env: Host) {
    this.#env = env;
  }

  /** All records of a snapshot share one index. */
  get #imageKey(): string {
    return `${this.#env.image.index} ${this.#env.image.isLoadingSnapshot}`;
  }

  get isBusy(): boolean {
    if (this.#census.isRunning || this.#domainRisks.isRunning) return true;
    return this.#impacts.size > 0 && this.#impacts.values().some(({ isRunning }) => isRunning);
  }

  /** Advances one survey. */
  tick(): void {
    if (!this.isBusy) return;
    const surveys = [this.#census, this.#domainRisks, ...this.#impacts.values()];
    const running = surveys.filter(({ isRunning }) => isRunning);
    this.#tickCount += 1;
    elementAt(running, this.#tickCount % running.length).tick();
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

  /**
   * Calls `done` when `census`, `problems`, `describe` and `reasons` include every change so far.
   * Without it, those may be outdated in a large cluster. "local" is enough for this node's problems.
   */
  refresh(scope: "cluster" | "local", done: () => void): void {
    if (scope === "cluster") this.#domainRisks.request(() => this.#census.request(done));
    else if (this.#hasFaults) this.#census.request(done);
    else done();
  }

  get #hasFaults(): boolean {
    const { isDiskFailing, bySlot } = this.#env.health.faults();
    return isDiskFailing || bySlot.size > 0;
  }

  census(): Census {
    return this.#census.latest() ?? new Census();
  }

  /** Whether a current census shows that this node serves no partition that has other replicas. */
  get isServingAlone(): boolean {
    return this.#census.current()?.isServingWithPeers === false;
  }

  /** The unavailable partitions by cause: all of them, or those that only this node knows about. */
  problems(scope: "cluster" | "local") {
    if (scope === "local" && !this.#hasFaults) return [];
    return [...this.census().problems]
      .filter(([problem]) => scope === "cluster" || localOnly.has(problem))
      .map(([problem, tally]) => ({
        ...problem,
        count: tally.count,
        partitions: tally.names,
      }));
  }

  describe() {
    const { image, hasController } = this.#env;
    const { counts, leaderless, underReplicated, underMinIsr } = this.census();
    return {
      controllerId: hasController ? (this.#elected.controller ?? none) : none,
      reasons: [...this.reasons()],
      nodes: Array.from(image.nodes(), ({ node, state }) => ({ node, state })).sort(
        (a, b) => a.node - b.node,
      ),
      partitions: counts,
      names: {
        leaderless: leaderless.names,
        underReplicated: underReplicated.names,
        underMinIsr: underMinIsr.names,
      },
    };
  }

  /** `NodeHealth` reports a missing controller, and the problems that only a leader knows about. */
  *reasons(): Iterable<HealthReason> {
    const { image } = this.#env;
    const { counts, problems, underReplicated, minIsr, tooHighExample, pending } = this.census();
    const partitions = ({ count, names }: Tally): string =>
      `${count} of ${plural(counts.total, "partition")} (${count === 1 ? "" : "such as "}${elementAt(names, 0)})`;
    const are = (count: number): string => (count === 1 ? "is" : "are");
    yield* offlineNodes(image);
    for (const { node, state, isDiskImpaired } of image.nodes())
      if (isDiskImpaired && !isOffline(state))
        yield {
          code: "disk-impaired",
          severity: "degraded",
          node,
          message: `the disk of node ${node} is or was recently stalled, slow or full, so other nodes have taken over its leaderships`,
          remedy: `check the disk that holds server.data_dir on node ${node}; the node leads again once it has recovered`,
        };
    for (const { node, state, isIsolated } of image.nodes())
      if (isIsolated && !isOffline(state))
        yield {
          code: "node-isolated",
          severity: "degraded",
          node,
          message: `node ${node} cannot reach most nodes on the replication port, so other nodes have taken over its leaderships`,
          remedy: `allow connections to and from server.replication_addr of node ${node}, which defaults to its Kafka port plus 2000, or to the port of peer_addr plus 1 if that is set`,
        };
    yield* missingListeners(image);
    yield* differingDefaults(image);
    yield* unwritableRegistry(image);
    if (this.#quorum.snapshotBytes > metadataSnapshotBytesMax / 2)
      yield {
        code: "metadata-too-large",
        severity: "degraded",
        node: none,
        message: `the metadata snapshot has ${Math.round(this.#quorum.snapshotBytes / 1e6)} MB; above ${Math.round(metadataSnapshotBytesMax / 1e6)} MB, no node can join or catch up`,
        remedy: "delete topics or ACLs",
      };
    for (const [problem, tally] of problems)
      if (!localOnly.has(problem))
        yield {
          code: "partitions-unavailable",
          severity: "unavailable",
          node: none,
          message: `${partitions(tally)} ${problem.reason}`,
          remedy: problem.remedy,
        };
    for (const [node, tally] of this.census().conflicts)
      yield {
        code: "replica-conflict",
        severity: "degraded",
        node,
        message: `node ${node} keeps committed records that the logs of ${partitions(tally)} have lost, probably because another disk was restored`,
        remedy: replicaProblems.replicaConflict.remedy,
      };
    yield* this.#domainRisks.latest() ?? [];
    const { tooHigh, outOfSync } = minIsr;
    if (tooHighExample !== null) {
      const { name, replicas } = tooHighExample;
      yield {
        code: "min-isr-too-high",
        severity: "degraded",
        node: none,
        message: `min.insync.replicas exceeds the replication factor of ${partitions(tooHigh)}: every produce with acks=all is rejected`,
        remedy: `pyralog topic config ${name} --unset min.insync.replicas, or add replicas: pyralog topic set-replicas ${name} ${replicas}`,
      };
    }
    if (outOfSync.count > 0)
      yield {
        code: "under-min-isr",
        severity: "degraded",
        node: none,
        // New records can go to other nodes than the older ones, or to a replica that is catching up.
        message: `${partitions(outOfSync)} ${outOfSync.count === 1 ? "has" : "have"} records with fewer in-sync replicas than min.insync.replicas${this.census().isOutOfSyncFailing ? "" : ", although reads and writes still work"}`,
        remedy: "start any offline nodes and wait for them to catch up; do not stop another node",
      };
    // Only a controller records gaps, so without one the list would leave out nodes.
    const behind = this.#env.hasController
      ? [...this.census().nodesWithGaps].sort((a, b) => a - b)
      : [];
    const where = behind.length === 0 ? "" : `, waiting for node ${behind.join(" and ")}`;
    if (counts.underReplicated > 0)
      yield {
        code: "under-replicated",
        severity: "degraded",
        node: none,
        message: `${partitions(underReplicated)} ${are(counts.underReplicated)} under-replicated${where}`,
        remedy: "start any offline nodes and wait for them to catch up",
      };
    if (pending[0] !== undefined)
      yield {
        code: "recovery-incomplete",
        severity: "degraded",
        node: none,
        message: `${pluralWithExample(pending.length, "topic", pending[0].name)} ${pending.length === 1 ? "has" : "have"} had only one replica since pyralog recover`,
        remedy: `start nodes with empty data directories until ${pending[0].pendingReplicationFactor} are active`,
      };
    yield* singleReplicas(image, this.census().unreplicated);
    if (image.configs.topicDefaults.isRetentionPaused)
      yield {
        code: "retention-paused",
        severity: "degraded",
        node: none,
        message:
          "since a recovery or a restore, the recovered topics and the committed offsets do not expire",
        remedy: `check their retention.ms, and then resume deletion: ${resumeRetentionCommand}`,
      };
  }

  /** Whether the metadata quorum and every write quorum survive while the node's machine is stopped. */
  checkRestart(id: NodeId, done: (check: RestartCheck) => void): void {
    const machine = this.#env.image.machineOf(id);
    const survey =
      this.#impacts.get(machine) ??
      new Survey(
        () => this.#imageKey,
        () => this.#impactOf(machine),
      );
    this.#impacts.set(machine, survey);
    survey.request((impact) => done(this.#restartCheckOf(machine, impact)));
  }

  #restartCheckOf(machine: NodeId, { atRisk, notRedundant }: Impact): RestartCheck {
    const { image, hasController } = this.#env;
    if (!hasController)
      return { safe: false, reasons: ["there is no active controller"], warnings: [] };
    const reasons: string[] = [];
    const warnings: string[] = [];
    const { voters } = this.#quorum;
    const nodes = image.nodesOn(machine).map(({ node }) => node);
    const online = [...image.nodes()].filter(
      ({ state, memberId }) => !isOffline(state) && voters.includes(memberId),
    );
    const remaining = online.filter(({ node }) => !nodes.includes(node)).length;
    const machines = new Set(Array.from(image.nodes(), (node) => node.machine));
    const isUnavoidable = voters.length < 3 || (nodes.length > 1 && machines.size < 3);
    if (remaining < online.length && 2 * remaining <= voters.length)
      (isUnavoidable ? warnings : reasons).push(
        `only ${remaining} of ${voters.length} metadata voters would be online`,
      );
    // Quorums that include both ends may depend on this machine. Restarting one end may be the cure.
    const link = this.#env.peerProbes
      .missingLinks()
      .find((ends) => !ends.some((end) => nodes.includes(end)));
    if (link !== undefined)
      reasons.push(`node ${link[0]} has no working connection to node ${link[1]}`);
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

  *#impactOf(machine: NodeId): Job<Impact> {
    const { image } = this.#env;
    const impact = { atRisk: 0, notRedundant: 0 };
    const running = image
      .nodesOn(machine)
      .flatMap(({ node }) => (this.#offline.has(node) ? [] : node));
    if (running.length === 0) return impact;
    /** The most members that one copyset has among the nodes. */
    const stopping = ({ table }: Placement): number =>
      table.width -
      minCopysetOverlap(
        table,
        nodesetOf(table).filter((node) => !running.includes(node)),
      );
    const add = (states: ReplicaStates, slot: Slot): void => {
      const affected = image
        .placementsOf(slot)
        .filter(
          (placement) =>
            running.some((node) => hasMember(placement.table, node)) &&
            states.isUnderMinIsr(slot, placement),
        );
      // Waiting helps only if a replica on another node is out of sync.
      if (
        affected.some((placement) => states.stateOf(slot, placement).deficit > stopping(placement))
      )
        impact.atRisk += 1;
      else if (affected.length > 0) impact.notRedundant += 1;
    };
    yield* visitPartitions(image, () => {
      const states = new ReplicaStates(image, running);
      return (slot) => add(states, slot);
    });
    return impact;
  }
}

function* offlineNodes(image: ClusterImage): Iterable<HealthReason> {
  for (const { node, machine, state } of image.nodes()) {
    if (!isOffline(state)) continue;
    const nodes = image.nodesOn(machine);
    const isMachine = nodes.length > 1 && nodes.every((each) => isOffline(each.state));
    yield {
      code: "node-offline",
      severity: "degraded",
      node,
      message: `node ${node} is offline${isMachine ? `, like all of machine ${machine}` : ""}`,
      remedy: `start ${isMachine ? `machine ${machine}` : `node ${node}`}, or drain and remove it; pyralog cluster lists all nodes`,
    };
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

export function nameOf(image: ClusterImage, slot: Slot): string {
  return `${image.slotTopic(slot)?.name}/${image.slotPartition(slot)}`;
}

function* unwritableRegistry(image: ClusterImage): Iterable<HealthReason> {
  const topic = image.topicByName(schemasTopic);
  const slot = topic?.slotOf(0);
  if (topic === undefined || slot === undefined) return;
  const problem = findRegistryProblem(topic, image.placementOf(slot).table.width);
  if (problem === null) return;
  yield {
    code: "registry-unwritable",
    severity: "degraded",
    node: none,
    message: `no schema can be registered, because ${problem.message}`,
    remedy: problem.remedy,
  };
}

function* differingDefaults({ configs }: ClusterImage): Iterable<HealthReason> {
  for (const { name, used, nodes } of configs.differingDefaults()) {
    const values = Array.from(
      Map.groupBy(nodes.keys(), (node) => nodes.get(node)),
      ([value, ids]) =>
        `${value} on node${ids.length > 1 ? "s" : ""} ${ids.sort((a, b) => a - b).join(", ")}`,
    );
    const effect = used === "" ? "neither delete nor compact" : `use ${name}=${used}`;
    yield {
      code: "defaults-differ",
      severity: "degraded",
      node: none,
      message: `the default of ${name} is ${values.join(" and ")}, so topics without their own ${effect}`,
      remedy:
        "give all nodes the same value in their files and per-broker configs, or set it for the whole cluster or the topic",
    };
  }
}
