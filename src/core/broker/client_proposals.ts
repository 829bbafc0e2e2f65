// Proposes the metadata changes that clients request. A proposal keeps its request even after a
// disconnect, so its owner is charged one slot and the request's memory until the outcome arrives.

import { elementAt } from "../../base/arrays.ts";
import { Budget } from "../../limits/budget.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { slot as slotOf } from "../../base/ids.ts";
import {
  auditBacklogBytesMax,
  partitionsMax,
  partitionsPerCommandMax,
  partitionWeight,
  planningWorkPerTick,
  proposalsMax,
  proposalWaitMs,
  replicationFactorMax,
  requestElementBytes,
  streamsMax,
} from "../../limits/limits.ts";
import { type Action, clusterResource } from "../../contracts/access/acls.ts";
import type {
  Command,
  CommandResult,
  ConfigChange,
  Outcome,
  OutcomeOf,
} from "../../contracts/host/commands.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import { type Call, type Caller, internalCaller } from "../../contracts/host/node_contract.ts";
import {
  type BulkCommand,
  type ClusterImage,
  ConfigResource,
  configsOf,
  isBulk,
  joinOutcomes,
  outdated,
  partitionLimitOf,
  planningWorkOf,
  replicationFactorOf,
  requestedPartitions,
  restartsReassignment,
  splitCommand,
  type Topic,
  validateAddedPartitions,
  validateResourceSizes,
} from "../metadata/metadata.ts";
import type { Environment } from "../partition/partition.ts";
import type { Access } from "./access/access.ts";

const throttled: Outcome = {
  kind: "rejected",
  result: {
    code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
    message: "this user has too many pending metadata changes; retry when they have completed",
  },
};

const loggedOut: CommandResult = {
  code: ErrorCode.SASL_AUTHENTICATION_FAILED,
  message: "the login ended before this change was made",
};

const unfinished: CommandResult = {
  code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
  message: "the request took too long, or the node is stopping; retry the changes that failed",
};
/** A request is audited when it ends, so its owner must not be able to keep it pending. */
const splitMsMax = 60_000;

const stopped: Outcome = {
  kind: "rejected",
  result: {
    code: ErrorCode.REQUEST_TIMED_OUT,
    message: "the node has stopped; the change may have been applied",
  },
};

const churning: Outcome = {
  kind: "rejected",
  result: {
    code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
    message:
      "too many partitions were created and deleted recently; retry later, or with fewer partitions",
  },
};

const outOfStreams: Outcome = {
  kind: "rejected",
  result: {
    code: ErrorCode.POLICY_VIOLATION,
    message:
      "deleted partitions still hold too many of a node's stream IDs; add fewer partitions, or wait until segment merges have freed them (storage.merge_rate must not be 0)",
  },
};

const flooding: Outcome = {
  kind: "rejected",
  result: {
    code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
    message: "this user's changes make the metadata log grow too fast; retry in a few seconds",
  },
};

/**
 * Raft keeps the log in memory until a snapshot covers it, and a snapshot replays at most 128 KiB per
 * tick (ADR 85). So the log may grow by a third of that rate, after a burst.
 */
const logBytesPerMs = 4096;
export const logBurstBytes = 16 * 1024 * 1024;
/** What each owner may still propose until the log is back within that rate. */
const excessWeightMax = 1024 * 1024;

/**
 * Every node visits the partitions of a config change in one step, at up to 9 microseconds each. So
 * the changes of all nodes may take about a fifth of the data thread, after a burst.
 */
const reconfiguredPerMs = 20;
const reconfiguredBurst = 5000;
/** The owner's next command must not time out because of it. */
const reconfiguredWaitMsMax = proposalWaitMs / 2;

/**
 * Bounds on the partition limit where it is applied to a store's deleted streams. The store does not
 * try to free its last 32,768. Twice the maximum leaves half of its 2^20 IDs to live streams.
 */
export const deletedStreamsLimit = { min: 1 << 16, max: 1 << 18 } as const;
/** Merges can take hours to free deleted streams, so the owners get one more partition this often. */
export const churnRefillIntervalMs = 1000;
/** The stream IDs that clients may use up. The rest are for internal topics. */
export const clientStreamsMax = streamsMax - 8192;

/** Changes that are allowed `countMax` times in a row, and then once per interval. */
interface Allowance {
  readonly countMax: number;
  readonly intervalMs: number;
  /** By topic, or the configs for the brokers: when it has all of `countMax` left again. */
  readonly refilledAt: WeakMap<object, number>;
}

/** A topic may change `epochConfigs` this often in a row, and then once per interval. */
export const epochChangesMax = 32;
export const epochChangeIntervalMs = 600_000;
/**
 * A sealed epoch takes about as much memory as an idle partition. These apply to a change that could
 * leave more of them than the cluster may have partitions. Failovers alone can cause that, so some
 * changes must remain possible.
 */
export const excessEpochChangesMax = 3;
export const excessEpochChangeIntervalMs = 86_400_000;
/**
 * Once a partition has this many sealed epochs, normally or with such an excess, a change of its topic
 * needs Alter on the cluster. That permission can start any number of epochs by moving leaders.
 */
const sealedEpochsMax = 256;
const excessSealedEpochsMax = 3;
/** A change of these starts an epoch in each partition, which stays in the metadata with its records. */
const epochConfigs = [
  "min.insync.replicas",
  "pyralog.copyset.strategy",
  "pyralog.durability",
  "pyralog.write.quorum.floor",
];

/**
 * What a change costs depends on the changes that are planned before it. So an owner has only this many
 * bulk commands at the controller, and the others are checked again when they leave this node's queue.
 */
export const plannedCommandsMax = 16;
/** By how much the `storedBytesOf` a waiting command may grow, beyond twice its size. */
const growthBytesMax = 32 * 1024;

/** What `admitChange` saw of a change's topic. The change may reach the controller a minute later. */
type Assumption =
  | { readonly kind: "missing" }
  | { readonly kind: "counted"; readonly topic: Topic; readonly partitionCount: number }
  /** It was not counted, because it leaves `epochConfigs` as they were in that version. */
  | { readonly kind: "kept"; readonly topic: Topic; readonly version: number };

interface ClientRequest {
  readonly owner: string;
  /** Whom the audit log names. */
  readonly caller: Caller;
  /** The memory of the request. */
  readonly bytes: number;
  /** Checks the login and the ACLs again, because a part may have waited. Null if they still allow it. */
  readonly authorize: (part: BulkCommand) => CommandResult | null;
}

export class ClientProposals {
  /** Set at shutdown, so that split requests end, and are audited, before the node exits. */
  isStopping = false;
  readonly #env: Environment & { readonly access: Access };
  readonly #slots: Budget;
  /** The size of the pending requests, whose changes the audit log will have to record. */
  readonly #pending = new Budget(Infinity);
  /** The `planningWorkOf` of the bulk commands that have been sent to the controller. */
  readonly #planning = new Budget(Infinity);
  /** The callbacks of the commands that have been sent to the controller. */
  readonly #submitted = new Set<(outcome: Outcome) => void>();
  /** Bulk commands that wait until their owner has less than a tick of work in `#planning`. */
  readonly #waiting = new Map<string, (() => void)[]>();
  /** When the reconfigured partitions are paid off at `reconfiguredPerMs`. */
  #reconfiguredPaidAt = 0;
  /** Finished config changes that stay in `#planning` until they are paid off, oldest first. */
  readonly #unpaid: { readonly until: number; readonly release: () => void }[] = [];
  /** The partitions added since deleted ones came to hold too many slots or streams, or null. */
  #addedPartitions: { readonly budget: Budget; readonly since: number } | null = null;
  /** The partitions that the commands at the controller would add. */
  #pendingPartitionCount = 0;
  /** The most deleted streams in the store of any node, because a client can choose its node. */
  readonly #deletedStreamCount: () => number;
  /** When the bytes that the metadata log has grown by are paid off at `logBytesPerMs`. */
  #logPaidAt = 0;
  /** What each owner has proposed since the log has exceeded its burst. */
  readonly #excessWeights = new Map<string, number>();
  readonly #epochChanges: Allowance = {
    countMax: epochChangesMax,
    intervalMs: epochChangeIntervalMs,
    refilledAt: new WeakMap(),
  };
  readonly #excessEpochChanges: Allowance = {
    countMax: excessEpochChangesMax,
    intervalMs: excessEpochChangeIntervalMs,
    refilledAt: new WeakMap(),
  };
  /** What each change in flight was counted against, and under which key. */
  readonly #counted = new WeakMap<
    ConfigChange,
    { allowance: Allowance; subject: object; partitionCount: number }
  >();
  /** The number of counted changes in flight, by the same key. */
  readonly #inFlight = new WeakMap<object, number>();
  /** The epochs that those changes can start. */
  #inFlightEpochCount = 0;
  /** Each request's part of those. A request admits all its changes before any is settled. */
  readonly #epochCountByCall = new WeakMap<Call, number>();
  readonly #assumptions = new WeakMap<ConfigChange, Assumption>();
  /** Increases with each committed change of a topic's `epochConfigs`, through any node. */
  readonly #epochConfigVersions = new WeakMap<Topic, number>();
  /**
   * Until then, a change that keeps a topic's `epochConfigs` counts too. This could go on forever:
   * 1. The value is 1. A change to 1 is sent while a change to 2 is at the controller.
   * 2. The value becomes 2. A change to 2 is sent while the change to 1 is at the controller.
   */
  readonly #contestedUntil = new WeakMap<Topic, number>();

  constructor(env: Environment & { readonly access: Access }, deletedStreamCount: () => number) {
    this.#env = env;
    this.#deletedStreamCount = deletedStreamCount;
    this.#slots = new Budget(0, env.budgets.requests.isPrivileged);
  }

  /**
   * Over the owner's share, `done` runs at once with THROTTLING_QUOTA_EXCEEDED. A large command is
   * proposed in parts, one at a time. If one is rejected, the later resources fail with its error.
   */
  propose<C extends Command>(call: Call, command: C, done: (outcome: OutcomeOf<C>) => void): void {
    const result = isBulk(command) ? validateResourceSizes(command) : null;
    if (result !== null) return done({ kind: "rejected", result } as OutcomeOf<C>); // proof: any command can be rejected
    const { access, image } = this.#env;
    const bytes = bytesOf([call.clientId, call.request], new Set());
    const [isLoggedIn, aclVersion] = [access.watchLogin(call), image.authorizer.version];
    const authorize = (part: BulkCommand): CommandResult | null => {
      if (!isLoggedIn()) return loggedOut;
      const { isEnabled, version } = this.#env.image.authorizer;
      if (!isEnabled || version === aclVersion) return null;
      const orCluster = part.kind === "create-topics" ? "Create" : undefined;
      const denied = actionsOf(this.#env.image, part).find(
        (action) => !access.isAllowed(call, action, orCluster),
      );
      return denied === undefined ? null : access.deny(call, denied);
    };
    const request = { owner: ownerOf(call), caller: call, bytes, authorize };
    const parts = isBulk(command) ? splitCommand(image, command) : [];
    if (!isBulk(command) || parts.length <= 1) return this.#propose(request, command, done);
    const outcomes: Outcome[] = [];
    const finish = (rest: CommandResult): void =>
      done(joinOutcomes(command, outcomes, rest) as OutcomeOf<C>); // proof: it has the command's kind
    const isAdding = command.kind === "create-topics" || command.kind === "create-partitions";
    const error = isAdding ? validateAddedPartitions(image, command) : null;
    if (error !== null) return finish(error);
    const deadline = this.#env.now + splitMsMax;
    const proposeNext = (): void => {
      const part = parts[outcomes.length];
      if (part === undefined || this.isStopping || this.#env.now > deadline)
        return finish(unfinished);
      this.#propose(request, part, (outcome) => {
        if (outcome.kind === "rejected") return finish(outcome.result);
        outcomes.push(outcome);
        proposeNext();
      });
    };
    proposeNext();
  }

  /** Like `propose`, for a small change that needs no permission, and that `owner` has caused. */
  proposeFor<C extends Command>(
    owner: string,
    command: C,
    done: (outcome: OutcomeOf<C>) => void,
  ): void {
    const request = { owner, caller: internalCaller, bytes: bytesOf(command, new Set()) };
    this.#propose({ ...request, authorize: () => null }, command, done);
  }

  #propose<C extends Command>(
    request: ClientRequest,
    command: C,
    done: (outcome: OutcomeOf<C>) => void,
  ): void {
    const { budgets, image } = this.#env;
    const { owner, caller, bytes } = request;
    const slots = this.#slots;
    // The controller has one queue for all nodes. One part of it stays free for their own commands.
    slots.capacity = proposalsMax / ([...image.nodes()].length + 1);
    const backlog = this.#pending.heldBy(owner) + this.#env.effects.auditBacklogOf(caller);
    if (backlog > auditBacklogBytesMax || !slots.canCharge(owner, 1))
      return done(throttled as OutcomeOf<C>); // proof: any command can be rejected
    const excess = this.#excessWeights.get(owner) ?? 0;
    if (excess > excessWeightMax) return done(flooding as OutcomeOf<C>); // proof: as above
    slots.charge(owner, 1);
    const storedBytes = storedBytesOf(image, command);
    const weight = bytes + storedBytes;
    // Each part of a split request keeps all of it in memory, but adds only itself to the log.
    if (this.#isLogTooFast)
      this.#excessWeights.set(owner, excess + bytesOf(command, new Set()) + storedBytes);
    this.#pending.charge(owner, weight);
    budgets.requests.charge(owner, bytes);
    this.#send(request, command, (outcome) => {
      slots.charge(owner, -1);
      this.#pending.charge(owner, -weight);
      budgets.requests.charge(owner, -bytes);
      done(outcome as OutcomeOf<C>); // proof: it is this command's outcome, or a rejection
    });
  }

  /**
   * The controller plans bulk commands in order, a limited amount per tick, and does not know their
   * owners. So an owner's backlog waits here, where it does not delay the commands of other owners.
   */
  #send(
    { owner, authorize }: ClientRequest,
    command: Command,
    done: (outcome: Outcome) => void,
  ): void {
    const env = this.#env;
    if (!isBulk(command)) return this.#submit(command, done);
    const storedBytesMax = 2 * storedBytesOf(env.image, command) + growthBytesMax;
    // Such a change grows with every new topic, and needs a permission on the cluster.
    const isOfBrokers = changesOf(command).some(({ resource }) => resource === "broker");
    const queuedAt = env.now;
    const queue = this.#waiting.get(owner) ?? [];
    this.#waiting.set(owner, queue);
    queue.push(() => {
      const denial = authorize(command);
      if (denial !== null) return done({ kind: "rejected", result: denial });
      if (env.now - queuedAt > (this.isStopping ? 0 : proposalWaitMs))
        return done({ kind: "rejected", result: unfinished });
      const { image } = env;
      if (
        (!isOfBrokers && storedBytesOf(image, command) > storedBytesMax) ||
        changesOf(command).some((each) => this.#isOutdated(each))
      )
        return done(outdated);
      // Topics may have been deleted while the command waited, so its partitions count only now.
      const counts = addedPartitionsOf(image, command);
      const added = counts.reduce((sum, count) => sum + count, 0);
      if (!this.#hasStreamsFor(added)) return done(outOfStreams);
      const settlePartitions = this.#admitPartitions(owner, counts, added);
      if (settlePartitions === null) return done(churning);
      // The controller rejects more, so an absurd count must not block other owners.
      const promised = Math.min(added, partitionsPerCommandMax);
      this.#pendingPartitionCount += promised;
      const reconfigured = reconfiguredPartitionsOf(image, command);
      const work = Math.max(
        Math.floor((planningWorkPerTick * reconfigured) / reconfiguredBurst),
        planningWorkOf(image, command).reduce((sum, each) => sum + each, 0),
        planningWorkPerTick / plannedCommandsMax,
      );
      this.#planning.charge(owner, work);
      const release = (): void => {
        this.#planning.charge(owner, -work);
        this.#sendWaiting(owner);
      };
      this.#submit(command, (outcome) => {
        this.#pendingPartitionCount -= promised;
        settlePartitions(outcome);
        for (const change of changesOf(command)) {
          const assumption = this.#assumptions.get(change);
          if (assumption?.kind === "kept" && this.#isOutdated(change))
            this.#contestedUntil.set(assumption.topic, env.now + epochChangeIntervalMs);
        }
        const until = this.#reconfiguredPaidAt - reconfiguredBurst / reconfiguredPerMs;
        if (reconfigured > 0 && until > env.now && !this.isStopping)
          this.#unpaid.push({ until, release });
        else release();
        done(outcome);
      });
    });
    this.#sendWaiting(owner);
  }

  #submit(command: Command, done: (outcome: Outcome) => void): void {
    const finish = (outcome: Outcome): void => {
      if (this.#submitted.delete(finish)) done(outcome);
    };
    this.#submitted.add(finish);
    this.#env.propose(command, finish);
  }

  /** Ends every pending request. The controller may still commit its command after the node has exited. */
  stop(): void {
    this.isStopping = true;
    this.tick();
    for (const finish of this.#submitted) finish(stopped);
  }

  #sendWaiting(owner: string): void {
    while (this.#planning.heldBy(owner) < planningWorkPerTick) {
      const queue = this.#waiting.get(owner);
      const send = queue?.shift();
      if (queue?.length === 0) this.#waiting.delete(owner);
      if (send === undefined) return;
      send();
    }
  }

  /** Call with the size of all committed metadata, whichever node proposed it. */
  onMetadata(bytes: number): void {
    this.#logPaidAt = Math.max(this.#logPaidAt, this.#env.now) + bytes / logBytesPerMs;
  }

  /** Call for the config changes of all nodes. They also count as growth of the log. */
  onReconfigured(partitionCount: number): void {
    const { now } = this.#env;
    this.onMetadata(partitionWeight * partitionCount);
    const paidAt = Math.max(this.#reconfiguredPaidAt, now) + partitionCount / reconfiguredPerMs;
    this.#reconfiguredPaidAt = Math.min(paidAt, now + reconfiguredWaitMsMax);
  }

  /** Call for each committed change of a topic's configs. */
  onTopicConfigs(name: string, changes: readonly { readonly name: string }[]): void {
    const topic = this.#env.image.topicByName(name);
    if (topic !== undefined && changes.some((each) => epochConfigs.includes(each.name)))
      this.#epochConfigVersions.set(topic, this.#epochConfigVersionOf(topic) + 1);
  }

  #epochConfigVersionOf(topic: Topic): number {
    return this.#epochConfigVersions.get(topic) ?? 0;
  }

  /** Whether the change could now start many more epochs than `admitChange` has counted. */
  #isOutdated(change: ConfigChange): boolean {
    const assumption = this.#assumptions.get(change);
    if (assumption === undefined) return false;
    const topic = this.#env.image.topicByName(change.name);
    if (topic === undefined) return false;
    if (assumption.kind === "missing" || assumption.topic !== topic) return true;
    return assumption.kind === "counted"
      ? topic.slots.length > 2 * assumption.partitionCount
      : this.#epochConfigVersionOf(topic) !== assumption.version;
  }

  /** What `onMetadata` has counted was a snapshot, which is not part of the log. */
  onSnapshotLoaded(): void {
    this.#logPaidAt = 0;
    this.#reconfiguredPaidAt = 0;
  }

  get #isLogTooFast(): boolean {
    return (this.#logPaidAt - this.#env.now) * logBytesPerMs > logBurstBytes;
  }

  tick(): void {
    const now = this.isStopping ? Infinity : this.#env.now;
    const paidCount = this.#unpaid.findLastIndex(({ until }) => until <= now) + 1;
    if (paidCount > 0) for (const { release } of this.#unpaid.splice(0, paidCount)) release();
    if (this.#excessWeights.size > 0 && !this.#isLogTooFast) this.#excessWeights.clear();
    if (this.#addedPartitionsMax === Infinity) this.#addedPartitions = null;
  }

  /**
   * Assumes that a node has a replica of every partition, which a reassignment can bring about. The
   * stores report with a delay, so recently deleted slots count too. Each node may promise only its
   * part of the free IDs, because it does not know the pending requests of the other nodes.
   */
  #hasStreamsFor(added: number): boolean {
    if (added === 0) return true;
    const { image } = this.#env;
    const liveMax = clientStreamsMax - this.#deletedStreamCount() - image.deletedSlotCount;
    // The controller enforces `partitionsMax`.
    if (liveMax >= partitionsMax) return true;
    const nodeCount = [...image.nodes()].length;
    return (this.#pendingPartitionCount + added) * nodeCount <= liveMax - image.partitionCount;
  }

  /**
   * The partition limit does not count deleted partitions, which keep their memory until their slots
   * are reused (slot_recycler.ts), and their stream IDs until no segment may hold their batches. While
   * either exceeds the limit by itself, the owners on all nodes share as many new partitions again.
   */
  get #addedPartitionsMax(): number {
    const { image } = this.#env;
    const limit = partitionLimitOf(image);
    const { min, max } = deletedStreamsLimit;
    if (this.#deletedStreamCount() > Math.max(min, Math.min(limit, max)))
      return Math.min(limit, max);
    return image.deletedSlotCount > limit ? limit : Infinity;
  }

  /**
   * Returns null if the owner has used up its share, which the owner that churns does first. Otherwise
   * returns a function that takes the outcome and refunds the topics that failed.
   */
  #admitPartitions(
    owner: string,
    counts: readonly number[],
    total: number,
  ): ((outcome: Outcome) => void) | null {
    const countMax = this.#addedPartitionsMax;
    if (countMax === Infinity) return () => {};
    const { budgets, image, now } = this.#env;
    this.#addedPartitions ??= { budget: new Budget(0, budgets.requests.isPrivileged), since: now };
    const { budget, since } = this.#addedPartitions;
    const refill = Math.floor((now - since) / churnRefillIntervalMs);
    budget.capacity = (countMax + refill) / [...image.nodes()].length;
    if (!budget.canCharge(owner, total)) return null;
    budget.charge(owner, total);
    return (outcome) => {
      // A command that is rejected as a whole may have timed out, and still be applied.
      if (outcome.kind !== "create-topics" && outcome.kind !== "create-partitions") return;
      for (const [index, count] of counts.entries())
        if (elementAt(outcome.topics, index).code !== ErrorCode.NONE) budget.charge(owner, -count);
    };
  }

  /** Counts a config change that starts new epochs. Returns an error if there have been too many. */
  admitChange(call: Call, change: ConfigChange): CommandResult | null {
    const { resource, name, replace, operations } = change;
    const { image, now } = this.#env;
    const topic = resource === "topic" ? image.topicByName(name) : undefined;
    const subject = resource === "topic" ? topic : image.configs;
    if (subject === undefined) this.#assumptions.set(change, { kind: "missing" });
    if (subject === undefined || (resource !== "topic" && resource !== "broker")) return null;
    const before = image.configs.of(ConfigResource[resource], name);
    const inFlight = this.#inFlight.get(subject) ?? 0;
    if (!replace && !operations.some((each) => epochConfigs.includes(each.name))) return null;
    const isContested = topic !== undefined && now < (this.#contestedUntil.get(topic) ?? 0);
    const isChanged = (config: string): boolean => {
      const operation = operations.find((each) => each.name === config);
      // A change in flight may replace the value that this one would keep.
      if (inFlight > 0 || isContested) return replace || operation !== undefined;
      if (operation === undefined) return replace && before.has(config);
      return operation.operation === "delete"
        ? before.has(config)
        : operation.value !== before.get(config);
    };
    const config = epochConfigs.find(isChanged);
    const partitionCount = topic?.slots.length ?? image.partitionCount;
    if (topic !== undefined)
      this.#assumptions.set(
        change,
        config === undefined
          ? { kind: "kept", topic, version: this.#epochConfigVersionOf(topic) }
          : { kind: "counted", topic, partitionCount },
      );
    if (config === undefined) return null;
    const freeEpochs = partitionLimitOf(image) - image.sealedEpochCount - partitionCount;
    const ownEpochs = this.#epochCountByCall.get(call) ?? 0;
    // Every other node may have as many earlier requests in flight as this one.
    const nodeCount = [...image.nodes()].length;
    const isExcess = nodeCount * (this.#inFlightEpochCount - ownEpochs) + ownEpochs > freeEpochs;
    if (
      topic !== undefined &&
      !image.authorizer.isAllowed(call, "Alter", "Cluster", clusterResource)
    ) {
      if (restartsReassignment(image, topic, change)) {
        const message = `The copyset strategy of ${name} cannot change, and its write quorum cannot rise, while its replicas are moving; wait for the reassignment, or make the change as a user with Alter on the cluster`;
        return { code: ErrorCode.POLICY_VIOLATION, message };
      }
      const sealedCount = topic.slots.reduce(
        (max, each) => Math.max(max, image.sealedEpochCountOf(slotOf(each))),
        0,
      );
      const sealedMax = freeEpochs < 0 ? excessSealedEpochsMax : sealedEpochsMax;
      if (sealedCount >= sealedMax) {
        const message = `${config} cannot change while a partition of ${name} has records of ${sealedMax} or more old leader epochs; delete old records, or make the change as a user with Alter on the cluster`;
        return { code: ErrorCode.POLICY_VIOLATION, message };
      }
      if (sealedCount + nodeCount * inFlight >= (isExcess ? excessSealedEpochsMax : sealedMax)) {
        const message = `${config} cannot change while other changes that start leader epochs are pending; retry when they have completed`;
        return { code: ErrorCode.THROTTLING_QUOTA_EXCEEDED, message };
      }
    }
    const allowance = freeEpochs < 0 ? this.#excessEpochChanges : this.#epochChanges;
    const { countMax, intervalMs } = allowance;
    const refilledAt = Math.max(now, allowance.refilledAt.get(subject) ?? 0) + intervalMs;
    const waitMs = refilledAt - now - countMax * intervalMs;
    if (waitMs > 0) {
      const remedy = freeEpochs < 0 ? ", delete old records or raise server.memory_limit" : "";
      const message = `${config} and related configs have changed too often; retry in ${Math.ceil(waitMs / 60_000)} minutes${remedy}`;
      return { code: ErrorCode.THROTTLING_QUOTA_EXCEEDED, message };
    }
    allowance.refilledAt.set(subject, refilledAt);
    this.#counted.set(change, { allowance, subject, partitionCount });
    this.#inFlightEpochCount += partitionCount;
    this.#epochCountByCall.set(call, ownEpochs + partitionCount);
    this.#inFlight.set(subject, inFlight + 1);
    return null;
  }

  /** Call with the outcome of each admitted change. One that was not made gets its allowance back. */
  settleChange(change: ConfigChange, mayBeMade: boolean): void {
    const counted = this.#counted.get(change);
    if (counted === undefined) return;
    const { allowance, subject, partitionCount } = counted;
    this.#inFlightEpochCount -= partitionCount;
    this.#inFlight.set(subject, (this.#inFlight.get(subject) ?? 1) - 1);
    if (mayBeMade) return;
    const { refilledAt, intervalMs } = allowance;
    refilledAt.set(subject, (refilledAt.get(subject) ?? 0) - intervalMs);
  }
}

function changesOf(command: Command): readonly ConfigChange[] {
  return command.kind === "alter-configs" ? command.changes : [];
}

/** The most partitions that every node visits when it applies the command. */
function reconfiguredPartitionsOf(image: ClusterImage, command: BulkCommand): number {
  if (command.kind !== "alter-configs" || command.validateOnly) return 0;
  return command.changes.reduce((sum, { resource, name }) => {
    if (resource === "broker") return sum + image.partitionCount;
    return sum + ((resource === "topic" ? image.topicByName(name)?.slots.length : 0) ?? 0);
  }, 0);
}

function actionsOf(image: ClusterImage, command: BulkCommand): Action[] {
  if (command.kind === "delete-topics")
    return command.topics
      .flatMap((id) => image.topicById(id) ?? [])
      .map(({ name }) => ["Delete", "Topic", name]);
  if (command.kind !== "alter-configs") {
    const operation = command.kind === "create-topics" ? "Create" : "Alter";
    return command.topics.map(({ name }) => [operation, "Topic", name]);
  }
  return command.changes.map(({ resource, name }) => {
    if (resource === "topic") return ["AlterConfigs", "Topic", name];
    if (resource === "group") return ["AlterConfigs", "Group", name];
    return ["AlterConfigs", "Cluster", clusterResource];
  });
}

/** The partitions that a command adds to each of its topics if the controller accepts it. */
function addedPartitionsOf(image: ClusterImage, command: Command): number[] {
  if (command.kind !== "create-topics" && command.kind !== "create-partitions") return [];
  if (command.validateOnly) return [];
  // A topic that exists now may be deleted before the controller plans the command.
  if (command.kind === "create-topics")
    return command.topics.map((topic) => requestedPartitions(image, [topic]));
  return command.topics.map(({ name, count }) =>
    Math.max(0, count - (image.topicByName(name)?.slots.length ?? 0)),
  );
}

/** A small request can make the controller, and then every node, visit many partitions or configs. */
function storedBytesOf(image: ClusterImage, command: Command): number {
  // A striped table has about as many copysets as one of them has members, at 4 bytes per member.
  const weightOf = (count = 0, width = 0): number =>
    Math.max(partitionWeight, 4 * Math.min(width, replicationFactorMax) ** 2) *
    Math.min(Math.max(0, count), image.partitionCount + partitionsPerCommandMax);
  let bytes = 0;
  if (command.kind === "create-topics")
    for (const topic of command.topics)
      bytes += weightOf(requestedPartitions(image, [topic]), replicationFactorOf(image, topic));
  else if (command.kind === "create-partitions")
    for (const { name, count } of command.topics)
      bytes += weightOf(count, image.topicByName(name)?.replicationFactor);
  else if (command.kind === "set-replication-factor")
    bytes += weightOf(image.topicById(command.topic)?.slots.length, command.replicationFactor);
  else if (command.kind === "alter-configs")
    for (const change of command.changes) {
      const { resource, name, replace, operations } = change;
      if (resource === "broker") bytes += weightOf(image.partitionCount);
      const topic = resource === "topic" ? image.topicByName(name) : undefined;
      const mayPlace =
        replace || operations.some((each) => each.name === "pyralog.copyset.strategy");
      bytes += weightOf(topic?.slots.length, mayPlace ? topic?.replicationFactor : 0);
      for (const text of configsOf(image, change).values())
        bytes += requestElementBytes + text.length;
    }
  return bytes;
}

/** Estimates the memory of a decoded value. A view keeps its whole buffer alive. */
function bytesOf(value: unknown, buffers: Set<ArrayBufferLike>): number {
  // In the log, a character outside ASCII takes up to three bytes.
  if (typeof value === "string") return value.length * (/[^\x20-\x7e]/.test(value) ? 3 : 1);
  if (typeof value !== "object" || value === null) return 8;
  if (value instanceof Uint8Array) {
    if (buffers.has(value.buffer)) return 0;
    buffers.add(value.buffer);
    return value.buffer.byteLength;
  }
  let bytes = Array.isArray(value) ? 8 * value.length : requestElementBytes;
  for (const field of Object.values(value)) bytes += bytesOf(field, buffers);
  return bytes;
}
