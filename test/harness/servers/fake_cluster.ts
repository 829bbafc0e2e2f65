// A fake in-memory cluster for testing the client. Driven by a seed, it moves leaders, drops
// connections before or after appending, and returns errors. Like a real leader, it accepts a batch
// only if it has the producer's next sequence number or duplicates one of the last five.

import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import {
  leaderEpoch,
  nodeId,
  type None,
  none,
  noTopicId,
  type Offset,
  offset,
  type PartitionIndex,
  partitionIndex,
  producerId,
} from "../../../src/base/ids.ts";
import type { Api, Fields, ResponseOf, Struct } from "../../../proto/schema.ts";
import { apis } from "../../../src/wire/apis.ts";
import {
  batchBaseOffset,
  batchBaseSequence,
  batchProducerEpoch,
  batchProducerId,
  batchRecordsCount,
  checkBatch,
  stampBatch,
} from "../../../src/wire/batch.ts";
import { decodeRequest } from "../../../src/wire/codec.ts";
import { decodeRequestHeader, encodeResponseFrame, frameSize } from "../../../src/wire/frame.ts";
import { DecodeRejection } from "../../../src/wire/rejection.ts";
import { Writer } from "../../../src/wire/writer.ts";

const topic = "t";
const frameBytesMax = 2 ** 26;
const recentBatchesMax = 5;

export interface Faults {
  /** Each field is a probability per batch, from 0 to 1. */
  readonly disconnectBefore: number;
  readonly disconnectAfter: number;
  readonly reject: number;
  readonly move: number;
  /** The leader appends the batch but responds NOT_LEADER_OR_FOLLOWER. */
  readonly loseLeadership: number;
}

/** Retriable errors that the cluster returns without appending. */
const retriableErrors = [
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.LEADER_NOT_AVAILABLE,
  ErrorCode.KAFKA_STORAGE_ERROR,
  ErrorCode.NOT_ENOUGH_REPLICAS,
] as const;

interface Outcome {
  readonly errorCode: number;
  readonly baseOffset: Offset | None;
}

interface RecentBatch {
  readonly sequence: number;
  readonly count: number;
  readonly offset: Offset;
}

interface Partition {
  leader: number;
  epoch: number;
  end: number;
  readonly batches: Uint8Array[];
  readonly producers: Map<string, RecentBatch[]>;
}

type Node = Bun.TCPSocketListener;

export class FakeCluster {
  readonly partitions: readonly Partition[];
  readonly #nodes: readonly Node[];
  readonly #random: () => number;
  /** Nodes that have lost contact with the controller and report no partition leaders. */
  readonly isolated = new Set<number>();
  /** Nodes that accept connections and never respond. */
  readonly frozen = new Set<number>();
  /** Nodes that Metadata does not list. */
  readonly fenced = new Set<number>();
  /** Includes those to frozen nodes. */
  readonly requests: { node: number; apiKey: number }[] = [];
  faults: Faults = {
    disconnectBefore: 0,
    disconnectAfter: 0,
    reject: 0,
    move: 0,
    loseLeadership: 0,
  };
  /** By API key. Like an old Kafka broker, a node closes the connection on a newer version. */
  readonly versionsMax = new Map<number, number>();
  /** Partitions that no node can read. */
  readonly unreadable = new Set<number>();
  /** Replaces fields of every health report. */
  health: Partial<ResponseOf<typeof apis.DescribeHealth>> = {};
  #nextProducer = 100;
  /** How often each fault happened. */
  readonly counts = {
    disconnectBefore: 0,
    disconnectAfter: 0,
    reject: 0,
    move: 0,
    loseLeadership: 0,
    duplicates: 0,
    gaps: 0,
  };

  constructor(nodes: number, partitions: number, random: () => number) {
    this.#random = random;
    this.partitions = Array.from({ length: partitions }, (_, index) => ({
      leader: index % nodes,
      epoch: 0,
      end: 0,
      batches: [],
      producers: new Map(),
    }));
    this.#nodes = Array.from({ length: nodes }, (_, id) => this.#listen(id));
  }

  get addresses(): readonly string[] {
    return this.#nodes.map(({ port }) => `127.0.0.1:${port}`);
  }

  moveLeader(index: number): void {
    const partition = elementAt(this.partitions, index);
    partition.leader = (partition.leader + 1) % this.#nodes.length;
    partition.epoch += 1;
  }

  stop(): void {
    for (const node of this.#nodes) node.stop(true);
  }

  #listen(id: number): Node {
    return Bun.listen<{ buffered: Buffer }>({
      hostname: "127.0.0.1",
      port: 0,
      data: { buffered: Buffer.alloc(0) },
      socket: {
        open(socket) {
          socket.data = { buffered: Buffer.alloc(0) };
        },
        data: (socket, chunk) => {
          let bytes = Buffer.concat([socket.data.buffered, chunk]);
          for (;;) {
            const size = frameSize(bytes, 0, bytes.length, frameBytesMax);
            if (size < 4 || size > bytes.length) break;
            this.requests.push({ node: id, apiKey: bytes.readInt16BE(4) });
            if (this.frozen.has(id)) return;
            const response = this.#handle(id, bytes.subarray(4, size));
            bytes = bytes.subarray(size);
            if (response === "disconnect") {
              socket.terminate();
              return;
            }
            socket.write(response);
          }
          socket.data.buffered = bytes;
        },
      },
    });
  }

  #handle(node: number, frame: Uint8Array): Uint8Array | "disconnect" {
    const header = decodeRequestHeader(frame, 0, frame.length);
    if (header instanceof DecodeRejection) throw new Error("malformed request header");
    const { apiKey, apiVersion, correlationId, bodyStart } = header;
    if (apiVersion > (this.versionsMax.get(apiKey) ?? Infinity)) return "disconnect";
    const reply = <Q extends Fields, R extends Fields>(
      api: Api<Q, R>,
      value: Struct<R>,
    ): Uint8Array => {
      const writer = new Writer();
      encodeResponseFrame(api, apiVersion, correlationId, writer, value);
      return writer.written();
    };
    switch (apiKey) {
      case apis.ApiVersions.key:
        return reply(apis.ApiVersions, this.#versions());
      case apis.Metadata.key:
        return reply(apis.Metadata, this.#metadata(this.isolated.has(node)));
      case apis.DescribeHealth.key:
        return reply(apis.DescribeHealth, { ...this.#health(node), ...this.health });
      case apis.FindCoordinator.key: {
        // The leader of partition 0 coordinates every group.
        const empty = { errorCode: 0, errorMessage: null, nodeId: nodeId(0), host: "", port: 0 };
        const found = { ...empty, key: "", nodeId: nodeId(elementAt(this.partitions, 0).leader) };
        return reply(apis.FindCoordinator, { ...empty, throttleTimeMs: 0, coordinators: [found] });
      }
      case apis.InitProducerId.key: {
        this.#nextProducer += 1;
        const id = { producerId: producerId(this.#nextProducer), producerEpoch: 0 };
        return reply(apis.InitProducerId, { throttleTimeMs: 0, errorCode: 0, ...id });
      }
      case apis.Produce.key: {
        const request = decodeRequest(apis.Produce, apiVersion, frame, bodyStart, frame.length);
        if (request instanceof DecodeRejection) throw new Error("malformed Produce request");
        const [topicData] = request.topics;
        const parts = [];
        for (const { index, records } of topicData?.partitions ?? []) {
          const code = this.#append(node, index, records ?? new Uint8Array(0));
          if (code === "disconnect") return "disconnect";
          parts.push({ index, ...code });
        }
        const partitions = parts.map((part) => ({
          ...part,
          logAppendTimeMs: -1,
          logStartOffset: none,
          recordErrors: [],
          errorMessage: null,
          keyedLog: null,
          scheduleTimes: null,
          currentLeader: this.#hintOf(part.index, part.errorCode),
        }));
        const topics = [{ name: topic, topicId: noTopicId, partitions }];
        return reply(apis.Produce, { topics, throttleTimeMs: 0, nodeEndpoints: [] });
      }
      case apis.ListOffsets.key: {
        const request = decodeRequest(apis.ListOffsets, apiVersion, frame, bodyStart, frame.length);
        if (request instanceof DecodeRejection) throw new Error("malformed ListOffsets request");
        const partitions = (request.topics[0]?.partitions ?? []).map((each) => {
          const end = this.partitions[each.partitionIndex]?.end ?? 0;
          const found = { offset: offset(each.timestamp === -1 ? end : 0), timestamp: -1 };
          const { partitionIndex: index } = each;
          return { partitionIndex: index, errorCode: 0, ...found, leaderEpoch: none };
        });
        return reply(apis.ListOffsets, {
          throttleTimeMs: 0,
          topics: [{ name: topic, partitions }],
        });
      }
      case apis.Fetch.key: {
        const request = decodeRequest(apis.Fetch, apiVersion, frame, bodyStart, frame.length);
        if (request instanceof DecodeRejection) throw new Error("malformed Fetch request");
        const partitions = (request.topics[0]?.partitions ?? []).map((each) =>
          this.#fetch(each.partition, each.fetchOffset),
        );
        const defaults = { throttleTimeMs: 0, errorCode: 0, sessionId: 0, nodeEndpoints: [] };
        const responses = [{ topic, topicId: noTopicId, partitions }];
        return reply(apis.Fetch, {
          ...defaults,
          responses,
          skippedBytes: 0,
          wasAlwaysKeyed: false,
          keyHistory: null,
          isKeyed: false,
          keyStarts: [],
        });
      }
      default:
        throw new Error(`the fake cluster does not implement API ${apiKey}`);
    }
  }

  /** Partition 0 has no hints, like a broker without KIP-951. */
  #hintOf(index: number, errorCode: number) {
    if (index === 0 || errorCode !== ErrorCode.NOT_LEADER_OR_FOLLOWER)
      return { leaderId: none, leaderEpoch: none } as const;
    const { leader, epoch } = elementAt(this.partitions, index);
    return { leaderId: nodeId(leader), leaderEpoch: leaderEpoch(epoch) };
  }

  #versions(): ResponseOf<typeof apis.ApiVersions> {
    const supported = [
      ...[apis.ApiVersions, apis.Metadata, apis.DescribeHealth, apis.InitProducerId],
      ...[apis.Produce, apis.ListOffsets, apis.Fetch, apis.FindCoordinator],
    ];
    return {
      errorCode: 0,
      apiKeys: supported.map(({ key, versions }) => ({
        apiKey: key,
        minVersion: versions[0],
        maxVersion: this.versionsMax.get(key) ?? versions[1],
      })),
      throttleTimeMs: 0,
      supportedFeatures: [],
      finalizedFeaturesEpoch: -1,
      finalizedFeatures: [],
      zkMigrationReady: false,
    };
  }

  #health(node: number): ResponseOf<typeof apis.DescribeHealth> {
    const counts = { leaderless: 0, unavailable: 0, underReplicated: 0, underMinIsr: 0 };
    return {
      errorCode: 0,
      nodeId: node,
      reasons: [],
      problems: [],
      pools: [],
      openPorts: "",
      oversizedBatches: [],
      diskTotalBytes: 0,
      diskFreeBytes: 0,
      outOfSyncReplicas: 0,
      repairPartitions: 0,
      repairRemainingOffsets: 0,
      repairRemainingChunkBytes: 0,
      repairedBytes: 0,
      links: [],
      cluster: {
        controllerId: 0,
        reasons: [],
        nodes: this.#nodes.map((_, id) => ({ node: id, state: "active" })),
        partitions: { total: this.partitions.length, reassigning: 0, ...counts },
        names: { leaderless: [], underReplicated: [], underMinIsr: [] },
      },
    };
  }

  #metadata(isIsolated: boolean): ResponseOf<typeof apis.Metadata> {
    return {
      throttleTimeMs: 0,
      brokers: this.#nodes
        .map(({ port }, id) => ({
          nodeId: nodeId(id),
          host: "127.0.0.1",
          port,
          rack: null,
        }))
        .filter((each) => !this.fenced.has(each.nodeId)),
      clusterId: "small",
      controllerId: isIsolated ? none : nodeId(0),
      topics: [
        {
          errorCode: isIsolated ? ErrorCode.LEADER_NOT_AVAILABLE : ErrorCode.NONE,
          name: topic,
          topicId: noTopicId,
          isInternal: false,
          partitions: this.partitions.map(({ leader, epoch }, index) => ({
            errorCode: 0,
            partitionIndex: partitionIndex(index),
            leaderId: leader < 0 ? none : nodeId(leader),
            leaderEpoch: leaderEpoch(epoch),
            replicaNodes: leader < 0 ? [] : [nodeId(leader)],
            isrNodes: leader < 0 ? [] : [nodeId(leader)],
            offlineReplicas: [],
          })),
          topicAuthorizedOperations: -2147483648,
          offsetHistory: null,
        },
      ],
      clusterAuthorizedOperations: -2147483648,
      errorCode: 0,
    };
  }

  /** Returns all batches from the offset on. */
  #fetch(
    index: PartitionIndex,
    from: number,
  ): ResponseOf<typeof apis.Fetch>["responses"][number]["partitions"][number] {
    const { batches = [], end = 0 } = this.partitions[index] ?? {};
    const isUnreadable = this.unreadable.has(index);
    const left = batches.filter((batch) => {
      const view = new DataView(batch.buffer, batch.byteOffset, batch.byteLength);
      return batchBaseOffset(view, 0) >= from;
    });
    return {
      partitionIndex: index,
      errorCode: isUnreadable ? ErrorCode.KAFKA_STORAGE_ERROR : ErrorCode.NONE,
      highWatermark: offset(end),
      lastStableOffset: offset(end),
      logStartOffset: offset(0),
      divergingEpoch: { epoch: none, endOffset: none },
      currentLeader: { leaderId: none, leaderEpoch: none },
      snapshotId: { endOffset: none, epoch: none },
      abortedTransactions: null,
      preferredReadReplica: none,
      records: isUnreadable ? null : Buffer.concat(left),
    };
  }

  #inject(fault: keyof Faults): boolean {
    if (this.faults[fault] === 0 || this.#random() >= this.faults[fault]) return false;
    this.counts[fault] += 1;
    return true;
  }

  #append(node: number, index: number, batch: Uint8Array): Outcome | "disconnect" {
    const partition = this.partitions[index];
    if (partition === undefined) return { errorCode: 3, baseOffset: none };
    if (this.#inject("move")) this.moveLeader(index);
    if (partition.leader !== node) {
      return { errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER, baseOffset: none };
    }
    if (this.#inject("disconnectBefore")) return "disconnect";
    if (this.#inject("reject")) {
      const pick = Math.floor(this.#random() * retriableErrors.length);
      return { errorCode: retriableErrors[pick] ?? 7, baseOffset: none };
    }
    const outcome = this.#validateAndAppend(partition, batch);
    if (this.#inject("loseLeadership"))
      return { errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER, baseOffset: none };
    return this.#inject("disconnectAfter") ? "disconnect" : outcome;
  }

  #validateAndAppend(partition: Partition, batch: Uint8Array): Outcome {
    const summary = new Float64Array(16);
    checkBatch(batch, 0, batch.length, summary, 0);
    if (summary[0] !== 0) return { errorCode: ErrorCode.CORRUPT_MESSAGE, baseOffset: none };
    const view = new DataView(batch.buffer, batch.byteOffset, batch.byteLength);
    const producer = `${batchProducerId(view, 0)}@${batchProducerEpoch(view, 0)}`;
    const sequence = batchBaseSequence(view, 0);
    const count = batchRecordsCount(view, 0);
    const recent = partition.producers.get(producer) ?? [];
    const before = recent.find((each) => each.sequence === sequence && each.count === count);
    if (before !== undefined) {
      this.counts.duplicates += 1;
      return { errorCode: 0, baseOffset: before.offset };
    }
    const last = recent.at(-1);
    if (sequence !== (last === undefined ? 0 : last.sequence + last.count)) {
      this.counts.gaps += 1;
      return { errorCode: ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, baseOffset: none };
    }
    const base = offset(partition.end);
    partition.end += count;
    const stored = new Uint8Array(batch); // Buffer.slice would not copy
    stampBatch(new DataView(stored.buffer), 0, base, 0);
    partition.batches.push(stored);
    recent.push({ sequence, count, offset: base });
    partition.producers.set(producer, recent.slice(-recentBatchesMax));
    return { errorCode: 0, baseOffset: base };
  }
}
