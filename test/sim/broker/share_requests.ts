// A share consumer for tests on the scripted cluster. It consumes "t" in group "g".

import { expect, spyOn } from "bun:test";
import { concatBytes, viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { slot } from "../../../src/base/ids.ts";
import { AcknowledgeType, AcquireMode } from "../../../src/contracts/log/share.ts";
import { decodeMessage } from "../../../src/core/partition/peers/peer_messages.ts";
import { type ApiName, apis } from "../../../src/wire/apis.ts";
import { batchRecordsCount } from "../../../src/wire/batch.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { complete, type Request, type Response } from "../../compat/differential/session.ts";
import { ScriptedCluster, type ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { batchOf, produceRequest, record } from "./data_requests.ts";
import { idOf, offsetsTopic, responseTo, roundTripRequest } from "./group_requests.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

export const earliest = { "share.auto.offset.reset": "earliest" };
let connectionCount = 100;

/** Sends a request in its newest version and waits for the response. */
export function ask<A extends ApiName>(
  node: ScriptedNode,
  api: A,
  request: Request<A>,
): Response<A> {
  return begin(node, api, apis[api].versions[1], request)();
}

export function startQueue(
  configs: Record<string, string> = earliest,
  nodes = 1,
  options: ScriptedOptions = {},
): ScriptedCluster {
  const kafka = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    ...options.kafka,
  };
  const cluster = new ScriptedCluster(nodes, { ...options, kafka });
  cluster.createTopic("t", 3);
  for (const keyType of [0, 1]) begin(cluster.node(1), "FindCoordinator", 3, { keyType })();
  expect(configure(cluster, configs)).toBe(ErrorCode.NONE);
  return cluster;
}

/** Sets configs of the group, or of a topic or broker. */
export function configure(
  cluster: ScriptedCluster,
  values: Record<string, string>,
  resourceType = 32,
  resourceName = "g",
) {
  const configs = Object.entries(values).map(([name, value]) => ({ name, value }));
  const resources = [{ resourceType, resourceName, configs }];
  return ask(coordinatorOf(cluster), "IncrementalAlterConfigs", { resources }).responses[0]
    ?.errorCode;
}

export function coordinatorOf(cluster: ScriptedCluster): ScriptedNode {
  return leaderOf(cluster, offsetsTopic);
}

export function declare(cluster: ScriptedCluster, fields: Request<"DeclareQueue"> = {}) {
  return ask(coordinatorOf(cluster), "DeclareQueue", { groupId: "g", topic: "t", ...fields });
}

/** A worker's first use. Returns the error code. */
export function use(cluster: ScriptedCluster, groupId = "g", topic = "t"): number {
  return ask(coordinatorOf(cluster), "UseQueue", { groupId, topic }).errorCode;
}

/** A partition of "t" that the coordinator does not lead. */
export function otherPartition(cluster: ScriptedCluster): number {
  return [0, 1, 2].findIndex((index) => leaderOf(cluster, "t", index) !== coordinatorOf(cluster));
}

/** Appends a batch of `count` records. */
export function enqueue(cluster: ScriptedCluster, count: number | Uint8Array, index = 0): void {
  const batch =
    typeof count === "number"
      ? batchOf(Array.from({ length: count }, (_, i) => `job ${i}`))
      : count;
  const { topics } = begin(
    leaderOf(cluster, "t", index),
    "Produce",
    9,
    produceRequest(batch, { index }),
  )();
  expect(topics[0]?.partitions[0]?.errorCode).toBe(ErrorCode.NONE);
}

/** For a compressed batch, which a simulated node cannot validate, or a malformed one, as a mirror can copy it. */
export function enqueueUnchecked(cluster: ScriptedCluster, batch: Uint8Array): void {
  const { partitions } = leaderOf(cluster, "t").node.broker;
  const append = partitions.append.bind(partitions);
  using appends = spyOn(partitions, "append");
  appends.mockImplementationOnce((at, _, ...rest) => append(at, batch, ...rest));
  const keys = Array.from({ length: batchRecordsCount(viewOf(batch), 0) }, () => null);
  enqueue(cluster, buildBatch(keys.map((key) => record("job", undefined, key))));
}

export function progressOf(cluster: ScriptedCluster, partition = 0) {
  const { partitions } = ask(coordinatorOf(cluster), "DescribeShareProgress", { groupId: "g" });
  return partitions.find((each) => each.partition === partition);
}

/** Holds back the node's share messages. `stop` lets new ones through, and `deliver` sends the held. */
export function holdMessages(node: ScriptedNode) {
  const transmit = node.transmit.bind(node);
  const held: Parameters<typeof transmit>[] = [];
  node.transmit = (to, parts) => {
    if (decodeMessage(concatBytes(parts), slot(0))?.kind === "share")
      held.push([to, [concatBytes(parts)]]);
    else transmit(to, parts);
  };
  return {
    held,
    stop: () => void (node.transmit = transmit),
    deliver(): void {
      for (const message of held) transmit(...message);
      node.runUntilIdle();
    },
  };
}

/** The acquired ranges, such as "0-4 7-7#2" with the second delivery of offset 7. */
export function acquiredIn(response: Response<"ShareFetch"> | undefined): string | undefined {
  return response?.responses
    .flatMap(({ partitions }) => partitions.flatMap(({ acquiredRecords }) => acquiredRecords))
    .map(
      ({ firstOffset, lastOffset, deliveryCount: count }) =>
        `${firstOffset}-${lastOffset}${count > 1 ? `#${count}` : ""}`,
    )
    .join(" ");
}

export class Worker {
  epoch = 0;
  connection = connectionCount++;
  node: ScriptedNode;
  readonly #cluster: ScriptedCluster;
  readonly #member: { readonly groupId: string; readonly memberId: string };
  readonly #partition: number;
  readonly #topicId: string;

  constructor(cluster: ScriptedCluster, memberId: string, partition = 0, groupId = "g") {
    this.#cluster = cluster;
    this.#member = { groupId, memberId };
    this.#partition = partition;
    this.node = leaderOf(cluster, "t", partition);
    this.#topicId = idOf(this.node, "t");
  }

  /** The `topics` of a request that acknowledges [firstOffset, lastOffset]. */
  acknowledging(firstOffset: number, lastOffset: number, ...acknowledgeTypes: number[]) {
    return this.topics([{ firstOffset, lastOffset, acknowledgeTypes }]);
  }

  topics(acknowledgementBatches: readonly object[] = [], partitions = [this.#partition]) {
    const topicId = this.#topicId;
    return [
      {
        topicId,
        partitions: partitions.map((partitionIndex) => ({
          partitionIndex,
          acknowledgementBatches,
        })),
      },
    ];
  }

  /** Returns a function that returns the response, or undefined while there is none. */
  start<A extends "ShareFetch" | "ShareAcknowledge">(
    api: A,
    fields: Request<A>,
  ): () => Response<A> | undefined {
    const { node } = this;
    const request = { ...this.#member, shareSessionEpoch: this.epoch, ...fields };
    if (fields.shareSessionEpoch === undefined) this.epoch += 1;
    const body = roundTripRequest(api, 2, complete(apis[api].request.root.spec, 2, request));
    const call = node.send(api, 2, body, this.connection);
    node.runUntilIdle();
    return () => responseTo<Response<A>>(node, api, call);
  }

  startFetch(fields: Request<"ShareFetch"> = {}) {
    const limits = { minBytes: 1, maxRecords: 500, shareAcquireMode: AcquireMode.recordLimit };
    return this.start("ShareFetch", { topics: this.topics(), ...limits, ...fields });
  }

  fetch(fields: Request<"ShareFetch"> = {}): Response<"ShareFetch"> {
    return this.await(this.startFetch(fields));
  }

  take(maxRecords = 500): string | undefined {
    return acquiredIn(this.fetch({ maxRecords }));
  }

  startSettle(first: number, last: number, type: keyof typeof AcknowledgeType) {
    const topics = this.acknowledging(first, last, AcknowledgeType[type]);
    const poll = this.start("ShareAcknowledge", { topics, isRenewAck: type === "renew" });
    return () => poll()?.responses[0]?.partitions[0]?.errorCode ?? poll()?.errorCode;
  }

  /** Acknowledges [first, last], and returns the error code. */
  settle(first: number, last: number, type: keyof typeof AcknowledgeType = "accept"): number {
    return this.await(this.startSettle(first, last, type));
  }

  await<T>(poll: () => T | undefined): T {
    for (let i = 0; i < 400; i += 1) {
      const result = poll();
      if (result !== undefined) return result;
      this.#cluster.tick(50, 50);
    }
    throw new Error("the request got no response");
  }
}

/** A key that starts with `name` and belongs in the partition of "t". */
export function keyIn(index: number, name: string): string {
  let key = name;
  while (partitionOfKey(Buffer.from(key), 3) !== index) key += ".";
  return key;
}

export function declareWith(cluster: ScriptedCluster, configs: Record<string, string>): void {
  const groupConfigs = Object.entries(configs).map(([name, value]) => ({ name, value }));
  expect(declare(cluster, { groupConfigs }).errorCode).toBe(ErrorCode.NONE);
}
