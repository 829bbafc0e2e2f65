// The broker's APIs as seen by one HTTP or RPC client. Every method becomes a Call that carries the
// client's principal and address, on this node or on the node that the request is forwarded to.
// Failures are thrown as a `Problem`.

import { type Cluster, type Endpoint } from "../../admin/admin.ts";
import { AssertionError } from "../../base/assert.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  type NodeId,
  type None,
  nodeId,
  none,
  noTopicId,
  type Offset,
  type PartitionIndex,
} from "../../base/ids.ts";
import { internalCaller } from "../../contracts/host/node_contract.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { changesState } from "../../core/node/node.ts";
import { auditBacklogBytesMax } from "../../limits/limits.ts";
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
import type { PageTask } from "../../server/validation/batch_tasks.ts";
import { type AnyApi, type ApiName, apis } from "../../wire/apis.ts";
import { encodeRequest } from "../../wire/codec.ts";
import { Writer, WriterFull } from "../../wire/writer.ts";
import type { FetchMemory } from "./fetch_memory.ts";
import { adminProblem, Problem, problemOf, throwIfDenied } from "./problems.ts";
import type { Router } from "./router.ts";
import { RequestScope } from "./scope.ts";
import { writeFinishedBatch } from "./writes.ts";

const creationFailures: ReadonlyMap<number, string> = new Map([
  [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ""],
  [ErrorCode.TOPIC_AUTHORIZATION_FAILED, ", and creating it needs the Create ACL"],
  [
    ErrorCode.THROTTLING_QUOTA_EXCEEDED,
    ", and this user is creating topics too fast (controller_mutation_rate)",
  ],
]);

export class Session extends RequestScope implements Endpoint, Cluster {
  readonly timeoutMs = 30_000;
  /** See `FetchMemory.waitForRoom`. */
  fallbackMs: number | null = null;
  /** The part of what the request retains that is for its largest result. */
  #resultBytes = 0;

  /**
   * A route keeps the result of a read, such as the partitions of a topic, while it sends further
   * requests. Many results can arrive together, so it also needs a time slice to continue.
   */
  #continueWith<T>(api: RequestName, result: T): T | Promise<T> {
    if (this.isReleased || changesState(api)) return result;
    const bytes = estimateSize(result, api !== "ShareFetch");
    // Acquired records must not be dropped, and their reader charges them.
    if (bytes > this.#resultBytes && api !== "ShareFetch") {
      this.retain(bytes - this.#resultBytes);
      this.#resultBytes = bytes;
    }
    const slice = this.gateway.sliceFor(this.owner, bytes);
    return slice === null ? result : this.checkAfter(slice).then(() => result);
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
    if (!this.isAllowed("Describe", "Topic", name)) this.authorize("Describe", "Topic", name);
    this.checkLogin();
    return this.gateway.describeTopic(name);
  }

  /** Like `findTopic`, after this node has caught up with the controller. Throws if it cannot. */
  async findCurrentTopic(name: string): Promise<Topic | undefined> {
    const node = new Session(this.gateway, internalCaller, undefined, this.owner);
    node.release();
    if ((await node.request("SyncMetadata", {})).isCurrent) return this.findTopic(name);
    throw problemOf(ErrorCode.LEADER_NOT_AVAILABLE, "this node cannot reach the controller");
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
      includeOffsetHistory: false,
      skipsLeaderPings: false,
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

  async #send<T>(request: ApiRequest, run: (router: Router) => Promise<T>): Promise<T> {
    const { gateway, owner } = this;
    if (request.api === "Fetch" || request.api === "ShareFetch") this.park();
    this.beginCall();
    try {
      return await gateway.admit(owner, bodyBytesOf(request, gateway.budgets.requests), run);
    } finally {
      this.endCall();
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
      includeHttpUrl: false,
    });
    const results = brokers.map(async ({ brokerId }) => {
      // Each node's request is measured and validated at once, and can list every partition.
      const slice = this.nextSlice();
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
    if (this.gateway.quotas.isActive) await this.throttle.pause("consumer_byte_rate", signal);
    const maxBytes = Math.min(body.maxBytes, this.fetchBytesMax);
    const request = {
      api: "Fetch",
      body: { ...body, maxBytes },
      caller: this.caller,
      signal,
      admitRecords: memory.admit,
      waitForRoom: () => memory.waitForRoom(signal, this.fallbackMs),
    } as const;
    // A poll builds its request from values that it has checked, so it needs no `validate`.
    const response = await this.#send(request, (router) =>
      canRetry ? router.longPoll(request) : router.request(request, false),
    );
    const bytes = recordBytesOf(response.responses) + response.skippedBytes;
    this.throttle.charge("consumer_byte_rate", bytes);
    return response;
  }

  /** Cuts a page from a batch that the session has fetched. The result is a promise if that must wait. */
  cutPage(topic: Topic, partition: number, task: PageTask) {
    const page = this.gateway.batchPages.cut(task, `${topic.id} ${partition}`, this.owner);
    return page instanceof Promise ? this.checkAfter(page) : page;
  }

  /**
   * Appends one record batch, which must not change until the result arrives. `acks` is -1 or 1. With
   * `expectedEnd`, the batch is appended only if that is the log end offset.
   */
  produce(
    topic: Topic,
    index: PartitionIndex,
    batch: Uint8Array,
    acks: number,
    expectedEnd: Offset | None = none,
  ) {
    return writeFinishedBatch(this, topic, index, batch, acks, expectedEnd);
  }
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
