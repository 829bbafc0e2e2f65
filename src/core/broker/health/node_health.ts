// The problems that only this node can see: its disk, its reads and writes, and its repairs. Once a
// second it samples the work in flight, so the cost does not depend on the number of idle partitions.

import { isOffline } from "../../../contracts/host/commands.ts";
import { negativeQuorum } from "../../../contracts/log/copyset.ts";
import type { HealthReason } from "../../../contracts/operations/health.ts";
import type { Slot } from "../../../base/ids.ts";
import { plural, pluralWithExample } from "../../../text/plural.ts";
import { totalBytes } from "../../../contracts/log/prefix.ts";
import type { Environment, Partitions } from "../../partition/partition.ts";
import { nameOf } from "./cluster_health.ts";

const sampleMs = 1000;
/** Work that is stuck for this many samples is reported. A failover takes about one. */
const stallSamples = 5;
/** A failed read or lookup is forgotten if no client has repeated it for this long. */
const readFailureMs = 15_000;
/** The disk is low if less than both of these is free. */
const lowDisk = { ratio: 0.05, bytes: 2 * 1024 ** 3 };

interface Host extends Environment {
  readonly hasController: boolean;
  readonly partitions: Partitions;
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
  readonly #host: Host;
  #sampledAt = 0;
  /** For each kind of work: what was in flight, and for how many samples it has not changed. */
  #read = { id: 0, samples: 0 };
  #appends = { isDone: (): boolean => true, samples: 0 };
  #repair = { progress: "", samples: 0 };
  readonly #blockedWrites = new StalledSlots();
  readonly #blockedProducers = new StalledSlots();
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
    const id = reads.local.oldestId;
    this.#read = { id, samples: id !== 0 && id === this.#read.id ? this.#read.samples + 1 : 0 };
    if (this.#appends.isDone()) this.#appends = { isDone: partitions.watchAppends(), samples: 0 };
    else this.#appends.samples += 1;
    this.#blockedWrites.sample(replication.blockedSlots());
    this.#blockedProducers.sample(producers.blockedSlots());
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

  get #isCatchingUp(): boolean {
    return this.#isLimbo || this.#host.partitions.isr.outOfSync.size > 0;
  }

  get #isStorageStalled(): boolean {
    return Math.max(this.#read.samples, this.#appends.samples) >= stallSamples;
  }

  repairProgress() {
    const { isr, chunks, replication } = this.#host.partitions;
    const { partitions = 0, offsets = 0 } = replication?.repair.backlog() ?? {};
    return {
      outOfSyncReplicas: Math.max(isr.outOfSync.size, this.#isLimbo ? partitions : 0),
      repairPartitions: partitions,
      repairRemainingOffsets: offsets,
      repairRemainingChunkBytes: totalBytes(chunks.missing()),
      repairedBytes: replication?.repair.throttle.totalBytes ?? 0,
    };
  }

  /**
   * Empty if the node is ready. Only the first catch-up counts, so that load cannot make every node
   * unready. It stops counting while it waits for an offline node, or a cold start would never finish.
   */
  notReadyReasons(): string[] {
    const { image, partitions, hasController } = this.#host;
    const reasons: string[] = [];
    if (!partitions.disk.isWritable) reasons.push("the disk is full");
    if (this.#isStorageStalled) reasons.push("the disk is not responding");
    if (!hasController) reasons.push("no active controller: start a majority of the nodes");
    if (this.#hasCaughtUp || !this.#isCatchingUp) return reasons;
    const isBlocked =
      this.#repair.samples >= stallSamples &&
      [...image.nodes()].some(({ state }) => isOffline(state));
    return isBlocked ? reasons : [...reasons, this.#describeCatchUp()];
  }

  #describeCatchUp(): string {
    const { outOfSyncReplicas, repairRemainingOffsets, repairedBytes } = this.repairProgress();
    const activity = this.#isLimbo ? "rebuilding" : "catching up on";
    return `${activity} ${plural(outOfSyncReplicas, "partition")}: ${Math.round(repairedBytes / 1e6)} MB copied, ${plural(repairRemainingOffsets, "offset")} to go`;
  }

  #explainBlocked(slot: Slot): readonly [problem: string, remedy: string] {
    const { image } = this.#host;
    const check = "check the disks of the replicas, and the replication port between the nodes";
    const epochs = image.slotTopic(slot) === undefined ? [] : image.epochsOf(slot).epochs;
    const placement = epochs.find(({ state }) => state === "open")?.placement;
    if (placement === undefined || image.epochStateOf(slot) === "open")
      return ["cannot reach a write quorum", check];
    const needed = Math.max(placement.writeQuorum, negativeQuorum(placement));
    return [
      `cannot fail over: with min.insync.replicas=${placement.writeQuorum}, that takes ${needed} of ${placement.table.width} replicas`,
      `start any offline nodes; ${check}`,
    ];
  }

  *reasons(): Iterable<HealthReason> {
    const { image, settings, partitions, hasController } = this.#host;
    const { disk, reads, chunks } = partitions;
    const node = settings.nodeId;
    const reason = (
      code: string,
      severity: HealthReason["severity"],
      message: string,
      remedy: string,
    ): HealthReason => ({ code, severity, node, message: `node ${node}: ${message}`, remedy });
    const subject = (count: number, example: Slot, noun = "partition"): string =>
      pluralWithExample(count, noun, nameOf(image, example));
    if (!hasController)
      yield reason(
        "no-controller",
        "unavailable",
        "no active controller: topics cannot be changed and partitions cannot fail over",
        "start a majority of the nodes, or restore the network between them: the other nodes must also be able to connect to this node's peer ports; pyralog doctor shows which are reachable",
      );
    const freeSpace = "delete topics or records, reduce retention, or add disk space";
    if (!disk.isWritable)
      yield reason(
        "disk-full",
        "unavailable",
        "disk full: produce requests are rejected",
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
    if (this.#isStorageStalled) {
      const operation = this.#read.samples > this.#appends.samples ? "read" : "write";
      const seconds = Math.max(this.#read.samples, this.#appends.samples);
      yield reason(
        "storage-stalled",
        "unavailable",
        `a disk ${operation} has been pending for ${seconds} s`,
        "check the disk's load and dmesg",
      );
    }
    const blocked = this.#blockedWrites.list();
    if (blocked[0] !== undefined) {
      const [problem, remedy] = this.#explainBlocked(blocked[0]);
      const message = `${subject(blocked.length, blocked[0])} ${problem}`;
      yield reason("writes-blocked", "unavailable", message, remedy);
    }
    const restoreQuorum = "start any offline nodes, or wait until their replicas are rebuilt";
    const loading = this.#blockedProducers.list();
    if (loading[0] !== undefined)
      yield reason(
        "producers-blocked",
        "unavailable",
        `${subject(loading.length, loading[0])} cannot serve idempotent or transactional clients until the producer state is loaded`,
        `${restoreQuorum}; search the log for "producers-"`,
      );
    const failedLookups = [...partitions.timeLookups.failedAt.keys()];
    if (failedLookups[0] !== undefined)
      yield reason(
        "lookups-failing",
        "unavailable",
        `timestamp lookups in ${subject(failedLookups.length, failedLookups[0])} fail: too few replicas are reachable and readable`,
        `${restoreQuorum}; check the disks of the replicas for I/O errors`,
      );
    const failing = [...reads.failures].filter(
      ([, { firstAt, lastAt }]) => lastAt - firstAt >= sampleMs,
    );
    if (failing[0] !== undefined) {
      const [slot, { offset }] = failing[0];
      yield reason(
        "reads-failing",
        "unavailable",
        `reads of ${plural(failing.length, "partition")} fail, such as ${nameOf(image, slot)} at offset ${offset}`,
        'start any offline replicas, and search the logs for "corruption" and "records-missing"',
      );
    }
    const lost = chunks.lostSlots();
    if (lost[0] !== undefined)
      yield reason(
        "chunks-lost",
        "unavailable",
        `${subject(lost.length, lost[0], "compacted partition")} ${lost.length === 1 ? "has" : "have"} a chunk that no replica stores`,
        "restore a backup, or delete the affected records: pyralog topic trim",
      );
    const { error } = partitions.remote.health();
    if (error !== null)
      yield reason(
        "remote-storage-failing",
        "degraded",
        `tiered storage is failing: ${error}`,
        "check the bucket's endpoint, credentials and permissions",
      );
    if (this.#isCatchingUp)
      yield reason(
        "catching-up",
        "degraded",
        this.#describeCatchUp(),
        "wait; follower.replication.throttled.rate and leader.replication.throttled.rate limit the speed",
      );
  }
}
