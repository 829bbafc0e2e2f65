// The broker's APIs as seen by one HTTP or RPC client. Every method becomes a Call that carries the
// client's principal and address, on this node or on the node that the request is forwarded to.
// Failures are thrown as a `Problem`.

import {
  type AclOperation,
  type Action,
  clusterResource,
  Denial,
  type GuardedType,
} from "../../contracts/access/acls.ts";
import { unmapAddress } from "../../base/address.ts";
import { assert, AssertionError } from "../../base/assert.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  type NodeId,
  type None,
  nodeId,
  none,
  noTopicId,
  type Offset,
  type PartitionIndex,
  partitionIndex,
} from "../../base/ids.ts";
import type { Caller } from "../../contracts/host/node_contract.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { changesState } from "../../core/node/node.ts";
import { type AnyApi, type ApiName, apis } from "../../wire/apis.ts";
import { batchHeaderBytes, batchProducerId } from "../../wire/batch.ts";
import { encodeRequest } from "../../wire/codec.ts";
import { Writer, WriterFull } from "../../wire/writer.ts";
import { recordBytesOf } from "../../server/access/quotas/record_bytes.ts";
import {
  type ApiRequest,
  bodyBytesOf,
  estimateSize,
  isPeerApi,
  peerApis,
  type RequestBody,
  type RequestName,
  type ResponseBody,
} from "../../server/requests/request.ts";
import { hasHeadroom } from "../../server/process/reservations.ts";
import { traceparentLength } from "../../server/observability/tracing/trace_frame.ts";
import type { Holding, Reservation } from "../../limits/budget.ts";
import {
  auditBacklogBytesMax,
  gatewayRequestBytes,
  readBytesMin,
  receiveTimeoutMs,
  smallRequestBytesMax,
} from "../../limits/limits.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import type { ClientSocket } from "../../server/runtime/socket_table.ts";
import { memoryOfBody } from "./bodies.ts";
import type { FetchMemory } from "./fetch_memory.ts";
import type { Gateway } from "./gateway.ts";
import {
  adminProblem,
  exceedsMemory,
  loginEnded,
  noMemory,
  Problem,
  problemOf,
  unknownOutcome,
} from "./problems.ts";
import { ProduceQueue } from "./produce_queue.ts";
import type { Router } from "./router.ts";
import { SessionThrottle } from "./session_throttle.ts";
import { anonymousIdentity, type Identity } from "../../server/access/auth/identity.ts";
import { type Cluster, type Endpoint } from "../../admin/admin.ts";

export type AppendResult = ResponseBody<"Produce">["topics"][number]["partitions"][number];

type ResourceType = GuardedType | "Subject";

export const unreadResponseReason = "response not read while memory is short";
const produceTimeoutMs = 30_000;
const creationFailures: ReadonlyMap<number, string> = new Map([
  [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ""],
  [ErrorCode.TOPIC_AUTHORIZATION_FAILED, ", and creating it needs the Create ACL"],
]);

export class Session implements Endpoint, Cluster {
  readonly timeoutMs = 30_000;
  readonly gateway: Gateway;
  caller: ApiRequest["caller"];
  readonly throttle: SessionThrottle;
  readonly identity: Identity;
  /** What the session holds is charged to its principal, or to its address. */
  readonly owner: string;
  /** The connection of the request, if the socket table knows it. */
  socket: ClientSocket | null = null;
  /** The memory of the request's headers and of its listener's objects. The listener sets it. */
  headBytes = 0;
  /** The request's charge is one of these two: a holding if it is small and had room. */
  #reservation: Reservation | null = null;
  readonly #charge: Holding;
  /** See `retain`. */
  readonly #retained: Holding;
  /** The part of `retained` that is for the largest result. */
  #resultBytes = 0;
  #isReleased = false;
  #inFlightCount = 0;
  /** The operations that this request relies on. `checkAccess` checks them again. */
  readonly #grants = new Map<string, readonly [AclOperation, ResourceType, string]>();
  /** The version of the ACLs that allows all of those, or -1. A request can wait once for each. */
  #grantedVersion = -1;
  /** By slot, while it has batches in flight. */
  readonly #queues = new Map<number | undefined, ProduceQueue>();

  /** `identity` is the caller's login. The node's own sessions have none. */
  constructor(
    gateway: Gateway,
    { principal, clientAddress }: Caller,
    identity = anonymousIdentity,
  ) {
    this.identity = identity;
    this.gateway = gateway;
    this.caller = { principal, clientAddress: unmapAddress(clientAddress), identity };
    this.throttle = new SessionThrottle(gateway.quotas, this.caller);
    this.owner = ownerOf(this.caller);
    this.#charge = gateway.budgets.requests.hold(this.owner);
    this.#retained = gateway.budgets.requests.hold(this.owner);
  }

  /**
   * Charges the request, with a body of at most `bodyBytes`, until `release`. It waits for room, and
   * replaces an earlier charge. Rejects with `busy` if the client leaves, if the wait is too long, or if
   * there is no room for the `bufferedBytes` that Bun reads meanwhile.
   */
  async admit(client: Pick<Request, "signal">, bodyBytes = 0, bufferedBytes = 0): Promise<void> {
    if (this.#isReleased) return;
    const { gateway, owner } = this;
    const { requests } = gateway.budgets;
    const bytes = this.#memoryFor(bodyBytes);
    this.#uncharge();
    const hasRoom = requests.canCharge(owner, bytes);
    // A small request does not wait behind its owner's large bodies while it has room.
    if (hasRoom && bodyBytes <= smallRequestBytesMax) return this.#charge.resize(bytes);
    const waiting = gateway.readAhead.hold(owner);
    const mayWait = !hasRoom || requests.waitingCount > 0;
    if (mayWait && !gateway.tryReadAhead(owner, waiting, this.#memoryFor(0) + bufferedBytes))
      throw noMemory(owner);
    const signal = AbortSignal.any([client.signal, AbortSignal.timeout(receiveTimeoutMs)]);
    this.#reservation = await gateway.reserve(owner, bytes, signal);
    waiting.resize(0);
    if (!this.#reservation.isGranted) {
      if (!client.signal.aborted) requests.recordRejection(owner);
      throw noMemory(owner);
    }
    this.#freeIfIdle();
    if (mayWait) this.checkAccess();
  }

  /** Call when the body has arrived. A long poll must not keep the room for a body of unknown size. */
  settle(bodyBytes: number): void {
    if (this.#reservation?.isGranted !== true || bodyBytes > smallRequestBytesMax) return;
    const bytes = this.#memoryFor(bodyBytes);
    if (!hasHeadroom(this.gateway.budgets.requests, this.owner, bytes)) return;
    this.#uncharge();
    this.#charge.resize(bytes);
  }

  #memoryFor(bodyBytes: number): number {
    return gatewayRequestBytes + this.headBytes + memoryOfBody(bodyBytes);
  }

  #uncharge(): void {
    this.#reservation?.release();
    this.#charge.resize(0);
  }

  /**
   * Charges, until `release`, what a request builds that its size does not predict, such as a report.
   * Throws `busy` if the pool is exhausted, and `too-expensive` if the request alone exceeds it.
   */
  retain(bytes: number): void {
    if (this.#isReleased) return;
    const { requests } = this.gateway.budgets;
    const total = this.#retained.amount + bytes;
    if (total > requests.limit) throw exceedsMemory(requests.limit);
    const ownBytes = this.#charge.amount + this.#retained.amount;
    if (total > smallRequestBytesMax)
      this.gateway.checkHeadroom(requests, this.owner, bytes, ownBytes);
    this.#retained.resize(total);
  }

  /**
   * A session that outlasts a request calls this at its start. The charge stays while requests to the
   * broker are in flight, which a route leaves behind with acks=none, or if one of several fails.
   */
  release(): void {
    this.#isReleased = true;
    this.#freeIfIdle();
  }

  #freeIfIdle(): void {
    if (!this.#isReleased || this.#inFlightCount > 0) return;
    this.#uncharge();
    this.#retained.resize(0);
  }

  /** See `Gateway.holdOutput`. A client that does not read also loses its connection. */
  holdOutput(onStall: () => void): Holding {
    return this.gateway.holdOutput(this.owner, () => {
      onStall();
      this.socket?.close(unreadResponseReason);
    });
  }

  /**
   * A route keeps the result of a read, such as the partitions of a topic, while it sends further
   * requests. Many results can arrive together, so it also needs a time slice to continue.
   */
  #continueWith<T>(api: RequestName, result: T): T | Promise<T> {
    if (this.#isReleased || api === "LeasePartitions" || changesState(api)) return result;
    const bytes = estimateSize(result, api !== "ShareFetch");
    // Acquired records must not be dropped, and their reader charges them.
    if (bytes > this.#resultBytes && api !== "ShareFetch") {
      this.retain(bytes - this.#resultBytes);
      this.#resultBytes = bytes;
    }
    const slice = this.gateway.sliceFor(this.owner, bytes);
    if (slice === null) return result;
    return slice.then(() => {
      this.checkAccess();
      return result;
    });
  }

  /** How much one read should fetch or decode. Rendering it takes several times as much. */
  get readBytesMax(): number {
    const room = this.gateway.budgets.responses.roomFor(this.owner);
    return Math.max(readBytesMin, Math.floor(room / 16));
  }

  /** What the caller's quota and memory allow one fetch to request. */
  get fetchBytesMax(): number {
    return Math.min(this.throttle.fetchBytesMax, this.readBytesMax);
  }

  /** Throws `unauthenticated` if the token has expired or the user has been deleted. */
  checkLogin(): void {
    if (!this.identity.isValid()) throw loginEnded();
  }

  /** Call before a read that has waited returns data. Like `checkLogin`, and also throws `forbidden`. */
  checkAccess(): void {
    this.checkLogin();
    const { version } = this.gateway.authorizer;
    if (version === this.#grantedVersion) return;
    for (const grant of this.#grants.values())
      if (!this.isAllowed(...grant)) this.authorize(...grant);
    this.#grantedVersion = version;
  }

  /** For listings. `name` is omitted for the cluster. */
  isAllowed(operation: AclOperation, type: ResourceType, name = clusterResource): boolean {
    return this.gateway.authorizer.isAllowed(this.caller, ...actionOf(operation, type, name));
  }

  /** Like `isAllowed`, for a resource that the request goes on to use if it may. */
  tryAuthorize(operation: AclOperation, type: ResourceType, name: string): boolean {
    if (!this.isAllowed(operation, type, name)) return false;
    if (!this.#isReleased)
      this.#grants.set(`${operation} ${type} ${name}`, [operation, type, name]);
    return true;
  }

  /**
   * Throws `forbidden`, and records it in the audit log, unless the operation is allowed. If the
   * caller did not supply `name`, pass a `shownName` so that the error does not reveal it.
   */
  authorize(
    operation: AclOperation,
    type: ResourceType,
    name = clusterResource,
    shownName = name,
  ): void {
    this.checkLogin();
    if (this.tryAuthorize(operation, type, name)) return;
    this.gateway.audit.record("authorization-denied", this.caller, {
      api: "HTTP",
      operation,
      resourceType: type,
      resourceName: name,
    });
    throwIfDenied(new Denial(this.caller.principal, actionOf(operation, type, shownName)));
  }

  /** Call before a change that `audit` records. Throws `busy` while the log is behind on the caller. */
  checkAuditBacklog(): void {
    if (this.gateway.audit.backlogOf(this.caller) <= auditBacklogBytesMax) return;
    const detail = "the audit log has not written earlier changes yet. Retry later.";
    throw new Problem("busy", detail, { retryable: true });
  }

  /** Records an admin change that is not made through an audited API. */
  audit(action: string, details: object, errorCode: number = ErrorCode.NONE): void {
    this.gateway.audit.recordChange(this.caller, action, details, { errorCode });
  }

  /** Throws `forbidden` unless the caller may describe the topic, whether or not it exists. */
  findTopic(name: string): Topic | undefined {
    this.checkLogin();
    return throwIfDenied(this.gateway.describeTopic(this.caller, name)) ?? undefined;
  }

  /** Returns undefined also for a topic that the caller may not describe. */
  findVisibleTopic(name: string): Topic | undefined {
    return this.isAllowed("Describe", "Topic", name) ? this.findTopic(name) : undefined;
  }

  /** Throws `unknown-topic` if the topic does not exist. */
  topic(name: string): Topic {
    const topic = this.findTopic(name);
    if (topic !== undefined) return topic;
    throw problemOf(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, `topic "${name}" does not exist`);
  }

  /**
   * For a write to a topic that `findTopic` has not found. Creates it as a Kafka producer would: if
   * auto.create.topics.enable is set, and the caller has the Create ACL. Otherwise throws a problem.
   */
  async createTopicForWrite(name: string): Promise<Topic> {
    this.authorize("Write", "Topic", name);
    const { topics } = await this.request("Metadata", {
      topics: [{ topicId: noTopicId, name }],
      allowAutoTopicCreation: true,
      includeClusterAuthorizedOperations: false,
      includeTopicAuthorizedOperations: false,
    });
    const topic = this.findTopic(name);
    if (topic !== undefined) return topic;
    const code = topics[0]?.errorCode || ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
    throw problemOf(
      code,
      `topic "${name}" does not exist${creationFailures.get(code) ?? ", and could not be created"}`,
    );
  }

  /** A request for a leader or coordinator must name exactly one topic or group. */
  request<N extends Exclude<RequestName, "Produce" | "Fetch">>(
    api: N,
    body: RequestBody<N>,
    versioned: { readonly version?: number } = {},
  ): Promise<ResponseBody<N>> {
    // A repeated DeleteGroups would report that the group does not exist.
    const request = {
      api,
      body,
      ...versioned,
      caller: this.caller,
      atMostOnce: api === "DeleteGroups",
    };
    return this.#send(request, (router) => router.request(validate(request))).then((response) =>
      this.#continueWith(api, throwIfDenied(response)),
    );
  }

  /** Call before a long wait, so that the owner's other requests do not queue behind this one. */
  park(): void {
    this.#reservation?.park();
  }

  #send<T>(request: ApiRequest, run: (router: Router) => Promise<T>): Promise<T> {
    if (request.api === "Fetch" || request.api === "ShareFetch") this.park();
    return this.#run(bodyBytesOf(request, this.gateway.budgets.requests), run);
  }

  async #run<T>(bytes: number, run: (router: Router) => Promise<T>): Promise<T> {
    this.#inFlightCount += 1;
    try {
      return await this.gateway.admit(this.owner, bytes, run);
    } finally {
      this.#inFlightCount -= 1;
      this.#freeIfIdle();
    }
  }

  newestVersion(api: ApiName): number {
    return apis[api].versions[1];
  }

  readonly call: Endpoint["call"] = (api, body, version = this.newestVersion(api)) =>
    this.request(api as never, body as never, { version }); // proof: the types of this API

  errorOf(code: number, subject: string, message: string | null): Problem {
    return adminProblem(code, subject, message);
  }

  /** Sends every request to one node, in its newest version. */
  at(node: NodeId): Endpoint {
    return {
      timeoutMs: this.timeoutMs,
      newestVersion: (api) => this.newestVersion(api),
      call: (api, body) => this.requestAt(node, api as never, body as never), // proof: the types of this API
      errorOf: adminProblem,
    };
  }

  async eachNode<T>(use: (node: Endpoint) => Promise<T>): Promise<readonly T[]> {
    const { brokers } = await this.request("DescribeCluster", {
      includeClusterAuthorizedOperations: false,
      endpointType: 1,
      includeFencedBrokers: false,
    });
    const results = brokers.map(async ({ brokerId }) => {
      // Each node's request is measured and validated at once, and can list every partition.
      const slice = this.gateway.nextSlice(this.owner);
      if (slice !== null) await slice;
      try {
        return [await use(this.at(nodeId(brokerId)))];
      } catch (error) {
        if (error instanceof Problem && error.slug === "not-leader") return [];
        throw error;
      }
    });
    return (await Promise.all(results)).flatMap((result) => result);
  }

  /** The router finds the coordinator of each request. */
  atCoordinator<T>(_group: string, use: (node: Endpoint) => Promise<T>): Promise<T> {
    return use(this);
  }

  /** Makes the session's requests part of the client's trace, if it sent one. */
  continueTrace(request: { readonly headers: Headers }): this {
    // Bun builds `headers` on first access.
    const header = this.gateway.isTracing ? request.headers.get("traceparent") : null;
    if (header === null) return this;
    // A substring would keep the whole header alive.
    const traceparent = Buffer.from(header.slice(0, traceparentLength)).toString();
    this.caller = { ...this.caller, traceparent };
    return this;
  }

  requestAt<N extends ApiName>(
    node: NodeId,
    api: N,
    body: RequestBody<N>,
    signal?: AbortSignal,
    options: Pick<ApiRequest, "acquired" | "version"> = {},
  ): Promise<ResponseBody<N>> {
    const request = { api, body, caller: this.caller, ...(signal && { signal }), ...options };
    return this.#send(request, (router) => router.requestAt(node, validate(request))).then(
      (response) => this.#continueWith(api, response),
    );
  }

  /** The response may omit partitions. Rejects with `shutting-down` when the signal fires. */
  async fetch(
    body: RequestBody<"Fetch">,
    signal: AbortSignal,
    memory: FetchMemory,
    canRetry = true,
  ): Promise<ResponseBody<"Fetch">> {
    await this.throttle.pause("consumer_byte_rate", signal);
    const maxBytes = Math.min(body.maxBytes, this.fetchBytesMax);
    const request = {
      api: "Fetch",
      body: { ...body, maxBytes },
      caller: this.caller,
      signal,
      admitRecords: memory.admit,
      waitForRoom: () => memory.waitForRoom(signal),
    } as const;
    const response = await this.#send(request, (router) =>
      canRetry
        ? router.longPoll(validate(request))
        : router.request(validate(request), async () => false),
    );
    this.throttle.charge("consumer_byte_rate", recordBytesOf(response.responses));
    return response;
  }

  /**
   * Appends one record batch, which is copied before the call returns. `acks` is -1 or 1. With
   * `expectedEnd`, the batch is appended only if that is the log end offset.
   */
  produce(
    topic: Topic,
    index: PartitionIndex,
    batch: Uint8Array,
    acks: number,
    expectedEnd: Offset | None = none,
  ): Promise<AppendResult> {
    // An async function would keep `batch` beside its copy.
    return this.#produce(topic, index, new Uint8Array(batch), acks, expectedEnd);
  }

  async #produce(
    topic: Topic,
    index: PartitionIndex,
    records: Uint8Array,
    acks: number,
    expectedEnd: Offset | None,
  ): Promise<AppendResult> {
    // The charge for the request's body covers the batch.
    const { topics } = await this.#run(0, (router) => {
      const isIdempotent =
        records.byteLength >= batchHeaderBytes &&
        batchProducerId(new DataView(records.buffer), 0) >= 0;
      const pause = this.throttle.pauseProduce();
      const send = () =>
        this.#sendInOrder(router, topic.slots[index], {
          api: "Produce",
          body: {
            transactionalId: null,
            acks,
            timeoutMs: produceTimeoutMs,
            topics: [{ name: "", topicId: topic.id, partitions: [{ index, records }] }],
          },
          caller: this.caller,
          expectedEnd,
          atMostOnce: !isIdempotent || expectedEnd !== none,
        });
      return pause === null ? send() : pause.then(send);
    });
    // Charged afterward, so that the batches of one request do not wait for each other.
    this.throttle.charge("producer_byte_rate", records.byteLength);
    const result = topics[0]?.partitions[0];
    assert(result !== undefined, "a Produce response covers the requested partition");
    if (result.errorCode === ErrorCode.NONE) return result;
    throw produceProblem(topic, result);
  }

  async #sendInOrder(router: Router, slot: number | undefined, request: ApiRequest<"Produce">) {
    const queue = this.#queues.get(slot) ?? new ProduceQueue();
    this.#queues.set(slot, queue);
    try {
      return await router.produce(queue, request);
    } finally {
      if (this.#queues.get(slot)?.isIdle) this.#queues.delete(slot);
    }
  }
}

/** A schema subject has the ACLs of its topic: `orders-key` and `orders-value` those of `orders`. */
function actionOf(operation: AclOperation, type: ResourceType, name: string): Action {
  return type === "Subject"
    ? [operation, "Topic", name.replace(/-(key|value)$/, "")]
    : [operation, type, name];
}

/** A gateway API responds with a `Denial` in place of its usual response. */
function throwIfDenied<T>(response: T): T {
  if (response instanceof Denial) throw problemOf(response.code, response.message);
  return response;
}

/** Throws `unknown-partition` if the topic has no such partition. */
export function partitionOf({ name, slots }: Topic, index: number): PartitionIndex {
  if (slots[index] !== undefined) return partitionIndex(index);
  throw new Problem(
    "unknown-partition",
    `topic "${name}" has no partition ${index}. Its partitions are 0 to ${slots.length - 1}; POST /v1/topics/${name}/partitions adds more.`,
    { kafkaCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION },
  );
}

function produceProblem(topic: Topic, result: AppendResult): Problem {
  const { errorCode, errorMessage, recordErrors } = result;
  const { name, configs, replicationFactor } = topic;
  const detail = recordErrors[0]?.message ?? errorMessage ?? "";
  switch (errorCode) {
    case ErrorCode.OFFSET_OUT_OF_RANGE:
      return new Problem("offset-mismatch", `${detail}. Read the new records, then retry.`);
    case ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
      return new Problem(
        "idempotency-reused",
        "the Idempotency-Key was already used with a different payload. Use a new key for each request.",
      );
    case ErrorCode.REQUEST_TIMED_OUT:
    case ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND:
      return unknownOutcome(errorMessage ?? "the produce request timed out");
    case ErrorCode.NOT_ENOUGH_REPLICAS:
      if (topic.minInsyncReplicas(replicationFactor) <= replicationFactor) break;
      return new Problem(
        "invalid-config",
        `min.insync.replicas of "${name}" is ${configs.minInsyncReplicas}, but its replication factor is ${replicationFactor}. Set it to ${replicationFactor} at most.`,
        { kafkaCode: errorCode, retryable: false },
      );
  }
  return problemOf(errorCode, detail);
}

/**
 * Handlers assume what the Kafka decoder guarantees: integers in range and strings of limited length.
 * A request built from JSON or protobuf gets the same guarantee by being encoded once.
 */
function validate<R extends ApiRequest>(request: R): R {
  if (!isPeerApi(request.api)) return request;
  const api: AnyApi = peerApis[request.api];
  try {
    encodeRequest(api, request.version ?? api.versions[1], new Writer(), request.body as never); // proof: this API's body
  } catch (error) {
    if (!(error instanceof AssertionError || error instanceof WriterFull)) throw error;
    throw new Problem(
      "validation",
      `a value exceeds the limits of Kafka's protocol. Failed check: ${error.message}.`,
    );
  }
  return request;
}
