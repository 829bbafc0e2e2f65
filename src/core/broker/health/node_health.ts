// The problems that only this node can see: its disk, its reads and writes, and its repairs. Once a
// second it samples the work in flight, so the cost does not depend on the number of idle partitions.

import { isOffline } from "../../../contracts/host/commands.ts";
import { oversizedBatchCode } from "../../../contracts/operations/batch_limits.ts";
import type { HealthReason, PeerLink } from "../../../contracts/operations/health.ts";
import {
  localProblems,
  type PartitionProblem,
} from "../../../contracts/operations/partition_problems.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { plural, pluralWithExample } from "../../../text/plural.ts";
import { totalBytes } from "../../../contracts/log/prefix.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import type { Delays } from "../../delays/delays.ts";
import {
  clockToleranceMs,
  type Environment,
  type OversizedBatches,
  type Partitions,
} from "../../partition/partition.ts";
import {
  type LocalFaults,
  metadataWeightMaxOf,
  totalMetadataWeightOf,
} from "../../metadata/metadata.ts";
import type { Shares } from "../../queue/queue.ts";
import { type Availability, sampleMs, stallSamples } from "./availability.ts";
import { type ClusterHealth, nameOf } from "./cluster_health.ts";
import type { PeerProbes } from "./peer_probes.ts";
import { queueProblems } from "./queue_health.ts";
import { delayProblems } from "./delay_health.ts";

/** A failed read or lookup is forgotten if no client has repeated it for this long. */
const readFailureMs = 15_000;
/** The disk is low if less than both of these is free. */
const lowDisk = { ratio: 0.05, bytes: 2 * 1024 ** 3 };

/** These pools do not drain by themselves. */
const longLivedPools = ["connections", "descriptors", "state"] as const;
const fullPoolRatio = 0.85;
/** An owner is near its allowance once it can grow by less than this part. Rejections begin at 1/8. */
const lowRoomRatio = 1 / 3;
/** The log has the others. */
const oversizedReasonsMax = 10;

interface Host extends Environment {
  readonly hasController: boolean;
  readonly partitions: Partitions;
  readonly availability: Availability;
  readonly clusterHealth: ClusterHealth;
  readonly peerProbes: PeerProbes;
  readonly oversized: OversizedBatches;
  readonly shares: Shares;
  readonly delays: Delays;
}

/** The partitions that appear in `stallSamples` consecutive samples. */
class StalledSlots {
  #samples = new Map<Slot, number>();

  sample(slots: Iterable<Slot>): void {
    this.#samples = new Map(
      Array.from(slots, (slot) => [slot, (this.#samples.get(slot) ?? 0) + 1]),
    );
  }

  list(): Slot[] {
    return [...this.#samples].flatMap(([slot, samples]) => (samples >= stallSamples ? slot : []));
  }
}

export class NodeHealth {
  /** Unix ms. */
  certificatesExpireAt = Infinity;
  links: readonly PeerLink[] = [];
  readonly #host: Host;
  #sampledAt = 0;
  /** The progress of repair, and for how many samples it has not changed. */
  #repair = { progress: "", samples: 0 };
  readonly #blockedWrites = new StalledSlots();
  readonly #blockedProducers = new StalledSlots();
  readonly #awaitedRecords = new StalledSlots();
  /** The offline nodes that may have those records, as of the last sample. */
  #awaitedNodes = new Map<Slot, readonly NodeId[]>();
  /** All replicas have been in sync at some point since this process started. */
  #hasCaughtUp = false;

  constructor(host: Host) {
    this.#host = host;
  }

  tick(): void {
    const { now, partitions } = this.#host;
    const { reads, replication, producers, timeLookups } = partitions;
    if (replication === null) this.#sampledAt = now;
    if (replication === null || now - this.#sampledAt < sampleMs) return;
    this.#sampledAt = now;
    this.#host.availability.sample();
    this.#blockedWrites.sample(replication.blockedSlots());
    this.#blockedProducers.sample(producers.blockedSlots());
    this.#awaitedNodes = new Map(replication.repair.awaitedNodes());
    this.#awaitedRecords.sample(this.#awaitedNodes.keys());
    for (const [slot, at] of timeLookups.failedAt)
      if (now - at > readFailureMs) timeLookups.failedAt.delete(slot);
    for (const [slot, { lastAt }] of reads.failures)
      if (now - lastAt > readFailureMs) reads.failures.delete(slot);
    this.#hasCaughtUp ||= !this.#isCatchingUp;
    if (this.#hasCaughtUp) return;
    const progress = `${replication.repair.throttle.totalBytes} ${replication.repair.backlog().offsets}`;
    this.#repair = {
      progress,
      samples: progress === this.#repair.progress ? this.#repair.samples + 1 : 0,
    };
  }

  get #isLimbo(): boolean {
    return this.#host.image.nodeOf(this.#host.settings.nodeId)?.isLimbo === true;
  }

  get #isUnproven(): boolean {
    return this.#host.image.nodeOf(this.#host.settings.nodeId)?.isUnproven === true;
  }

  get #isCatchingUp(): boolean {
    return this.#isLimbo || this.#isUnproven || this.#host.partitions.isr.outOfSync.size > 0;
  }

  /** The batches that clients have recently requested, and that this node has no memory to serve. */
  oversizedBatches(): { partition: string; offset: number; reason: string }[] {
    const { image, oversized } = this.#host;
    return Array.from(oversized.requested().take(oversizedReasonsMax), (batch) => ({
      partition: nameOf(image, batch.slot),
      offset: batch.offset,
      reason: batch.reason,
    }));
  }

  repairProgress() {
    const { isr, chunks, replication } = this.#host.partitions;
    const { partitions = 0, offsets = 0 } = replication?.repair.backlog() ?? {};
    const unproven = this.#isUnproven ? (replication?.catchUp.unproven.size ?? 0) : 0;
    return {
      outOfSyncReplicas: Math.max(isr.outOfSync.size, unproven, this.#isLimbo ? partitions : 0),
      repairPartitions: partitions,
      repairRemainingOffsets: offsets,
      repairRemainingChunkBytes: totalBytes(chunks.missing()),
      repairedBytes: replication?.repair.throttle.totalBytes ?? 0,
    };
  }

  /**
   * Empty if the node is ready. Only the first catch-up counts, so that load cannot make every node
   * unready. It stops counting while it waits for an offline node or for partitions that cannot
   * fail over, because neither ends by itself.
   *
   * A full disk counts only while the controller prefers other nodes. Equal disks fill together, and
   * clients behind a load balancer must still be able to read and to delete.
   */
  notReadyReasons(): string[] {
    const { image, partitions, hasController, settings } = this.#host;
    const reasons: string[] = [];
    const isFull = !partitions.disk.isWritable;
    if (
      isFull &&
      image.nodeOf(settings.nodeId)?.isDiskImpaired === true &&
      [...image.nodes()].some(({ state, isDiskImpaired }) => !isOffline(state) && !isDiskImpaired)
    )
      reasons.push("the disk is full");
    if (partitions.diskWatch.isStalled) reasons.push("the disk is not responding");
    if (!hasController) reasons.push("no active controller: start a majority of the nodes");
    if (isFull || this.#hasCaughtUp || !this.#isCatchingUp) return reasons;
    const isRecovering = (slot: Slot): boolean => image.epochStateOf(slot) === "recovering";
    const isBlocked =
      this.#repair.samples >= stallSamples &&
      ([...image.nodes()].some(({ state }) => isOffline(state)) ||
        (!this.#isLimbo &&
          !this.#isUnproven &&
          partitions.isr.outOfSync.values().every(isRecovering)));
    return isBlocked ? reasons : [...reasons, this.#describeCatchUp()];
  }

  #describeCatchUp(): string {
    const { outOfSyncReplicas, repairRemainingOffsets, repairedBytes } = this.repairProgress();
    const activity = this.#isLimbo ? "rebuilding" : "catching up on";
    return `${activity} ${plural(outOfSyncReplicas, "partition")}: ${Math.round(repairedBytes / 1e6)} MB copied, ${plural(repairRemainingOffsets, "offset")} to go`;
  }

  /** The partitions whose requests fail on this node, by cause. */
  #failingSlots(): readonly (readonly [PartitionProblem, readonly Slot[]])[] {
    const { reads, timeLookups, chunks } = this.#host.partitions;
    const failingReads = [...reads.failures].flatMap(([slot, { firstAt, lastAt }]) =>
      lastAt - firstAt >= sampleMs ? slot : [],
    );
    return [
      [localProblems.writesBlocked, this.#blockedWrites.list()],
      [localProblems.recordsAwaited, this.#awaitedRecords.list()],
      [localProblems.producersBlocked, this.#blockedProducers.list()],
      [localProblems.lookupsFailing, [...timeLookups.failedAt.keys()]],
      [localProblems.readsFailing, failingReads],
      [localProblems.chunksLost, chunks.lostSlots()],
    ];
  }

  faults(): LocalFaults {
    const bySlot = new Map<Slot, PartitionProblem>();
    for (const [problem, slots] of this.#failingSlots().toReversed())
      for (const slot of slots) bySlot.set(slot, problem);
    const { disk, diskWatch } = this.#host.partitions;
    const isDiskFailing = !disk.isWritable || diskWatch.isStalled;
    return { isDiskFailing, bySlot };
  }

  #indexProblems(): Pick<HealthReason, "code" | "message" | "remedy">[] {
    const { image, partitions } = this.#host;
    const failing = partitions.keyIndexes.failures();
    return failing.slice(0, 1).map(({ slot, error }) => ({
      code: "key-index-failing",
      message: `the key index of ${pluralWithExample(failing.length, "partition", nameOf(image, slot))} keeps failing, so reads by key get slower: ${error}`,
      remedy:
        "fix the other problems that health reports, and search the log for key-index-failed; the leader keeps trying",
    }));
  }

  *reasons(): Iterable<HealthReason> {
    const { image, settings, partitions, hasController } = this.#host;
    const { disk, reads } = partitions;
    const node = settings.nodeId;
    const reason = (
      code: string,
      severity: HealthReason["severity"],
      message: string,
      remedy: string,
    ): HealthReason => ({
      code,
      severity,
      node,
      message: abbreviate(`node ${node}: ${message}`),
      remedy,
    });
    if (!hasController)
      yield reason(
        "no-controller",
        "unavailable",
        "no active controller: topics cannot be changed and partitions cannot fail over",
        "start a majority of the nodes, or restore the network between them: the other nodes must also be able to connect to this node's peer ports; pyralog doctor shows which are reachable",
      );
    const unreachable = this.#host.peerProbes.unreachable();
    // Without a controller, stopped nodes are not marked as offline.
    if (hasController && unreachable.length > 0)
      yield reason(
        "peer-unreachable",
        "degraded",
        `no working connection to online ${unreachable.length === 1 ? "node" : "nodes"} ${unreachable.join(", ")}`,
        "check DNS, the firewall for both peer ports, and the peer- events in the logs of these nodes; do not stop another node",
      );
    if (this.#host.ownWall > this.certificatesExpireAt)
      yield reason(
        "certificate-expired",
        "unavailable",
        "a TLS certificate has expired, so new connections fail",
        "replace the certificate and key files; if they are new, look for reload-failed in the log",
      );
    const { skewMs } = partitions.clock;
    if (Math.abs(skewMs) > clockToleranceMs)
      yield reason(
        "clock-skew",
        "degraded",
        `its clock is ${Math.round(Math.abs(skewMs) / 1000)} s ${skewMs > 0 ? "ahead of" : "behind"} the other nodes'`,
        "synchronize the clocks, for example with NTP; retention and delays follow the majority",
      );
    const freeSpace = "delete topics or records, reduce retention, or add disk space";
    // An impaired node has handed over every partition that can do without its disk.
    const isBypassed =
      image.nodeOf(node)?.isDiskImpaired === true &&
      !this.#host.clusterHealth.census().problems.has(localProblems.diskFailing);
    const diskSeverity = isBypassed ? "degraded" : "unavailable";
    if (!disk.isWritable)
      yield reason(
        "disk-full",
        diskSeverity,
        `disk full: ${isBypassed ? "its replicas fall behind" : "produce requests are rejected"}`,
        freeSpace,
      );
    else if (
      disk.freeBytes >= 0 &&
      disk.freeBytes < Math.min(lowDisk.ratio * disk.totalBytes, lowDisk.bytes)
    )
      yield reason(
        "disk-low",
        "degraded",
        `only ${Math.round(disk.freeBytes / 1e6)} MB of disk space is free`,
        freeSpace,
      );
    if (partitions.diskWatch.isStalled) {
      const { readMs, writeMs } = partitions.diskWatch;
      const operation = readMs > writeMs ? "read" : "write";
      const seconds = Math.floor(Math.max(readMs, writeMs) / 1000);
      yield reason(
        "storage-stalled",
        diskSeverity,
        `a disk ${operation} has been pending for ${seconds} s`,
        "check the load of the disk that holds server.data_dir, and dmesg",
      );
    }
    for (const [problem, slots] of this.#failingSlots()) {
      const [slot] = slots;
      if (slot === undefined) continue;
      const read = problem === localProblems.readsFailing ? reads.failures.get(slot) : undefined;
      const example = nameOf(image, slot) + (read === undefined ? "" : ` at offset ${read.offset}`);
      const message = `${pluralWithExample(slots.length, "partition", example)} ${problem.reason}`;
      const awaited = problem === localProblems.recordsAwaited ? slots : [];
      const nodes = new Set(awaited.flatMap((each) => this.#awaitedNodes.get(each) ?? []));
      const where = nodes.size === 0 ? "" : `; waiting for node ${[...nodes].join(" or ")}`;
      yield reason(problem.code, "unavailable", message + where, problem.remedy);
    }
    for (const batch of this.oversizedBatches())
      yield reason(
        oversizedBatchCode,
        "unavailable",
        `${batch.partition} at offset ${batch.offset} cannot be served: ${batch.reason}`,
        "restart the nodes with that limit, or move the consumers past the batch",
      );
    for (const name of longLivedPools) {
      const budget = this.#host.budgets[name];
      const isFull = budget.used >= fullPoolRatio * budget.limit;
      const owner = budget
        .holders()
        .find(({ owner, held }) => isFull || budget.roomFor(owner) < lowRoomRatio * held)?.owner;
      if (owner === undefined) continue;
      const limit = name === "descriptors" ? "the open file limit" : "server.memory_limit";
      yield reason(
        "pool-full",
        "degraded",
        isFull
          ? `the ${name} pool is nearly full; its largest holder is ${owner}`
          : `${owner} has nearly used up its allowance of the ${name} pool`,
        `find the cause with "pyralog health --memory", or raise ${limit}`,
      );
    }
    const metadataRatio = totalMetadataWeightOf(image) / metadataWeightMaxOf(settings);
    if (metadataRatio >= fullPoolRatio)
      yield reason(
        "pool-full",
        "degraded",
        `the cluster's metadata uses ${Math.floor(100 * metadataRatio)}% of its limit`,
        "raise server.memory_limit, or delete topics, configs, ACLs, quotas or users",
      );
    const { error, remedy } = partitions.remote.health();
    if (error !== null)
      yield reason(
        "remote-storage-failing",
        "degraded",
        `tiered storage is failing: ${error}`,
        remedy,
      );
    const { uncovered } = partitions.remote;
    if (uncovered !== null)
      yield reason(
        "retirement-blocked",
        "degraded",
        `the objects of retired cluster ${uncovered.cluster} are kept, because it may have uploaded records of ${uncovered.partition} that this cluster lacks`,
        `to read them, restore that cluster into a new one; to give them up, delete snapshots/${uncovered.cluster}/ from the bucket and wait for the next cleanup`,
      );
    for (const { code, message, remedy } of [
      ...queueProblems(this.#host),
      ...delayProblems(this.#host),
      ...this.#host.partitions.keyPlacement.problems(),
      ...partitions.erasures.problems(),
      ...this.#indexProblems(),
    ])
      yield reason(code, "degraded", message, remedy);
    if (this.#isCatchingUp)
      yield reason(
        "catching-up",
        "degraded",
        this.#describeCatchUp(),
        "wait; the broker config pyralog.repair.rate limits the speed",
      );
  }
}
