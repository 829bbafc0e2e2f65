// The group coordinator of this node: group shards on the coordinator runtime.

import type { ShareMessage } from "../../../proto/records/share_messages.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type NodeId, noTopicId, type Slot, type TopicId } from "../../base/ids.ts";
import { isOffline } from "../../contracts/host/commands.ts";
import { groupMetadataBytesMax } from "../../limits/limits.ts";
import { Random } from "../../base/random.ts";
import type { Topic } from "../metadata/metadata.ts";
import { type GroupRecord, type GroupSettings, Shard } from "./coordinator.ts";
import type { GroupEvent, Operation } from "./group/operation.ts";
import { decodeGroupRecord, encodeGroupRecord, subscribedTopics } from "./group_records.ts";
import type { ShardMemory } from "./runtime/shard_memory.ts";
import { CoordinatorRuntime } from "./runtime/runtime.ts";
import type { CoordinatorHost } from "./runtime/shard_log.ts";
import { isRejected } from "../../wire/rejection.ts";
import { restoreGroupRecord } from "./group/restored_offsets.ts";
import { shareEnvelope } from "./share/messages.ts";
import { planLoad, planSave } from "./share/partitions.ts";
import type { ShareGroup } from "./share/share_group.ts";

export { decodeGroupRecord, encodeGroupRecord } from "./group_records.ts";
export { shareCodec, shareEnvelope } from "./share/messages.ts";
export { countdown } from "./runtime/runtime.ts";

const textLengthMax = 255;
/** The random stream for member ids. */
const randomStream = 2;
/** How often a node reminds leaders of unwritten dead letters, and of about how many partitions. */
const resumeIntervalMs = 1000;
const resumesMax = 200;
/** Far longer than an online node takes to apply a metadata change. */
const configuredMs = 60_000;
/** Stands for the retention period in a cluster that limits only the size of its topics. */
const weekMs = 7 * 86_400_000;

/** Less than the time after which a leader repeats a request, so that a write that never moved is not pending. */
const pendingIdleMsMax = 1000;

export class Groups extends CoordinatorRuntime<Shard, GroupRecord, GroupEvent> {
  /** Totals since this node started. */
  readonly stats = { rebalances: 0, expirations: 0 };
  /** See `GroupSettings`. The simulator shortens it. */
  httpIdleMsMax = 10_000;
  /** The open connections that have carried a heartbeat of Pyralog's own client. */
  readonly memberConnections = new Set<number>();
  readonly #host: CoordinatorHost;
  /** The loads and saves without a response, by node and request. A resend must not write its state again. */
  readonly #shareRequests = new Set<string>();
  #nextResumeAt = 0;
  /** The deleted topics that wait until every shard has finished its scan for the earlier ones. */
  #deleted: { readonly names: Set<string>; readonly ids: Set<TopicId> } | null = null;
  /** The queues that this node has just configured. A later coordinator's epoch follows those changes. */
  readonly #configured = new Map<string, { readonly index: number; readonly until: number }>();

  constructor(host: CoordinatorHost) {
    const random = new Random(host.settings.seed, randomStream);
    super(host, {
      topic: "__consumer_offsets",
      createShard: (slot, memory) =>
        new Shard(this.#settings(slot, memory), random, subscribedTopics),
      encode: encodeGroupRecord,
      decode(stored, slot) {
        const record = decodeGroupRecord(stored);
        if (record === null || isRejected(record)) return record;
        return restoreGroupRecord(host, slot, stored.offset, record);
      },
      canDiscard: ({ kind }) => kind === "offset-commit" || kind === "offset-tombstone",
      onEvent: (event) => {
        if (event === "group-rebalance") this.stats.rebalances += 1;
        if (event === "member-expired") this.stats.expirations += 1;
      },
    });
    this.#host = host;
  }

  override tick(now: number): void {
    super.tick(now);
    this.#scanForDeleted();
    if (now < this.#nextResumeAt) return;
    this.#nextResumeAt = now + resumeIntervalMs;
    for (const [group, { until }] of this.#configured)
      if (now >= until) this.#configured.delete(group);
    for (const { shares } of this.loadedShards) shares.loadedAt ??= now;
    const shards = [...this.loadedShards].filter(({ shares }) => shares.hasArchiving);
    for (const shard of shards)
      this.#resumeDeadLetters(shard, Math.ceil(resumesMax / shards.length));
  }

  /** A leader that is new, or has dropped the state, would otherwise wait for the group's next fetch. */
  #resumeDeadLetters(shard: Shard, countMax: number): void {
    const { image, partitions } = this.#host;
    for (const { group, topicId, partition, stateId } of shard.shares.takeArchiving(countMax)) {
      const topic = image.topicById(topicId);
      const slot = topic?.slotOf(partition);
      // The source of a mirror writes them, unless it fails first.
      if (slot === undefined || topic?.isMirrored === true) continue;
      const message = {
        kind: "share-resume",
        group,
        owner: shard.ownerOf(group),
        stateId,
      } as const;
      partitions.peers.send(image.leaderOf(slot), shareEnvelope(slot, message));
    }
  }

  onConnectionClosed(connection: number, now: number): void {
    if (!this.memberConnections.delete(connection)) return;
    for (const shard of this.loadedShards) shard.onConnectionClosed(connection, now);
  }

  /** Deletes the committed offsets of the topic. */
  onTopicDeleted(topic: Topic): void {
    const isFirst = this.#deleted === null;
    this.#deleted ??= { names: new Set(), ids: new Set() };
    this.#deleted.names.add(topic.name);
    this.#deleted.ids.add(topic.id);
    if (isFirst) this.#scanForDeleted();
  }

  #scanForDeleted(): void {
    const topics = this.#deleted;
    if (topics === null) return;
    if (this.loadedShards.some(({ deletedTopics }) => deletedTopics.isScanning)) return;
    this.#deleted = null;
    for (const { deletedTopics } of this.loadedShards) deletedTopics.startScan(topics);
  }

  /** Has the leaders apply the metadata up to now before they serve the group. */
  onQueueConfigured(group: string): void {
    const { image, now } = this.#host;
    this.#configured.set(group, { index: image.index, until: now + configuredMs });
  }

  /** How long a queue with a hold may be without workers, and how often its use is stored (ADR 210). */
  get #usePeriods(): { readonly idleMs: number; readonly intervalMs: number } {
    const { retentionMs } = this.#host.image.configs.topicDefaults;
    const idleMs = retentionMs < 0 ? weekMs : retentionMs;
    return { idleMs, intervalMs: Math.min(Math.max(idleMs / 10, 1000), 3_600_000) };
  }

  /** Stores that a share group has a worker, if the group has had a hold or is about to get one. */
  recordUse(shares: Shard["shares"], operation: Operation, id: string, getsHold = false): void {
    const group = shares.byId.get(id);
    if (group === undefined || (group.usedAt === 0 && !getsHold)) return;
    const usedAt = this.#host.partitions.clock.stamp;
    if (usedAt >= group.usedAt + this.#usePeriods.intervalMs)
      shares.update(operation, group, { usedAt });
  }

  isAbandoned(group: ShareGroup | undefined): boolean {
    if (group === undefined) return true;
    const { idleMs, intervalMs } = this.#usePeriods;
    const { time } = this.#host.partitions.clock;
    return group.members.size === 0 && time > group.usedAt + intervalMs + idleMs;
  }

  /** Loads or saves a share group's state for the leader of the partition in `slot`. */
  onShareRequest(
    from: NodeId,
    slot: Slot,
    message: ShareMessage<"share-load" | "share-save">,
  ): void {
    const { image, partitions } = this.#host;
    const { group, request } = message;
    const id = `${from}/${request}`;
    if (this.#shareRequests.has(id)) return this.#reportPending(from, slot, message);
    this.#shareRequests.add(id);
    const topicId = image.slotTopic(slot)?.id ?? noTopicId;
    const key = { group, topicId, partition: image.slotPartition(slot) };
    const isRunning = (bootId: number): boolean =>
      [...image.nodes()].some((node) => node.bootId === bootId && !isOffline(node.state));
    this.execute(
      group,
      ({ shares }, operation) => {
        // A leader retries dead letters without any worker.
        const isLast = message.kind === "share-save" && message.isLast;
        if (!isLast && (!shares.hasArchiving || !shares.isArchiving(key)))
          this.recordUse(shares, operation, group);
        const result =
          message.kind === "share-load"
            ? planLoad(shares, operation, key, message, isRunning)
            : planSave(shares, operation, key, message, image.offsetGapsOf(slot));
        const activity = message.hasHttpWorker && shares.byId.get(group)?.activityOf(topicId);
        if (activity) activity.httpWorkerSeenAt = operation.now;
        return result;
      },
      (code, result) => {
        this.#shareRequests.delete(id);
        const outcome =
          typeof result === "number" || result === null
            ? { code: result ?? code, stateId: "", state: null, pages: [] }
            : { code: ErrorCode.NONE, stateId: result.state.stateId, ...result };
        const configsIndex = this.#configured.get(group)?.index ?? 0;
        partitions.peers.send(
          from,
          shareEnvelope(slot, {
            kind: "share-state",
            request,
            configsIndex,
            isPending: false,
            ...outcome,
          }),
        );
      },
      message.owner,
    );
  }

  /** The leader cannot see this node's other links. If it timed out, it would deliver its running jobs again. */
  #reportPending(
    to: NodeId,
    slot: Slot,
    { group, request }: { group: string; request: number },
  ): void {
    const { now, partitions } = this.#host;
    const shard = this.slotOf(group);
    if (shard === undefined || now - partitions.commitProgressAt(shard) >= pendingIdleMsMax) return;
    const code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS;
    const outcome = { code, isPending: true, stateId: "", state: null, pages: [], configsIndex: 0 };
    partitions.peers.send(to, shareEnvelope(slot, { kind: "share-state", request, ...outcome }));
  }

  /** The memory of the outcomes in the loaded shards. */
  get outcomeBytes(): number {
    return this.sumOverShards(({ shares }) => shares.outcomes.bytes);
  }

  /** The groups of the loaded shards. */
  summaries() {
    return this.loadedShards.flatMap((shard) => shard.summaries());
  }

  #settings(slot: Slot, memory: ShardMemory): GroupSettings {
    const configs = this.#host.image.configs;
    return {
      sessionTimeoutMsMin: configs.brokerNumber("group.min.session.timeout.ms"),
      sessionTimeoutMsMax: configs.brokerNumber("group.max.session.timeout.ms"),
      initialRebalanceDelayMs: Math.max(
        configs.brokerNumber("group.initial.rebalance.delay.ms"),
        0,
      ),
      groupMembersMax: configs.brokerNumber("group.max.size"),
      offsetMetadataMax: configs.brokerNumber("offset.metadata.max.bytes"),
      get offsetsRetentionMs() {
        if (configs.topicDefaults.isRetentionPaused) return Infinity;
        return configs.brokerNumber("offsets.retention.minutes") * 60_000;
      },
      retentionCheckMs: configs.brokerNumber("offsets.retention.check.interval.ms"),
      httpIdleMsMax: this.httpIdleMsMax,
      recordBytesMax: groupMetadataBytesMax,
      work: this.#host.work,
      execute: (plan, owner) =>
        this.logAt(slot)?.runInternal((_, operation) => plan(operation), owner),
      cluster: this.#host.image,
      memory,
    };
  }
}

/** Truncates a group id so that an error message containing it fits in a Kafka string. */
export function truncateGroupId(groupId: string): string {
  return groupId.length <= textLengthMax
    ? groupId
    : `${groupId.slice(0, textLengthMax).toWellFormed()}...`;
}

/** Truncates a join or leave reason for logging, to the 255 characters that Kafka clients use. */
export function truncateReason(reason: string | null): string {
  return (reason ?? "").slice(0, textLengthMax).toWellFormed();
}
