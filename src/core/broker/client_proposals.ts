// Proposes the metadata changes that clients request.
//
// A request is admitted once, and then counts as pending until its outcome arrives, even if its client
// has disconnected. It is rejected if its owner has too much pending, or has exceeded its quota for
// creating and deleting partitions (KIP-599). The limits on the size of the metadata are the controller's.
//
// The controller plans a command in one step, so a large request is proposed in parts, one at a time.
//
// Invariant: every admitted request gets an outcome, also at shutdown, because the outcome is what the
// audit log records.

import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { run } from "../../base/steps.ts";
import { type Action, clusterResource } from "../../contracts/access/acls.ts";
import {
  type AccessCommand,
  type Command,
  type CommandResult,
  isAccessCommand,
  type Outcome,
  type OutcomeOf,
} from "../../contracts/host/commands.ts";
import { type Call, type Caller, internalCaller } from "../../contracts/host/node_contract.ts";
import { Budget } from "../../limits/budget.ts";
import {
  auditBacklogBytesMax,
  partitionsMax,
  proposalsMax,
  requestElementBytes,
  streamsMax,
} from "../../limits/limits.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import { apis } from "../../wire/apis.ts";
import {
  type BulkCommand,
  type ClusterImage,
  hasOtherCredentials,
  isBulk,
  joinOutcomes,
  loggedOut,
  requestedPartitions,
  requesterOf,
  splitCommand,
  validateAddedPartitions,
  validateResourceSizes,
} from "../metadata/metadata.ts";
import type { Environment, Partitions } from "../partition/partition.ts";
import { prepareKeying, switchedTopicOf } from "./keying.ts";
import type { Access } from "./access/access.ts";

const tooManyPending: CommandResult = {
  code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
  message: "this user has too many pending metadata changes; retry when they have completed",
};

const overMutationQuota: CommandResult = {
  code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
  message:
    "this client creates or deletes partitions faster than its controller_mutation_rate quota allows; retry later, or raise the quota",
};

const outOfStreams: CommandResult = {
  code: ErrorCode.POLICY_VIOLATION,
  message:
    "deleted partitions still hold too many of a node's stream IDs; add fewer partitions, or wait until segment merges have freed them (storage.merge_rate must not be 0)",
};

const unfinished: CommandResult = {
  code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
  message: "the request took too long, or the node is stopping; retry the changes that failed",
};

const stopped: CommandResult = {
  code: ErrorCode.REQUEST_TIMED_OUT,
  message: "the node has stopped; the change may have been applied",
};

/** A request is audited when it ends, so no part of it starts after this long. */
const splitMsMax = 60_000;
const rejectionLogIntervalMs = 10_000;
/** The stream IDs that clients may use up. The rest are for internal topics, and for pending changes. */
export const clientStreamsMax = streamsMax - 32_768;

/**
 * By API key, the first version whose clients retry THROTTLING_QUOTA_EXCEEDED. Source: KIP-599. A request
 * of any other API, such as a Metadata request that creates a topic, is rejected in every version.
 */
const strictQuotaSince: ReadonlyMap<number, number> = new Map([
  [apis.CreateTopics.key, 6],
  [apis.DeleteTopics.key, 5],
  [apis.CreatePartitions.key, 3],
]);

type ProposalHost = Environment & { readonly access: Access; readonly partitions: Partitions };
type OnOutcome = (outcome: Outcome) => void;

export class ClientProposals {
  /** Set at shutdown, so that split requests end, and are audited, before the node exits. */
  isStopping = false;
  readonly #env: ProposalHost;
  /** The number of pending requests. */
  readonly #pending: Budget;
  /** Their size, which the audit log will have to record. */
  readonly #pendingBytes = new Budget(Infinity);
  /** The callbacks of the commands that have been sent to the controller. */
  readonly #submitted = new Set<OnOutcome>();
  /** The most deleted streams in the store of any node. */
  readonly #deletedStreamCount: () => number;
  #nextLogAt = 0;

  constructor(env: ProposalHost, deletedStreamCount: () => number) {
    this.#env = env;
    this.#deletedStreamCount = deletedStreamCount;
    this.#pending = new Budget(0, env.budgets.requests.isPrivileged);
  }

  /**
   * Call in the step that has checked the login and the ACLs. `done` runs at once if the request is
   * rejected. If one part of a large request is rejected, the later resources fail with its error.
   */
  propose<C extends Command>(call: Call, command: C, done: (outcome: OutcomeOf<C>) => void): void {
    const respond = done as OnOutcome; // proof: it gets this command's outcome, or a rejection
    const error = isBulk(command) ? this.#validate(call, command) : null;
    if (error !== null) return this.#reject(ownerOf(call), error, respond);
    const bytes = bytesOf([call.clientId, call.request], new Set());
    const finish = this.#admit(ownerOf(call), call, bytes, respond);
    if (finish === null) return;
    if (isBulk(command)) this.#checkAndSubmit(call, command, finish);
    else if (isAccessCommand(command)) this.#submitAs(call, command, finish);
    else this.#submit(command, finish);
  }

  /** Like `propose`, for a small change that needs no permission, and that `owner` has caused. */
  proposeFor<C extends Command>(
    owner: string,
    command: C,
    done: (outcome: OutcomeOf<C>) => void,
  ): void {
    const respond = done as OnOutcome; // proof: it gets this command's outcome, or a rejection
    if (!this.#hasStreamsFor(command)) return this.#reject(owner, outOfStreams, respond);
    const finish = this.#admit(owner, internalCaller, bytesOf(command, new Set()), respond);
    if (finish !== null) this.#submit(command, finish);
  }

  /** Ends every pending request. The controller may still commit its command after the node has exited. */
  stop(): void {
    this.isStopping = true;
    for (const finish of this.#submitted) finish({ kind: "rejected", result: stopped });
  }

  /** A client with an older version is not rejected for its quota. Its connection is muted instead. */
  #validate(call: Call, command: BulkCommand): CommandResult | null {
    const { image, effects } = this.#env;
    const isStrict = call.version >= (strictQuotaSince.get(call.apiKey) ?? 0);
    const isMutation = mutationsOf(image, command).some((count) => count > 0);
    if (isStrict && isMutation && effects.isOverMutationQuota(call)) return overMutationQuota;
    return this.#hasStreamsFor(command) ? validateResourceSizes(command) : outOfStreams;
  }

  /**
   * A deleted partition keeps its stream ID until no segment may hold its batches. The stores report
   * those with a delay, so recently deleted slots count too.
   */
  #hasStreamsFor(command: Command): boolean {
    if (command.kind !== "create-topics" && command.kind !== "create-partitions") return true;
    const { image } = this.#env;
    const liveMax = clientStreamsMax - this.#deletedStreamCount() - image.deletedSlotCount;
    const added = sumOf(mutationsOf(image, command));
    // The controller enforces `partitionsMax`.
    return added === 0 || liveMax >= partitionsMax || image.partitionCount + added <= liveMax;
  }

  /** Charges a request, and returns the function that ends it. Returns null if it was rejected. */
  #admit(owner: string, caller: Caller, bytes: number, done: OnOutcome): OnOutcome | null {
    const { budgets, effects, image } = this.#env;
    // The controller has one queue for all nodes. One part of it stays free for their own commands.
    this.#pending.capacity = proposalsMax / ([...image.nodes()].length + 1);
    const unauditedBytes = this.#pendingBytes.heldBy(owner) + effects.auditBacklogOf(caller);
    if (unauditedBytes > auditBacklogBytesMax || !this.#pending.canCharge(owner, 1)) {
      this.#reject(owner, tooManyPending, done);
      return null;
    }
    this.#pending.charge(owner, 1);
    this.#pendingBytes.charge(owner, bytes);
    budgets.requests.charge(owner, bytes);
    return (outcome) => {
      this.#pending.charge(owner, -1);
      this.#pendingBytes.charge(owner, -bytes);
      budgets.requests.charge(owner, -bytes);
      done(outcome);
    };
  }

  #reject(owner: string, result: CommandResult, done: OnOutcome): void {
    const { effects, now } = this.#env;
    if (now >= this.#nextLogAt) {
      this.#nextLogAt = now + rejectionLogIntervalMs;
      effects.log("warn", "metadata-change-rejected", { owner, because: result.message ?? "" });
    }
    done({ kind: "rejected", result });
  }

  /**
   * The controller cannot tell a new password from a new user of the same name, and rejects both. This
   * node can, because it has applied that change when the outcome arrives.
   */
  #submitAs(call: Call, command: AccessCommand, done: OnOutcome): void {
    const { access, image } = this.#env;
    const requester = requesterOf(image, call);
    const isLoggedIn = access.watchLogin(call);
    this.#submit({ ...command, requester }, (outcome) => {
      const isStale = outcome.kind === "rejected" && outcome.result.code === loggedOut.code;
      if (isStale && isLoggedIn() && hasOtherCredentials(image, requester))
        this.#submitAs(call, command, done);
      else done(outcome);
    });
  }

  /** Both a topic's and a queue's declaration pass here. */
  #checkAndSubmit(call: Call, command: BulkCommand, done: OnOutcome): void {
    const { access, image } = this.#env;
    if (
      command.kind !== "alter-configs" ||
      command.changes.every((change) => switchedTopicOf(image, change) === undefined)
    )
      return this.#submitInParts(call, command, done);
    const isLoggedIn = access.watchLogin(call);
    const finish: OnOutcome = (outcome) => {
      if (this.#submitted.delete(finish)) done(outcome);
    };
    this.#submitted.add(finish);
    run(prepareKeying(this.#env, command), (prepared) => {
      if ("code" in prepared) return finish({ kind: "rejected", result: prepared });
      const result = isLoggedIn() ? this.#authorize(call, command) : loggedOut;
      if (result !== null) finish({ kind: "rejected", result });
      else if (this.#submitted.delete(finish)) this.#submitInParts(call, prepared, done);
    });
  }

  #submitInParts(call: Call, command: BulkCommand, done: OnOutcome): void {
    const { access, image } = this.#env;
    const parts = splitCommand(image, command);
    if (parts.length <= 1) return this.#submitPart(call, command, done);
    const outcomes: Outcome[] = [];
    const finish = (rest: CommandResult): void => done(joinOutcomes(command, outcomes, rest));
    const isAdding = command.kind === "create-topics" || command.kind === "create-partitions";
    const tooMany = isAdding ? validateAddedPartitions(image, command) : null;
    if (tooMany !== null) return finish(tooMany);
    const deadline = this.#env.now + splitMsMax;
    const isLoggedIn = access.watchLogin(call);
    const aclVersion = image.authorizer.version;
    const submitNext = (): void => {
      const part = parts[outcomes.length];
      if (part === undefined || this.isStopping || this.#env.now > deadline)
        return finish(unfinished);
      if (!isLoggedIn()) return finish(loggedOut);
      const denial = image.authorizer.version === aclVersion ? null : this.#authorize(call, part);
      if (denial !== null) return finish(denial);
      this.#submitPart(call, part, (outcome) => {
        if (outcome.kind === "rejected") return finish(outcome.result);
        outcomes.push(outcome);
        submitNext();
      });
    };
    submitNext();
  }

  #authorize(call: Call, part: BulkCommand): CommandResult | null {
    const { access, image } = this.#env;
    if (!image.authorizer.isEnabled) return null;
    const orCluster = part.kind === "create-topics" ? "Create" : undefined;
    const denied = actionsOf(image, part).find((each) => !access.isAllowed(call, each, orCluster));
    return denied === undefined ? null : access.deny(call, denied);
  }

  /** Only the topics that succeed count toward the quota. */
  #submitPart(call: Call, part: BulkCommand, done: OnOutcome): void {
    const counts = mutationsOf(this.#env.image, part);
    this.#submit(part, (outcome) => {
      if (outcome.kind === part.kind && "topics" in outcome) {
        const isMade = (index: number) => elementAt(outcome.topics, index).code === ErrorCode.NONE;
        this.#env.effects.chargeMutations(call, sumOf(counts.filter((_, index) => isMade(index))));
      }
      done(outcome);
    });
  }

  #submit(command: Command, done: OnOutcome): void {
    const finish = (outcome: Outcome): void => {
      if (this.#submitted.delete(finish)) done(outcome);
    };
    this.#submitted.add(finish);
    this.#env.propose(command, finish);
  }
}

/** The number of partitions that the command creates or deletes in each of its topics. */
function mutationsOf(image: ClusterImage, command: BulkCommand): number[] {
  if (command.kind === "delete-topics")
    return command.topics.map((id) => image.topicById(id)?.slots.length ?? 0);
  if (command.kind === "alter-configs" || command.validateOnly) return [];
  if (command.kind === "create-topics")
    return command.topics.map((topic) => requestedPartitions(image, [topic]));
  return command.topics.map(({ name, count }) =>
    Math.max(0, count - (image.topicByName(name)?.slots.length ?? count)),
  );
}

function sumOf(counts: readonly number[]): number {
  return counts.reduce((sum, count) => sum + count, 0);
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
