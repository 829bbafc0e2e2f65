// A worker that does everything at random. It fetches several partitions at once, with or without a
// session, and accepts, releases, rejects, puts back, renews or abandons its jobs. A few jobs crash most
// workers that get them, so that they reach provisional deliveries and their last attempt.

import { ErrorCode } from "../../../../src/base/error_code.ts";
import { partitionIndex, type TopicId } from "../../../../src/base/ids.ts";
import { PostponeScope } from "../../../../src/contracts/log/jobs.ts";
import {
  AcknowledgeType,
  postponeType,
  putBackType,
  ShareSessionEpoch,
} from "../../../../src/contracts/log/share.ts";
import { batchesOf } from "../../../../src/wire/batch.ts";
import { readBatch, type StoredRecord } from "../../../../src/wire/records.ts";
import { isRejected } from "../../../../src/wire/rejection.ts";
import {
  type Delivery,
  type Exchange,
  failureOf,
  resultOf,
  type QueueModel,
} from "../../checkers/queue_model.ts";
import type { PartitionModel } from "../../checkers/topic_model.ts";
import { Client, isOk } from "../../client.ts";
import type { SimNode } from "../../node/node.ts";
import { shareLockMs } from "../../parameters.ts";
import type { Scenario, Task } from "../../scenario.ts";
import { fail } from "../../violation.ts";

const { accept, release, reject, renew } = AcknowledgeType;
const { sessionless, close } = ShareSessionEpoch;
const failures = [release, release, release, reject, putBackType];
const sessionErrors = [
  ErrorCode.SHARE_SESSION_NOT_FOUND,
  ErrorCode.INVALID_SHARE_SESSION_EPOCH,
  ErrorCode.SHARE_SESSION_LIMIT_REACHED,
];
/** Locks expire, and a new leader has delivered nothing yet (KIP-932). */
const lostLockErrors = [
  ErrorCode.INVALID_RECORD_STATE,
  ErrorCode.INVALID_REQUEST,
  ErrorCode.UNKNOWN_TOPIC_ID,
];

/** The acknowledgments of one partition, which succeed or fail together. */
interface Report {
  readonly partition: PartitionModel;
  readonly types: ReadonlyMap<Delivery, number>;
  readonly delayMs: number;
  /** If set, the jobs that it puts back are postponed in this scope, which uses no attempt either. */
  readonly scope: number | null;
  /** The earliest time at which a request with this report can have been applied. */
  tickAt: number;
}

export class Worker {
  readonly #scenario: Scenario;
  readonly #queue: QueueModel;
  readonly #topicId: TopicId;
  /** It always fetches this partition, and often the others of the same leader. */
  readonly #home: PartitionModel;
  readonly #client: Client;
  readonly #hasSession: boolean;
  readonly #keepsLocks: boolean;
  readonly #confirmsStarts: boolean;
  #memberId = "";
  /** The next epoch of its session on each node. */
  readonly #epochs = new Map<SimNode, number>();

  constructor(scenario: Scenario, queue: QueueModel, home: PartitionModel) {
    const { random, cluster } = scenario;
    this.#scenario = scenario;
    this.#queue = queue;
    this.#topicId = cluster.image.topicByName(queue.topic.name)?.id ?? fail("a topic disappeared");
    this.#home = home;
    this.#client = new Client(scenario);
    this.#hasSession = random.chance(700);
    this.#keepsLocks = !this.#hasSession || random.chance(600);
    this.#confirmsStarts = random.chance(700);
    this.#restart();
  }

  /** Becomes a new member, so that nothing that it does later applies to the locks that it had. */
  #restart(): void {
    this.#memberId = `w${this.#scenario.count("members")}`;
    this.#epochs.clear();
  }

  /** Fetches and runs jobs. Their outcomes may go with the next fetch, whose jobs it then runs too. */
  *poll(): Task {
    const { random } = this.#scenario;
    const node = this.#client.guessLeader(this.#queue.topic.name, this.#home.index);
    for (let held = yield* this.#fetch(node, []); held.length > 0;) {
      if (!(yield* this.#run(node, held))) return yield* this.#crash(node, held);
      const reports = this.#report(held, (delivery) => this.#chooseOutcome(delivery));
      if (!this.#epochs.has(node) || random.chance(700)) return yield* this.#send(node, reports);
      held = yield* this.#fetch(node, reports);
    }
  }

  /** Returns false if the worker crashes, which it may do before it has confirmed a start. */
  *#run(node: SimNode, held: readonly Delivery[]): Task<boolean> {
    const scenario = this.#scenario;
    const { random } = scenario;
    const isPoisoned = held.some(({ job }) => job.offset % 16 === 5);
    const crashes = scenario.isActive && random.chance(isPoisoned ? 700 : 30);
    if (crashes && random.chance(500)) return false;
    const provisional = held.filter(({ acquired }) => acquired.isProvisional);
    yield* this.#send(
      node,
      this.#report(provisional, () => renew),
    );
    if (!scenario.isActive) return true;
    yield* scenario.think(random.pick([0.1, 0.1, 0.5, 3]));
    for (let rounds = random.pick([0, 0, 0, 1, 1, 6]); rounds > 0; rounds -= 1) {
      yield* this.#send(
        node,
        this.#report(held, () => renew),
      );
      yield* scenario.sleep(random.below(shareLockMs / 3));
    }
    return !crashes;
  }

  /** The leader sees the end of the session, or the locks expire. */
  *#crash(node: SimNode, held: readonly Delivery[]): Task {
    if (this.#epochs.has(node) && this.#scenario.random.chance(700)) {
      for (const delivery of held) this.#queue.onStop(delivery);
      const member = { ...this.#member(node, false), shareSessionEpoch: close };
      isOk(yield* this.#client.request(node, "ShareAcknowledge", 2, member), ...sessionErrors);
    }
    this.#restart();
  }

  /** The jobs of one key always fail. */
  #chooseOutcome({ acquired: { record } }: Delivery): number {
    const { random, isActive } = this.#scenario;
    const failuresPerMille = record.key === null ? 450 : record.key[0] === 0 ? 1000 : 200;
    return isActive && random.chance(failuresPerMille) ? random.pick(failures) : accept;
  }

  #report(held: readonly Delivery[], typeOf: (delivery: Delivery) => number): Report[] {
    const byPartition = Map.groupBy(held, ({ job }) => job.partition);
    return Array.from(byPartition, ([partition, deliveries]) => {
      const types = new Map(deliveries.map((delivery) => [delivery, typeOf(delivery)]));
      for (const [delivery, type] of types) this.#queue.onSend(delivery, type);
      const delayMs = this.#scenario.random.pick([-1, -1, -1, -1, 0, 0, 400, 1500]);
      const postpones = this.#queue.jobs !== null && 0 <= delayMs && delayMs < 1000;
      const scope = postpones ? this.#scenario.random.pick(Object.values(PostponeScope)) : null;
      return { partition, types, delayMs, scope, tickAt: Infinity };
    });
  }

  *#fetch(node: SimNode, reports: readonly Report[]): Task<Delivery[]> {
    const scenario = this.#scenario;
    const { random, cluster, isActive } = scenario;
    const { partitions } = this.#queue.topic;
    const leaderOf = ({ index }: PartitionModel) => {
      const slot = cluster.image.topicById(this.#topicId)?.slotOf(partitionIndex(index));
      return slot === undefined ? undefined : cluster.image.leaderOf(slot);
    };
    const wanted = partitions.filter(
      (each) =>
        each === this.#home ||
        reports.some(({ partition }) => partition === each) ||
        (leaderOf(each) === node.id && random.chance(500)),
    );
    const forgotten = partitions.filter((each) => this.#epochs.has(node) && !wanted.includes(each));
    // Small fetches fall behind the producers, and an outage leaves a fixed time for the backlog.
    const isCatchingUp =
      !isActive &&
      (scenario.faultyNodes.size > 0 || this.#queue.rules.isOrdered || this.#queue.jobs !== null);
    const finish = this.#observe(node, reports, this.#hasSession);
    const response = yield* this.#client.request(node, "ShareFetch", 2, {
      ...this.#member(node, this.#hasSession),
      maxWaitMs: 50,
      minBytes: 1,
      maxBytes: isCatchingUp ? 100_000 : random.pick([1, 100_000, 100_000]),
      maxRecords: isCatchingUp ? 50 : random.pick([1, 3, 50]),
      shareAcquireMode: random.below(2),
      keepsLocks: this.#keepsLocks,
      confirmsStarts: this.#confirmsStarts,
      includeAbandoned: this.#confirmsStarts,
      topics: this.#topicsOf(wanted, reports),
      forgottenTopicsData: forgotten.map(({ index }) => ({
        topicId: this.#topicId,
        partitions: [index],
      })),
    });
    if (!this.#isServed(node, response)) return [];
    const results = response?.responses[0]?.partitions ?? [];
    for (const report of reports) {
      const result = results.find((each) => each.partitionIndex === report.partition.index);
      this.#isSettled(report, result?.acknowledgeErrorCode, finish(report.partition));
    }
    return results.flatMap((result) => {
      if (!isOk(result, ErrorCode.UNKNOWN_TOPIC_ID)) return [];
      const partition =
        partitions[result.partitionIndex] ?? fail("an unknown partition was fetched");
      const records = recordsOf(result.records);
      const held = result.acquiredRecords.flatMap(({ firstOffset, lastOffset, ...range }) =>
        Array.from({ length: lastOffset + 1 - firstOffset }, (_, i) => {
          const record =
            records.find(({ offset }) => offset === firstOffset + i) ??
            fail(`${partition.name}: offset ${firstOffset + i} was acquired but not returned`);
          if (range.isProvisional && !this.#confirmsStarts)
            fail(`${partition.name}: a worker that confirms no starts got a provisional delivery`);
          const acquired = { ...range, record, isKept: this.#keepsLocks };
          return this.#queue.onDelivery(partition, acquired, finish(partition));
        }),
      );
      if (this.#queue.isOrdered && records.length > held.length)
        fail(`${partition.name}: an ordered queue returned records that were not acquired`);
      return held;
    });
  }

  /** A worker that keeps its locks tries twice more, at the partition's leader and without a session. */
  *#send(node: SimNode, reports: readonly Report[]): Task {
    if (reports.length === 0) return;
    for (const report of yield* this.#acknowledge(node, reports, this.#epochs.has(node)))
      for (let retries = this.#keepsLocks ? 2 : 0; retries > 0; retries -= 1) {
        const leader = this.#client.guessLeader(this.#queue.topic.name, report.partition.index);
        if ((yield* this.#acknowledge(leader, [report], false)).length === 0) break;
      }
  }

  /** Returns the reports that are worth repeating. */
  *#acknowledge(
    node: SimNode,
    reports: readonly Report[],
    inSession: boolean,
  ): Task<readonly Report[]> {
    const finish = this.#observe(node, reports, inSession);
    const response = yield* this.#client.request(node, "ShareAcknowledge", 2, {
      ...this.#member(node, inSession),
      isRenewAck: true,
      topics: this.#topicsOf(
        reports.map(({ partition }) => partition),
        reports,
      ),
    });
    if (!this.#isServed(node, response)) return reports;
    const results = response?.responses[0]?.partitions ?? [];
    return reports.filter((report) => {
      const result = results.find((each) => each.partitionIndex === report.partition.index);
      return !this.#isSettled(report, result?.errorCode, finish(report.partition));
    });
  }

  #isSettled(report: Report, code: number | undefined, request: Exchange): boolean {
    const errorCode = code ?? fail("a response lacks the outcome of an acknowledgment");
    if (!isOk({ errorCode }, ...lostLockErrors))
      return lostLockErrors.some((each) => each === code);
    for (const [delivery, type] of report.types) {
      if (type === accept && delivery.job.acceptedAt === Infinity)
        this.#scenario.onProgress(this.#queue.rules.groupId);
      const dueAt = report.tickAt + report.delayMs;
      this.#queue.onConfirm(delivery, type, request, dueAt);
      if (delivery.isTakenBack && report.scope !== null)
        this.#queue.jobs?.onPostponed(delivery, report.scope, dueAt);
    }
    return true;
  }

  #member(node: SimNode, inSession: boolean) {
    const shareSessionEpoch = inSession ? (this.#epochs.get(node) ?? 0) : sessionless;
    if (inSession) this.#epochs.set(node, shareSessionEpoch + 1);
    return { groupId: this.#queue.rules.groupId, memberId: this.#memberId, shareSessionEpoch };
  }

  #isServed(node: SimNode, response: { readonly errorCode: number } | null): boolean {
    if (isOk(response, ...sessionErrors)) return true;
    this.#epochs.delete(node);
    return false;
  }

  #topicsOf(wanted: readonly PartitionModel[], reports: readonly Report[]) {
    const partitions = wanted.map((each) => {
      const report = reports.find(({ partition }) => partition === each);
      const scope = report?.scope ?? null;
      const acknowledgementBatches = Array.from(report?.types ?? [], ([{ job }, type]) => ({
        firstOffset: job.offset,
        lastOffset: job.offset,
        acknowledgeTypes: [type],
        ...(scope !== null &&
          type === putBackType && { acknowledgeTypes: [postponeType], postponeScope: scope }),
        failure: failureOf(job),
        delayMs: report?.delayMs ?? -1,
        result: this.#queue.jobs && new TextEncoder().encode(resultOf(job)),
      }));
      return { partitionIndex: each.index, acknowledgementBatches };
    });
    return [{ topicId: this.#topicId, partitions }];
  }

  /** Call before a request, and call the result after its response. */
  #observe(
    node: SimNode,
    reports: readonly Report[],
    inSession: boolean,
  ): (partition: PartitionModel) => Exchange {
    const sentAt = this.#scenario.cluster.clock.now;
    // A node's time is that of its last tick.
    const tickAt = sentAt - (node.nowMs - (node.process?.data.node.broker.now ?? node.nowMs)) - 2;
    for (const report of reports) report.tickAt = Math.min(report.tickAt, tickAt);
    const before = this.#queue.topic.partitions.map((each) => this.#inspect(node, each));
    return (partition) => {
      const { state, isCurrent = false } = before[partition.index] ?? {};
      const isSame = state === this.#inspect(node, partition).state;
      return {
        sentAt,
        tickAt,
        isCurrent,
        state: isSame ? state : undefined,
        isSessionless: !inSession,
      };
    };
  }

  /** What the node knows about a partition at this moment. */
  #inspect(node: SimNode, { index }: PartitionModel): { state?: unknown; isCurrent: boolean } {
    const { image } = this.#scenario.cluster;
    const broker = node.process?.data.node.broker;
    const slot = broker?.image.topicById(this.#topicId)?.slotOf(partitionIndex(index));
    const latest = image.topicById(this.#topicId)?.slotOf(partitionIndex(index));
    if (broker === undefined || slot === undefined || latest === undefined)
      return { isCurrent: false };
    return {
      state: broker.shares.loaded.find(this.#queue.rules.groupId, slot),
      isCurrent: broker.image.leaderSinceOf(slot) === image.leaderSinceOf(latest),
    };
  }
}

export function recordsOf(bytes: Uint8Array | null): StoredRecord[] {
  return [...batchesOf(bytes ?? new Uint8Array(0))].flatMap((batch) => {
    const records = readBatch(batch);
    return isRejected(records) ? fail("a batch is malformed") : records;
  });
}
