// One side of a mirror, and the requests that its parts share.

import {
  checkResult,
  type ConfigEntry,
  describeConfigsOfTopics,
  describeMirrorSources,
  type Endpoint,
  fetchMirrorReports,
  keyOf,
  type PartitionId,
} from "../admin/admin.ts";
import { elementAt, noBytes } from "../base/arrays.ts";
import {
  leaderEpoch,
  none,
  noTopicId,
  offset as offsetOf,
  type PartitionIndex,
  partitionIndex,
  type TopicId,
  topicId,
} from "../base/ids.ts";
import { type ClientOptions, KafkaError, Time, type TopicMetadata } from "../client/client.ts";
import {
  Admin,
  atLeader,
  commitOffsets,
  Consumer,
  listOffsets,
  Network,
  networkOptionsOf,
} from "../client/internal.ts";
import {
  mirrorGroup,
  mirrorPromotionConfig,
  type MirrorReport,
  parsePromotion,
  type Promotion,
} from "../contracts/operations/mirror.ts";
import { type Isolation, IsolationLevel } from "../wire/markers.ts";
import { mirrorClientId } from "../contracts/log/delays.ts";
import { mainTopicOf } from "../contracts/log/internal_topics.ts";
import { featureName } from "../contracts/operations/features.ts";

export interface Clusters {
  readonly source: Cluster;
  readonly destination: Cluster;
}

/** Which topics or groups a command applies to. */
export interface Selector {
  (name: string): boolean;
  /** The patterns that the user has listed. Each must select something. */
  readonly entries?: readonly { readonly pattern: string; readonly matches: Selector }[];
}

export interface OffsetRange {
  readonly start: number;
  readonly end: number;
}

export interface TopicReport {
  readonly topic: string;
  /** In the destination. */
  readonly topicId: string;
  readonly report: MirrorReport;
}

/** Even the longest reports then stay below the 4 MiB of one OffsetCommit. */
const reportsPerCommit = 256;

export class Cluster implements AsyncDisposable {
  readonly network: Network;
  readonly admin: Admin;

  constructor(options: ClientOptions) {
    this.network = new Network(networkOptionsOf({ ...options, clientId: mirrorClientId }));
    this.admin = new Admin(this.network);
  }

  /** The topics that can be mirrored. Schemas are copied through the registry instead of `_schemas`. */
  async topics(selects: Selector) {
    const { clusterId, topics } = await this.admin.cluster();
    const selected = topics.filter(
      ({ name, internal }) => (!internal || mainTopicOf(name) !== null) && selects(name),
    );
    return { id: clusterId ?? "", topics: new Map(selected.map((each) => [each.name, each])) };
  }

  /** The selected topics that are mirrored to this cluster, each with the ID of its source. */
  async mirroredTopics(selects: Selector): Promise<(TopicMetadata & { source: string })[]> {
    const { topics } = await this.topics(selects);
    const sources = await this.atAnyNode((node) => describeMirrorSources(node, [...topics.keys()]));
    return [...topics.values()]
      .flatMap((topic) => {
        const source = sources.get(topic.name);
        return source === undefined ? [] : [{ ...topic, source }];
      })
      .sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** Of those of the topics that were promoted in this cluster, and that the user may describe. */
  async promotions(topics: readonly string[]): Promise<Map<string, Promotion>> {
    const configs = await this.atAnyNode((node) =>
      describeConfigsOfTopics(node, topics, [mirrorPromotionConfig], () => {}),
    );
    const promotions = new Map<string, Promotion>();
    for (const [topic, [config]] of configs) {
      const promotion = config?.value ? parsePromotion(config.value) : null;
      if (promotion !== null) promotions.set(topic, promotion);
    }
    return promotions;
  }

  /** The finalized level, or 0 for Kafka. */
  async featureLevel(): Promise<number> {
    const request = {
      clientSoftwareName: mirrorClientId,
      clientSoftwareVersion: "1",
      clusterId: null,
      nodeId: none,
    } as const;
    const { finalizedFeatures } = await this.atAnyNode((node) =>
      node.call("ApiVersions", request, 3),
    );
    return finalizedFeatures.find(({ name }) => name === featureName)?.maxVersionLevel ?? 0;
  }

  reports(): Promise<ReadonlyMap<string, MirrorReport>> {
    return this.network.atCoordinator(mirrorGroup, fetchMirrorReports);
  }

  /** Commits by topic ID, so that a deleted topic is left out instead of retried. */
  async commitReports(reports: readonly TopicReport[]): Promise<void> {
    const topicIds = new Map(reports.map((each) => [each.topic, topicId(each.topicId)]));
    for (let from = 0; from < reports.length; from += reportsPerCommit) {
      const commits = reports.slice(from, from + reportsPerCommit).map(({ topic, report }) => ({
        topic,
        partition: 0,
        offset: -1,
        metadata: JSON.stringify(report),
      }));
      await commitOffsets(this.network, mirrorGroup, commits, { id: "", epoch: -1 }, topicIds);
    }
  }

  configs(
    topics: readonly string[],
    onDenied?: (topic: string) => void,
  ): Promise<ReadonlyMap<string, readonly ConfigEntry[]>> {
    return this.atAnyNode((node) => describeConfigsOfTopics(node, topics, null, onDenied));
  }

  async offsets(
    ids: readonly PartitionId[],
    timestamp: number,
    isolation?: Isolation,
  ): Promise<number[]> {
    const queries = ids.map(({ topic, partition }) => ({ topic, partition, timestamp }));
    return (await listOffsets(this.network, queries, isolation)).map(({ offset }) => offset);
  }

  /** The offsets that a read_committed consumer can read. */
  async ranges(ids: readonly PartitionId[]): Promise<OffsetRange[]> {
    const [starts, ends] = await Promise.all([
      this.offsets(ids, Time.earliest),
      this.offsets(ids, Time.latest, "read_committed"),
    ]);
    return starts.map((start, i) => ({ start, end: elementAt(ends, i) }));
  }

  async range(id: PartitionId): Promise<OffsetRange> {
    return elementAt(await this.ranges([id]), 0);
  }

  /** Yields the batches with records, from this offset or the log start up to the current end. */
  async *batchesFrom(
    { topic, partition }: PartitionId,
    offset: number,
    isolation: Isolation = "read_committed",
    fetchBytes = 2 * 1024 * 1024,
  ) {
    const starts = await this.offsets([{ topic, partition }], Time.earliest);
    const assignment = { topic, partition, from: { offset: Math.max(offset, ...starts) } };
    const options = { untilEnd: true, isolation, fetchBytes };
    yield* new Consumer(this.network, [assignment], options).fetchedBatches();
  }

  /** Returns a Fetch response that starts with the batch at this offset, of whatever kind. */
  fetchOne(id: PartitionId, offset: number) {
    return atLeader(this.network, id, async (node) => {
      const part = { ...id, topicId: noTopicId, offset, epoch: -1 };
      const limits = { maxWaitMs: 0, maxBytes: 1, partitionBytes: 1 };
      const [fetched] = await fetchBatches(node, [part], limits);
      const response = checkResult(node, fetched?.response, `cannot read ${keyOf(id)}`);
      return { ...response, records: response.records ?? noBytes };
    });
  }

  atAnyNode<T>(use: (node: Endpoint) => Promise<T>): Promise<T> {
    return this.network.withRetries(async () => use(await this.network.any()));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.network.close();
  }
}

export function partitionsOf({ name, partitions }: TopicMetadata): PartitionId[] {
  return partitions.map(({ partition }) => ({ topic: name, partition }));
}

export interface FetchPart extends PartitionId {
  /** `noTopicId` for a source older than Kafka 2.8. */
  readonly topicId: string;
  readonly offset: number;
  /** The leader epoch in which the records below `offset` were last seen, or -1 (KIP-595). */
  readonly epoch: number;
}

/** Fetches committed batches. Earlier parts have precedence when the response is full. */
export async function fetchBatches<P extends FetchPart>(
  node: Endpoint,
  parts: readonly P[],
  limits: {
    readonly maxWaitMs: number;
    readonly maxBytes: number;
    readonly partitionBytes: number;
  },
) {
  const version = Math.min(
    node.newestVersion("Fetch"),
    parts.some((part) => part.topicId === noTopicId) ? 12 : 13,
  );
  const partitionOf = ({ partition, offset, epoch }: P) =>
    ({
      partition: partitionIndex(partition),
      currentLeaderEpoch: none,
      fetchOffset: offsetOf(offset),
      lastFetchedEpoch: version < 12 || epoch < 0 ? none : leaderEpoch(epoch),
      logStartOffset: none,
      partitionMaxBytes: limits.partitionBytes,
      replicaDirectoryId: noTopicId,
      highWatermark: null,
    }) as const;
  const topics: {
    topic: string;
    topicId: TopicId;
    partitions: ReturnType<typeof partitionOf>[];
  }[] = [];
  for (const part of parts) {
    if (topics.at(-1)?.topic !== part.topic)
      topics.push({ topic: part.topic, topicId: topicId(part.topicId), partitions: [] });
    topics.at(-1)?.partitions.push(partitionOf(part));
  }
  const request = {
    clusterId: null,
    replicaId: none,
    replicaState: { replicaId: none, replicaEpoch: -1 },
    maxWaitMs: limits.maxWaitMs,
    minBytes: 1,
    maxBytes: limits.maxBytes,
    isolationLevel: IsolationLevel.read_committed,
    sessionId: 0,
    sessionEpoch: -1,
    topics,
    forgottenTopicsData: [],
    rackId: "",
    key: null,
    keys: [],
    keyLast: 0,
  } as const;
  const { errorCode, responses } = await node.call("Fetch", request, version);
  if (errorCode !== 0) throw new KafkaError(errorCode, "fetch");
  const byKey = new Map(
    parts.map((part) => [`${version < 13 ? part.topic : part.topicId}/${part.partition}`, part]),
  );
  return responses.flatMap(({ topic, topicId: id, partitions }) =>
    partitions.flatMap((response) => {
      const part = byKey.get(`${version < 13 ? topic : id}/${response.partitionIndex}`);
      return part === undefined ? [] : [{ part, response }];
    }),
  );
}

const appendTimeoutMs = 10_000;

interface MirroredBatch extends PartitionId {
  readonly topicId: string;
  readonly batch: Uint8Array;
}

/**
 * Returns each batch's error, or null. A request has one batch per entry, so a partition may appear
 * many times. Once a batch fails, the later ones of its partition miss their offsets and fail too.
 */
export async function appendBatches(
  node: Endpoint,
  batches: readonly MirroredBatch[],
): Promise<(KafkaError | null)[]> {
  const topics: {
    name: string;
    topicId: TopicId;
    partitions: { index: PartitionIndex; records: Uint8Array }[];
  }[] = [];
  for (const { topic, topicId: id, partition, batch } of batches) {
    if (topics.at(-1)?.name !== topic)
      topics.push({ name: topic, topicId: topicId(id), partitions: [] });
    topics.at(-1)?.partitions.push({ index: partitionIndex(partition), records: batch });
  }
  const request = {
    transactionalId: null,
    conditions: [],
    trackedJobs: [],
    acks: -1,
    timeoutMs: appendTimeoutMs,
    topics,
  };
  const results = (await node.call("Produce", request, 13)).topics.flatMap(
    (each) => each.partitions,
  );
  return batches.map((_, i) => {
    const { errorCode, errorMessage } = elementAt(results, i);
    return errorCode === 0 ? null : new KafkaError(errorCode, "the destination", errorMessage);
  });
}

/** Runs `use` on every element, a few at a time. After the first failure, no more are started. */
export async function forEachConcurrently<T>(
  elements: Iterable<T>,
  use: (element: T) => Promise<unknown>,
  concurrency = 16,
): Promise<void> {
  const queue = [...elements].reverse();
  const run = async (): Promise<void> => {
    for (let next = queue.pop(); next !== undefined; next = queue.pop())
      await use(next).catch((error: unknown) => {
        queue.length = 0;
        throw error;
      });
  };
  await Promise.all(Array.from({ length: concurrency }, run));
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** For a change that a second mirror has made first. */
export function ignoring(code: number): (error: unknown) => void {
  return (error) => {
    if (!(error instanceof KafkaError && error.code === code)) throw error;
  };
}
