// A transactional producer for tests on the scripted cluster. Requests go through the wire codecs.

import { elementAt } from "../../../src/base/arrays.ts";
import { assert } from "../../../src/base/assert.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { type ApiName, apis } from "../../../src/wire/apis.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { readMarker } from "../../../src/wire/markers.ts";
import { complete, type Request, type Response } from "../../compat/differential/session.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { ScriptedCluster, type ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { batchOf, fetchRequest, produceRequest } from "./data_requests.ts";
import { responseTo, send } from "./group_requests.ts";

/** Sends a request with defaults for the missing fields. Returns a function that awaits the response. */
export function begin<A extends ApiName>(
  node: ScriptedNode,
  api: A,
  version: number,
  request: Request<A>,
): () => Response<A> {
  const call = send(node, api, version, complete(apis[api].request.root.spec, version, request));
  return () => {
    for (let i = 0; i < 200; i += 1) {
      const response = responseTo<Response<A>>(node, api, call);
      if (response !== undefined) return response;
      node.cluster.tick(50, 50);
    }
    throw new Error(`${api} v${version} got no response`);
  };
}

/** Starts a cluster with a topic "t" of three partitions, and one shard for each coordinator. */
export function startCluster(
  nodes = 1,
  kafka: Record<string, string> = {},
  options: ScriptedOptions = {},
): ScriptedCluster {
  const cluster = new ScriptedCluster(nodes, {
    ...options,
    kafka: {
      "offsets.topic.num.partitions": "1",
      "transaction.state.log.num.partitions": "1",
      ...kafka,
    },
  });
  cluster.createTopic("t", 3);
  for (const keyType of [0, 1]) begin(cluster.node(1), "FindCoordinator", 3, { keyType })();
  return cluster;
}

export function slotOf({ image }: ScriptedCluster, topic: string, partition = 0): Slot {
  const slot = image.topicByName(topic)?.slotOf(partition);
  assert(slot !== undefined, "the partition exists");
  return slot;
}

export function leaderOf(cluster: ScriptedCluster, topic: string, partition = 0): ScriptedNode {
  return cluster.node(cluster.image.leaderOf(slotOf(cluster, topic, partition)));
}

/** The batches in a partition of "t", such as "data commit data abort". */
export function logOf(cluster: ScriptedCluster, index = 0): string {
  const { responses } = begin(
    leaderOf(cluster, "t", index),
    "Fetch",
    12,
    fetchRequest(0, { index }),
  )();
  return Array.from(
    batchesOf(responses[0]?.partitions[0]?.records ?? new Uint8Array(0)),
    (batch) => {
      const marker = readMarker(batch, 0);
      if (marker === null) return "data";
      return marker.isCommit ? "commit" : "abort";
    },
  ).join(" ");
}

/** The offset of group "g" for partition 0 of "t", or the error code as a string. */
export function groupOffset(cluster: ScriptedCluster, requireStable = true): number | string {
  const request = { groupId: "g", topics: [{ name: "t", partitionIndexes: [0] }], requireStable };
  const { topics } = begin(leaderOf(cluster, "__consumer_offsets"), "OffsetFetch", 7, request)();
  const { errorCode, committedOffset } = elementAt(elementAt(topics, 0).partitions, 0);
  return errorCode === 0 ? committedOffset : `error ${errorCode}`;
}

/** Its methods return error codes. */
export class TestProducer {
  readonly identity = { transactionalId: "", producerId: -1, producerEpoch: -1 };
  /** Makes the sequence number the key of each record, for a compacted topic. */
  hasKeys = false;
  readonly #cluster: ScriptedCluster;
  readonly #protocol: 1 | 2;
  readonly #sequences = new Map<string, number>();

  constructor(cluster: ScriptedCluster, protocol: 1 | 2, transactionalId = "tx") {
    this.#cluster = cluster;
    this.#protocol = protocol;
    this.identity.transactionalId = transactionalId;
    this.init();
  }

  get coordinator(): ScriptedNode {
    return leaderOf(this.#cluster, "__transaction_state");
  }

  init(identity = this.identity): number {
    return this.#adopt(
      begin(this.coordinator, "InitProducerId", 5, { ...identity, transactionTimeoutMs: 60_000 })(),
    );
  }

  add(partition: number): number | undefined {
    const transactions = [{ ...this.identity, topics: [{ name: "t", partitions: [partition] }] }];
    const response = begin(this.coordinator, "AddPartitionsToTxn", 5, { transactions })();
    return response.resultsByTransaction[0]?.topicResults[0]?.resultsByPartition[0]
      ?.partitionErrorCode;
  }

  /** Sends one batch without adding its partition. */
  beginProduce(index: number): () => number | undefined {
    const key = JSON.stringify([this.identity, index]);
    const baseSequence = this.#sequences.get(key) ?? 0;
    const options = { ...this.identity, baseSequence, attributes: Attribute.transactional };
    const keyed = {
      key: Buffer.from(`${baseSequence}`),
      value: Buffer.from("v"),
      timestamp: this.#cluster.wall,
    };
    const batch = this.hasKeys ? buildBatch([keyed], options) : batchOf(["v"], options);
    const request = { ...produceRequest(batch, { ...this.identity, index }), timeoutMs: 30_000 };
    const response = begin(
      leaderOf(this.#cluster, "t", index),
      "Produce",
      this.#protocol === 1 ? 11 : 12,
      request,
    );
    return () => {
      const code = response().topics[0]?.partitions[0]?.errorCode;
      if (code === 0) this.#sequences.set(key, baseSequence + 1);
      return code;
    };
  }

  produce(partition = 0): number | undefined {
    if (this.#protocol === 1) this.add(partition);
    return this.beginProduce(partition)();
  }

  commitOffset(
    committedOffset: number,
    member: Request<"TxnOffsetCommit"> = {},
  ): number | undefined {
    const request = {
      ...member,
      ...this.identity,
      groupId: "g",
      topics: [{ name: "t", partitions: [{ committedOffset }] }],
    };
    if (this.#protocol === 1) begin(this.coordinator, "AddOffsetsToTxn", 4, request)();
    const node = leaderOf(this.#cluster, "__consumer_offsets");
    return begin(node, "TxnOffsetCommit", this.#protocol === 1 ? 4 : 5, request)().topics[0]
      ?.partitions[0]?.errorCode;
  }

  end(outcome: "commit" | "abort", identity = this.identity): number {
    return this.#adopt(
      begin(this.coordinator, "EndTxn", this.#protocol === 1 ? 4 : 5, {
        ...identity,
        committed: outcome === "commit",
      })(),
    );
  }

  /** Empty if the transactional id does not exist. */
  get state(): string | undefined {
    const transactionalIds = [this.identity.transactionalId];
    return begin(this.coordinator, "DescribeTransactions", 0, { transactionalIds })()
      .transactionStates[0]?.transactionState;
  }

  #adopt({ errorCode, producerId, producerEpoch }: Response<"EndTxn">): number {
    if (producerId !== -1) Object.assign(this.identity, { producerId, producerEpoch });
    return errorCode;
  }
}
