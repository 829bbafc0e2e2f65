// The partition leader's side of share groups (KIP-932, ADR 91). The group coordinator has their members
// and stores their state. README.md describes the parts that this class connects.
//
// Invariants: an acknowledgment succeeds only after the coordinator has committed it; a record has one
// holder at a time; a leader never delivers a record whose accept it or an earlier leader confirmed.

import type { ShareAcknowledgeRequest } from "../../../proto/kafka/79_share_acknowledge.ts";
import type { ShareFetchRequest } from "../../../proto/kafka/78_share_fetch.ts";
import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { NodeId, PartitionIndex, Slot, TopicId } from "../../base/ids.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import { PostponeScope, progressBytesMax } from "../../contracts/log/jobs.ts";
import { AcknowledgeType, postponeType, ShareSessionEpoch } from "../../contracts/log/share.ts";
import { nodeOwner, ownerOf } from "../../limits/memory_plan.ts";
import { isRejected } from "../../wire/rejection.ts";
import { countdown, shareCodec } from "../coordinator/groups.ts";
import type { ShareRules } from "../metadata/metadata.ts";
import { MalformedOptions } from "./select/malformed_options.ts";
import { RecordCaches } from "./select/record_caches.ts";
import { type Acknowledgment, selectorKindOf, storesLocks } from "./select/selector.ts";
import { SuspectTurns } from "./suspect_turns.ts";
import type { FetchDone } from "./fetch/pending_fetch.ts";
import {
  type AppendRejection,
  type ClientAppend,
  type PartitionFeature,
  serveLeaderCall,
} from "../partition/partition.ts";
import { DeadLetters } from "./dead_letters.ts";
import { Declarations } from "./declaration/declarations.ts";
import { onLeaderCommand, onResume } from "./leader_commands.ts";
import { JobLookups } from "./jobs/job_lookups.ts";
import { JobRequests } from "./jobs/job_requests.ts";
import { QueueSyncs } from "./jobs/queue_syncs.ts";
import { rejectUntrackedJobs } from "./jobs/untracked_jobs.ts";
import { findHolder, onFindHolder } from "./store/holders.ts";
import type { LoadedPartition } from "./store/loaded_partition.ts";
import { LoadedPartitions } from "./store/loaded_partitions.ts";
import { onResultsRequest } from "./store/result_topic.ts";
import { OldQueues } from "./declaration/old_queues.ts";
import { OldestJobs } from "./oldest_jobs.ts";
import { onSurvey, queueTopicsOf } from "./progress.ts";
import { Standstills } from "./standstills.ts";
import { ShareFetches } from "./fetch/share_fetches.ts";
import { locate, type ShareHost } from "./share_host.ts";
import { partitionKey, type ShareSession, ShareSessions } from "./fetch/share_sessions.ts";

type AcknowledgeFields = Pick<
  ShareAcknowledgeRequest,
  "topics" | "isRenewAck" | "shareSessionEpoch"
>;

/** The outcome of one partition's acknowledgments. */
export interface Acknowledged {
  readonly topicId: TopicId;
  readonly partition: PartitionIndex;
  readonly batches: Acknowledgment[];
  code: number;
  message: string | null;
}

export type OnFetched = (
  acknowledged: ReadonlyMap<string, Acknowledged>,
  ...fetched: Parameters<FetchDone>
) => void;

const acceptedCountMax = 0x7fffffff;

const stateErrors: Readonly<Record<number, string>> = {
  [ErrorCode.INVALID_RECORD_STATE]:
    "The member does not hold these records. Their lock expired, or the leader changed.",
  [ErrorCode.INVALID_REQUEST]: "The acknowledgment includes offsets that were never acquired.",
};

export class Shares implements PartitionFeature {
  readonly messages: NonNullable<PartitionFeature["messages"]> = {
    share: (from, { slot, body }) => this.#receive(from, slot, body),
    "queue-request": (from, envelope) =>
      serveLeaderCall(this.#host, from, envelope, (sync) => this.#syncs.serve(envelope.slot, sync)),
  };
  readonly inputs: NonNullable<PartitionFeature["inputs"]> = {
    "page-read": ({ request, batch }) => this.deadLetters.pages.complete(request, batch),
  };
  readonly loaded: LoadedPartitions;
  readonly sessions: ShareSessions;
  readonly fetches: ShareFetches;
  readonly deadLetters: DeadLetters;
  readonly declarations: Declarations;
  readonly jobs: JobRequests;
  readonly malformed: MalformedOptions;
  readonly lookups: JobLookups;
  readonly standstills: Standstills;
  readonly oldestJobs: OldestJobs;
  /** Acknowledged records since this node started, indexed by `AcknowledgeType`. */
  readonly acknowledgedCounts = Object.values(AcknowledgeType).map(() => 0);
  readonly #host: ShareHost;
  readonly #oldQueues: OldQueues;
  readonly #turns: SuspectTurns;
  readonly #syncs: QueueSyncs;
  /** The partitions that are paused or tracked. A change of their configs may let jobs start. */
  readonly #limited = new Set<LoadedPartition>();

  constructor(host: ShareHost) {
    this.#host = host;
    this.deadLetters = new DeadLetters(host);
    const { pages, failures: stuck } = this.deadLetters;
    const caches = new RecordCaches(host.budgets.state);
    this.malformed = new MalformedOptions(host);
    const supplies = { host, caches, pages, stuck, malformed: this.malformed };
    this.loaded = new LoadedPartitions(supplies, (group, holder) =>
      this.sessions.keepsLocks(group, holder),
    );
    this.jobs = new JobRequests(supplies, this.loaded);
    this.lookups = new JobLookups(host, this.jobs);
    this.#syncs = new QueueSyncs(host, this.loaded);
    this.#turns = new SuspectTurns(host, this.loaded);
    this.sessions = new ShareSessions(host, (sessions) => this.#releaseAll(sessions));
    this.fetches = new ShareFetches(host, this.loaded, this.#turns);
    this.declarations = new Declarations(host);
    this.standstills = new Standstills(host, this.declarations);
    this.oldestJobs = new OldestJobs(host);
    this.#oldQueues = new OldQueues(host);
    host.partitions.holds.findHolder = (group, slot) => findHolder(host, group, slot);
    host.partitions.holds.indexJobs = (topic) => this.jobs.index(nodeOwner, topic);
  }

  rulesOf(group: string): ShareRules {
    const [loaded] = this.loaded.inGroup(group);
    return loaded?.rules ?? this.#host.image.configs.shareRules(group);
  }

  /** The topics and partitions that the counts of a group cover, given its stored states. */
  topicsOf(group: string, stored: Parameters<typeof queueTopicsOf>[2], isManaged: boolean) {
    const held = isManaged ? this.declarations.heldBy(group) : null;
    return queueTopicsOf(this.#host.image, group, stored, held);
  }

  /** Whether other jobs may wait for the outcomes of those that the group delivers from these partitions. */
  awaitsOutcomes(group: string, fetched: Parameters<FetchDone>[0] = []): boolean {
    const rules = this.rulesOf(group);
    const isSelected = storesLocks(selectorKindOf(rules), rules);
    return isSelected || fetched.some(({ source }) => source.loaded?.storesLocks);
  }

  /** Applies the request's acknowledgments, and fetches. The records are valid only during `done`. */
  acknowledgeAndFetch(call: Call<ShareFetchRequest>, session: ShareSession, done: OnFetched): void {
    const { shareSessionEpoch, isRenewAck } = call.request;
    const fetches = shareSessionEpoch !== ShareSessionEpoch.close && !isRenewAck;
    // An accept and the lock of the job that has waited for it share a save.
    const overlaps = fetches && this.awaitsOutcomes(session.group);
    let acknowledged: ReadonlyMap<string, Acknowledged> | null = null;
    let early: Parameters<FetchDone> | null = null;
    const onFetched: FetchDone = (parts, hasWaited) => {
      if (acknowledged !== null) return done(acknowledged, parts, hasWaited);
      // The group may have switched to a selector whose records are views of a read.
      for (const part of parts)
        part.acquisition &&= {
          ...part.acquisition,
          records: new Uint8Array(part.acquisition.records),
        };
      early = [parts, hasWaited];
    };
    this.acknowledge(call, session, (results) => {
      acknowledged = results;
      if (early !== null) done(results, ...early);
      else if (overlaps) return;
      // If the session has moved on, this connection may have closed, and nothing would end the fetch.
      else if (!fetches || session.connection !== call.connection) done(results, [], false);
      else this.fetches.start(call, session, onFetched);
    });
    if (overlaps) this.fetches.start(call, session, onFetched);
  }

  /**
   * Applies the request's acknowledgments, and calls `done` once they are stored. The result has each
   * partition of the request once, by `partitionKey`.
   * A closing request then closes its session.
   */
  acknowledge(
    call: Call<AcknowledgeFields>,
    session: ShareSession,
    done: (results: ReadonlyMap<string, Acknowledged>) => void,
  ): void {
    const results = new Map<string, Acknowledged>();
    for (const { topicId, partitions } of call.request.topics)
      for (const { partitionIndex: partition, acknowledgementBatches } of partitions) {
        const key = partitionKey(topicId, partition);
        const result: Acknowledged = results.get(key) ?? {
          topicId,
          partition,
          batches: [],
          code: 0,
          message: null,
        };
        for (const batch of acknowledgementBatches) result.batches.push(withOwnBytes(batch));
        results.set(key, result);
      }
    const changed = [...results.values()].filter(({ batches }) => batches.length > 0);
    const finishOne = countdown(changed.length + 1, () => done(results));
    for (const result of changed)
      this.#acknowledge(call, session, result, (code, message = null) => {
        [result.code, result.message] = [code, message];
        finishOne();
      });
    finishOne();
    if (call.request.shareSessionEpoch !== ShareSessionEpoch.close) return;
    session.hasStopped = true;
    this.sessions.close([session]);
  }

  #acknowledge(
    call: Call<AcknowledgeFields>,
    session: ShareSession,
    target: Acknowledged,
    done: (code: number, message?: string | null) => void,
  ): void {
    const { slot, code } = locate(this.#host, call, target);
    if (slot === undefined || code !== ErrorCode.NONE) return done(code);
    const { group } = session;
    const found = this.loaded.find(group, slot);
    const rules = found?.rules ?? this.#host.image.configs.shareRules(group);
    const reason =
      validate(target.batches, call.request.isRenewAck) ??
      validatePostponements(target.batches, rules);
    if (reason !== null) return done(ErrorCode.INVALID_REQUEST, reason);
    // Without session epochs, a client may repeat a request.
    const isRepeatable = call.request.shareSessionEpoch === ShareSessionEpoch.sessionless;
    if (
      !rules.canRenew &&
      target.batches.some((each) => each.acknowledgeTypes.includes(AcknowledgeType.renew))
    ) {
      // Kafka's code would tell an HTTP worker that it has lost the lock.
      const error = isRepeatable ? ErrorCode.INVALID_REQUEST : ErrorCode.INVALID_RECORD_STATE;
      return done(error, "The group has share.renew.acknowledge.enable=false.");
    }
    if (found?.state) return this.#apply(found, session, target, done);
    // The previous leader may have handed over the member's locks.
    const mayInherit =
      session.isTemporary || session.keepsLocks || storesLocks(selectorKindOf(rules), rules);
    if (!mayInherit) return this.#apply(null, session, target, done);
    this.loaded.whenLoaded(group, slot, ownerOf(call), (loaded) => {
      if (loaded === ErrorCode.NOT_LEADER_OR_FOLLOWER) done(loaded);
      else this.#apply(typeof loaded === "number" ? null : loaded, session, target, done);
    });
  }

  #apply(
    loaded: LoadedPartition | null,
    { member, isTemporary, acquiredIn }: ShareSession,
    target: Acknowledged,
    done: (code: number, message?: string | null) => void,
  ): void {
    const { now } = this.#host;
    const outcome =
      loaded?.state?.acknowledge(member, target.batches, loaded.rules, now, isTemporary) ??
      ErrorCode.INVALID_RECORD_STATE;
    if (loaded === null || outcome !== ErrorCode.NONE) return done(outcome, stateErrors[outcome]);
    // The end of the session must release inherited locks too.
    acquiredIn.add(loaded.slot);
    for (const { firstOffset, lastOffset, acknowledgeTypes: types } of target.batches)
      for (const type of types.filter((each) => each >= 0)) {
        const count = (lastOffset + 1 - firstOffset) / types.length;
        this.acknowledgedCounts[type] = elementAt(this.acknowledgedCounts, type) + count;
        // The range of a repeatable request can include any number of finished offsets.
        if (type === AcknowledgeType.accept)
          loaded.acceptedCount = Math.min(loaded.acceptedCount + count, acceptedCountMax);
      }
    if (isTemporary) loaded.httpWorkerSeenAt = now;
    loaded.usedAt = now;
    loaded.sync(done);
  }

  /** Scans each partition once, however many sessions a connection had. */
  #releaseAll(sessions: readonly ShareSession[]): void {
    const holders = new Map<LoadedPartition, Set<string>>();
    for (const { group, member, acquiredIn, hasStopped } of sessions)
      for (const slot of acquiredIn) {
        const loaded = this.loaded.find(group, slot);
        // A worker that has only lost its connection may still be running a job that others wait for.
        if (
          loaded?.state?.inFlightCount &&
          (hasStopped || !storesLocks(loaded.state.kind, loaded.rules))
        )
          holders.set(loaded, (holders.get(loaded) ?? new Set<string>()).add(member));
      }
    for (const [loaded, members] of holders) {
      loaded.state?.releaseAll(members, loaded.rules, this.#host.now);
      loaded.markChanged();
    }
  }

  /** The partition has `bytes` more for readers. Returns the fetches visited. This is the hot path. */
  wake(slot: Slot, bytes: number): number {
    return this.fetches.waiters.onCommitted(slot, bytes);
  }

  tick(): void {
    this.loaded.tick();
    this.fetches.tick();
    this.deadLetters.tick();
    this.#oldQueues.tick();
    this.oldestJobs.tick();
    this.standstills.tick();
    this.#turns.tick();
    this.lookups.tick();
    this.#syncs.tick();
    if (this.jobs.isWaiting) this.jobs.tick();
  }

  onMetadataChange(): void {
    for (const loaded of this.#limited) loaded.markChanged();
  }

  /** Acts on this step's changes. Call it until it returns false. */
  flush(): boolean {
    const hasRepeated = this.lookups.flush();
    const hasChanged = this.loaded.flush(this.#onChange) || hasRepeated;
    this.fetches.waiters.endRound();
    return hasChanged || this.fetches.flush();
  }

  readonly #onChange = (loaded: LoadedPartition): void => {
    if (!loaded.isDropped && (loaded.isTracked || loaded.rules.isPaused)) {
      this.#limited.add(loaded);
      if (loaded.isTracked) this.fetches.waiters.follow(loaded);
      loaded.advance();
    } else if (this.#limited.size > 0) this.#limited.delete(loaded);
    if (this.jobs.isWaiting) this.jobs.onChange(loaded);
    this.lookups.onChange(loaded);
    this.deadLetters.onChange(loaded);
    this.#turns.onChange(loaded);
    this.fetches.onChange(loaded);
  };

  checkAppend(append: ClientAppend): Uint8Array | AppendRejection {
    return rejectUntrackedJobs(this.#host.image, append) ?? append.batch;
  }

  onConnectionClosed(connection: number): void {
    this.sessions.onConnectionClosed(connection);
    this.fetches.onConnectionClosed(connection);
  }

  onLeadershipLost(slot: Slot, code: number): void {
    this.loaded.dropSlot(slot, code);
  }

  #receive(from: NodeId, slot: Slot, body: Uint8Array, isCopy = false): void {
    const message = shareCodec.decode(body);
    if (isRejected(message))
      return this.#host.effects.log("error", "peer-message-malformed", { from });
    switch (message.kind) {
      case "share-load":
        return this.#host.groups.onShareRequest(from, slot, message);
      case "share-save":
        // The coordinator may run it in a later step, and its pages and keys are views of the frame.
        if (!isCopy && (message.pages.length > 0 || message.state?.ordered))
          return this.#receive(from, slot, new Uint8Array(body), true);
        return this.#host.groups.onShareRequest(from, slot, message);
      case "share-survey":
        return onSurvey(this.#host, this, from, slot, message);
      case "share-find-holder":
        return onFindHolder(this.#host, from, slot, message);
      case "share-retry":
      case "share-track":
        return onLeaderCommand(this.#host, this.loaded, from, slot, message);
      case "share-resume":
        return onResume(this.#host, this.loaded, slot, message);
      case "share-claim-turn":
        return this.#turns.onClaim(from, slot, message);
      case "share-turn":
        return this.#turns.onResponse(slot, message);
      case "dead-letters":
        return this.deadLetters.onRequest(from, slot, message);
      case "results-append":
      case "results-read":
        // It may be served in a later step, and its bytes are views of the frame.
        if (!isCopy) return this.#receive(from, slot, new Uint8Array(body), true);
        return onResultsRequest(this.#host, from, slot, message);
      default:
        return this.#host.partitions.peers.requests.receive(from, message);
    }
  }
}

/** A result and progress are views of the request, and may be applied in a later step. */
function withOwnBytes(batch: Acknowledgment): Acknowledgment {
  const { result = null, progress = null } = batch;
  if (!result && !progress) return batch;
  return {
    ...batch,
    result: result && new Uint8Array(result),
    progress: progress && new Uint8Array(progress),
  };
}

function validatePostponements(
  batches: readonly Acknowledgment[],
  { isTracked }: ShareRules,
): string | null {
  for (const { acknowledgeTypes, delayMs = -1, postponeScope = PostponeScope.job } of batches) {
    if (!acknowledgeTypes.includes(postponeType)) continue;
    if (delayMs < 0 || !Object.values<number>(PostponeScope).includes(postponeScope))
      return "A postponement needs a delay and a known scope.";
    if (postponeScope !== PostponeScope.job && !isTracked)
      return "Only a tracked queue can postpone a key or all of its jobs; declare it with trackJobs (--track-jobs).";
  }
  return null;
}

/** Returns why the acknowledgments of a partition are invalid, or null. */
function validate(batches: readonly Acknowledgment[], isRenewAck: boolean): string | null {
  let next = 0;
  for (const { firstOffset, lastOffset, acknowledgeTypes: types, progress } of batches) {
    if ((progress?.length ?? 0) > progressBytesMax)
      return `The progress of a job may have up to ${progressBytesMax} bytes.`;
    if (firstOffset < next || lastOffset < firstOffset)
      return "The ranges must be ascending and must not overlap.";
    next = lastOffset + 1;
    if (types.length !== 1 && types.length !== next - firstOffset)
      return "A range needs one acknowledge type, or one for each offset.";
    if (types.some((type) => type < postponeType || type > AcknowledgeType.renew))
      return "An acknowledge type is unknown.";
    if (types.includes(AcknowledgeType.renew) && !isRenewAck)
      return "A request that renews a lock must set IsRenewAck.";
  }
  return null;
}
