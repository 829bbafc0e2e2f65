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
  type Offset,
  type PartitionIndex,
  partitionIndex,
} from "../../base/ids.ts";
import type { Caller } from "../../contracts/host/node_contract.ts";
import { lagDiagnosisLevel, shareGroupLevel, type Topic } from "../../core/metadata/metadata.ts";
import { changesState } from "../../core/node/node.ts";
import { type AnyApi, type ApiName, apis } from "../../wire/apis.ts";
import { batchHeaderBytes, batchProducerId } from "../../wire/batch.ts";
import { encodeRequest } from "../../wire/codec.ts";
import { Writer, WriterFull } from "../../wire/writer.ts";
import { recordBytesOf } from "../access/quotas/record_bytes.ts";
import {
  type ApiRequest,
  bodyBytesOf,
  estimateSize,
  isKafkaApi,
  type RequestBody,
  type RequestName,
  type ResponseBody,
} from "../requests/request.ts";
import { traceparentLength } from "../observability/tracing/trace_frame.ts";
import type { Claim } from "../../limits/budget.ts";
import { auditBacklogBytesMax, gatewayRequestBytes, readBytesMin } from "../../limits/limits.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import type { ClientSocket } from "../runtime/socket_table.ts";
import type { FetchMemory } from "./fetch_memory.ts";
import type { Gateway } from "./gateway.ts";
import {
  adminProblem,
  exceedsShare,
  loginEnded,
  noRequestMemory,
  Problem,
  problemOf,
  unknownOutcome,
} from "./problems.ts";
import { ProduceQueue } from "./produce_queue.ts";
import type { Router } from "./router.ts";
import { SessionThrottle } from "./session_throttle.ts";
import { anonymousIdentity, type Identity } from "../access/auth/identity.ts";
import { type Cluster, type Endpoint } from "../../admin/admin.ts";

export type AppendResult = ResponseBody<"Produce">["topics"][number]["partitions"][number];

type ResourceType = GuardedType | "Subject";
type Pool = "requests" | "responses";

const produceTimeoutMs = 30_000;
/** The feature level from which other nodes understand an API. */
const apiLevels: Partial<Record<ApiName, number>> = {
  DescribeProgress: lagDiagnosisLevel,
  DescribeBacklog: lagDiagnosisLevel,
  PreviewRetention: lagDiagnosisLevel,
  ShareFetch: shareGroupLevel,
  ShareGroupDescribe: shareGroupLevel,
  DescribeShareProgress: shareGroupLevel,
};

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
  /** Null after `release`. */
  #retainedBytes: number | null = 0;
  /** The part of `retainedBytes` that is for results. */
  #resultBytes = 0;
  /** What its large requests in flight hold, such as one request to each node. */
  #inFlightBytes = 0;
  #inFlightCount = 0;
  /** What `release` has left charged. */
  #releasedBytes = 0;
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
  }

  /** Returns an empty claim. Evicting it calls `onEvict` and closes the client's connection. */
  hold(pool: Pool, onEvict: () => void): Claim {
    return this.gateway.budgets[pool].claim(this.owner, () => {
      onEvict();
      this.socket?.close(`${pool === "requests" ? "request" : "response"} memory exhausted`);
    });
  }

  /** Waits for a time slice while it holds `bytes`. An eviction calls `onEvict` and ends the wait. */
  nextSlice(bytes: number, onEvict: () => void): Promise<void> | null {
    const hold = (endWait: () => void): Claim =>
      this.hold("requests", () => {
        endWait();
        onEvict();
      });
    return this.gateway.nextSlice(this.owner, hold, bytes);
  }

  /** Charges request memory until the listener calls `release`. */
  retain(bytes: number): void {
    if (this.#retainedBytes === null) return;
    this.gateway.budgets.requests.charge(this.owner, bytes);
    this.#retainedBytes += bytes;
  }

  /**
   * Like `retain`, for what a request builds from its input. Throws `busy` if it does not fit now, and
   * `too-expensive` if it never can.
   */
  reserve(bytes: number): void {
    if (this.#retainedBytes === null) return;
    const excess = this.#findExcess(bytes);
    if (excess !== null) throw excess;
    const { requests } = this.gateway.budgets;
    if (!requests.makeRoom(this.owner, bytes)) throw noRequestMemory(requests, this.owner);
    this.retain(bytes);
  }

  /** Returns a problem if this request alone would exceed its owner's share with `bytes` more. */
  #findExcess(bytes: number): Problem | null {
    if (this.#retainedBytes === null) return null;
    const bytesMax = this.gateway.budgets.requests.allowanceMaxOf(this.owner);
    const isExceeded = this.#retainedBytes + this.#inFlightBytes + bytes > bytesMax;
    return isExceeded ? exceedsShare(bytesMax) : null;
  }

  /**
   * A session that outlasts a request calls this at its start, and then retains nothing. What it has
   * retained stays charged while it has requests in flight, which can keep its input in memory. A
   * route leaves those behind with acks=none, or if one of several fails.
   */
  release(): void {
    this.#releasedBytes += this.#retainedBytes ?? 0;
    this.#retainedBytes = null;
    this.#freeIfIdle();
  }

  #freeIfIdle(): void {
    if (this.#inFlightCount > 0) return;
    this.gateway.budgets.requests.charge(this.owner, -this.#releasedBytes);
    this.#releasedBytes = 0;
  }

  /**
   * A route holds a result, such as the partitions of a topic, while it sends further requests. The
   * largest one is charged, up to an amount that leaves a single route room for those requests.
   * Returns false if the result of a read does not fit. A write that has committed must not fail.
   */
  #retainResult(api: RequestName, resultBytes: number): boolean {
    if (this.#retainedBytes === null) return true;
    const { requests } = this.gateway.budgets;
    const bytes = Math.min(resultBytes, Math.floor(requests.capacity / 4));
    if (bytes <= Math.max(this.#resultBytes, gatewayRequestBytes)) return true;
    const growth = bytes - this.#resultBytes;
    const isRead = !changesState(api);
    if (isRead && !requests.makeRoom(this.owner, growth)) return false;
    this.retain(growth);
    this.#resultBytes = bytes;
    return true;
  }

  /** A delayed node's responses arrive together, so a route needs a time slice to continue. */
  #continueWith<T>(api: RequestName, result: T): T | Promise<T> {
    if (this.#retainedBytes === null) return result;
    // Its reader charges the records of a ShareFetch.
    const bytes = estimateSize(result, api !== "ShareFetch");
    if (!this.#retainResult(api, bytes))
      throw noRequestMemory(this.gateway.budgets.requests, this.owner);
    const slice = changesState(api) ? null : this.gateway.sliceFor(this.owner, bytes);
    if (slice === null) return result;
    return slice.then(() => {
      this.checkAccess();
      return result;
    });
  }

  /** Charges memory that stays in use until `wait` settles, even after a disconnect. */
  holdUntil<T>(bytes: number, wait: Promise<T>, pool: Pool = "responses"): Promise<T> {
    const budget = this.gateway.budgets[pool];
    budget.charge(this.owner, bytes);
    return wait.finally(() => budget.charge(this.owner, -bytes));
  }

  /** How much one read should fetch or decode. Rendering it takes several times as much. */
  get readBytesMax(): number {
    const room = this.gateway.budgets.responses.roomFor(this.owner);
    return Math.max(readBytesMin, Math.floor(room / 16));
  }

  /** Throws `unauthenticated` if the token has expired or the user has been deleted. */
  checkLogin(): void {
    if (!this.identity.isValid()) throw loginEnded();
  }

  /** Call after a wait that the client can prolong. Like `checkLogin`, and also throws `forbidden`. */
  checkAccess(): void {
    this.checkLogin();
    const { version } = this.gateway.authorizer;
    if (version === this.#grantedVersion) return;
    for (const grant of this.#grants.values())
      if (!this.isAllowed(...grant)) this.authorize(...grant);
    this.#grantedVersion = version;
  }

  /** Call before a queued worker task starts. Like `checkAccess`, and also throws after a disconnect. */
  checkTask(): void {
    this.checkAccess();
    if (this.socket?.isClosed) throw new Problem("busy", "the connection has closed. Retry.");
  }

  /** For listings. `name` is omitted for the cluster. */
  isAllowed(operation: AclOperation, type: ResourceType, name = clusterResource): boolean {
    return this.gateway.authorizer.isAllowed(this.caller, ...actionOf(operation, type, name));
  }

  /** Like `isAllowed`, for a resource that the request goes on to use if it may. */
  tryAuthorize(operation: AclOperation, type: ResourceType, name: string): boolean {
    if (!this.isAllowed(operation, type, name)) return false;
    if (this.#retainedBytes !== null)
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
      admitParts: (bytes: number) => this.#retainResult(api, bytes),
    };
    return this.#admit(request, (router) => router.request(validate(request))).then((response) =>
      this.#continueWith(api, throwIfDenied(response)),
    );
  }

  #admit<T>(request: ApiRequest, run: (router: Router) => Promise<T>): Promise<T> {
    const bytes = bodyBytesOf(request, this.gateway.budgets.requests);
    const excess = this.#findExcess(gatewayRequestBytes + bytes);
    if (excess !== null) return Promise.reject(excess);
    if (bytes <= gatewayRequestBytes) return this.#run(bytes, run);
    const charged = gatewayRequestBytes + bytes;
    this.#inFlightBytes += charged;
    return this.#run(bytes, run).finally(() => (this.#inFlightBytes -= charged));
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
    const isTooNew = this.gateway.featureLevel() < (apiLevels[api] ?? 0);
    return isTooNew ? -1 : apis[api].versions[1];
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
    memory: Pick<ApiRequest, "acquired"> = {},
  ): Promise<ResponseBody<N>> {
    const request = { api, body, caller: this.caller, ...(signal && { signal }), ...memory };
    return this.#admit(request, (router) => router.requestAt(node, validate(request))).then(
      (response) => this.#continueWith(api, response),
    );
  }

  /** The response may omit partitions. Rejects with `shutting-down` when the signal fires. */
  async fetch(
    body: RequestBody<"Fetch">,
    signal: AbortSignal,
    memory: FetchMemory,
  ): Promise<ResponseBody<"Fetch">> {
    await this.throttle.pause("consumer_byte_rate", signal);
    const maxBytes = Math.min(body.maxBytes, this.throttle.fetchBytesMax, this.readBytesMax);
    const request = {
      api: "Fetch",
      body: { ...body, maxBytes },
      caller: this.caller,
      signal,
      admitRecords: memory.admit,
    } as const;
    const response = await this.#admit(request, (router) =>
      router.longPoll(validate(request), memory.waitForRoom),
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
    // Only the copy is charged, and an async function would keep `batch` too.
    return this.#produce(topic, index, new Uint8Array(batch), acks, expectedEnd);
  }

  async #produce(
    topic: Topic,
    index: PartitionIndex,
    records: Uint8Array,
    acks: number,
    expectedEnd: Offset | None,
  ): Promise<AppendResult> {
    const excess = this.#findExcess(gatewayRequestBytes + records.byteLength);
    if (excess !== null) throw excess;
    const { topics } = await this.#run(records.byteLength, (router) => {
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
  if (!isKafkaApi(request.api)) return request;
  const api: AnyApi = apis[request.api];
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
