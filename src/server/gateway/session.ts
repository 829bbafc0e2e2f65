// The broker's APIs as seen by one HTTP or RPC client. Every method becomes a Call that carries the
// client's principal and address, on this node or on the node that the request is forwarded to.
// Failures are thrown as a `Problem`.

import { unmapAddress } from "../../base/address.ts";
import { assert, AssertionError } from "../../base/assert.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  type NodeId,
  type None,
  none,
  type Offset,
  type PartitionIndex,
  partitionIndex,
} from "../../base/ids.ts";
import { anonymous, type Caller } from "../../base/node_contract.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { type AnyApi, type ApiName, apis } from "../../wire/apis.ts";
import { batchHeaderBytes, batchProducerId } from "../../wire/batch.ts";
import { encodeRequest } from "../../wire/codec.ts";
import { Writer } from "../../wire/writer.ts";
import {
  type ApiRequest,
  isKafkaApi,
  type RequestBody,
  type RequestName,
  type ResponseBody,
} from "../requests/request.ts";
import type { Gateway } from "./gateway.ts";
import { Problem, problemOf, unknownOutcome } from "./problems.ts";
import { ProduceQueue } from "./produce_queue.ts";

export type AppendResult = ResponseBody<"Produce">["topics"][number]["partitions"][number];

const produceTimeoutMs = 30_000;

export class Session {
  readonly gateway: Gateway;
  readonly caller: Caller;
  /** By slot. */
  readonly #queues = new Map<number | undefined, ProduceQueue>();

  /** `clientAddress` is the client's IP address. */
  constructor(gateway: Gateway, clientAddress: string) {
    this.gateway = gateway;
    this.caller = { principal: anonymous, clientAddress: unmapAddress(clientAddress) };
  }

  findTopic(name: string): Topic | undefined {
    return this.gateway.describeTopic(this.caller, name) ?? undefined;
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
  ): Promise<ResponseBody<N>> {
    // A repeated DeleteGroups would report that the group does not exist.
    const request = { api, body, caller: this.caller, atMostOnce: api === "DeleteGroups" };
    return this.gateway.admit(0, (router) => router.request(validate(request)));
  }

  requestAt<N extends ApiName>(
    node: NodeId,
    api: N,
    body: RequestBody<N>,
  ): Promise<ResponseBody<N>> {
    const request = { api, body, caller: this.caller };
    return this.gateway.admit(0, (router) => router.requestAt(node, validate(request)));
  }

  /** The response may omit partitions. Rejects with `shutting-down` when the signal fires. */
  fetch(body: RequestBody<"Fetch">, signal: AbortSignal): Promise<ResponseBody<"Fetch">> {
    const request = { api: "Fetch", body, caller: this.caller, signal } as const;
    return this.gateway.admit(0, (router) => router.longPoll(validate(request)));
  }

  /**
   * Appends one record batch, which is copied before the call returns. `acks` is -1 or 1. With
   * `expectedEnd`, the batch is appended only if that is the log end offset.
   */
  async produce(
    topic: Topic,
    index: PartitionIndex,
    batch: Uint8Array,
    acks: number,
    expectedEnd: Offset | None = none,
  ): Promise<AppendResult> {
    const queue = this.#queues.get(topic.slots[index]) ?? new ProduceQueue();
    this.#queues.set(topic.slots[index], queue);
    const { topics } = await this.gateway.admit(batch.byteLength, (router) => {
      const records = new Uint8Array(batch);
      const isIdempotent =
        records.byteLength >= batchHeaderBytes &&
        batchProducerId(new DataView(records.buffer), 0) >= 0;
      return router.produce(queue, {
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
    });
    const result = topics[0]?.partitions[0];
    assert(result !== undefined, "a Produce response covers the requested partition");
    if (result.errorCode === ErrorCode.NONE) return result;
    throw produceProblem(topic, result);
  }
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
    encodeRequest(api, api.versions[1], new Writer(), request.body as never); // proof: this API's body
  } catch (error) {
    if (!(error instanceof AssertionError)) throw error;
    throw new Problem(
      "validation",
      `a value exceeds the limits of Kafka's protocol. Failed check: ${error.message}.`,
    );
  }
  return request;
}
