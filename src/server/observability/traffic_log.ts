// The traffic of the last minutes: this node's own samples, and copies of those of two other nodes, so
// that the charts keep the past of a node that dies (ADR 162).

import { setTimeout as sleep } from "node:timers/promises";
import type {
  DescribeTrafficRequest,
  DescribeTrafficResponse,
} from "../../../proto/kafka/1010_describe_traffic.ts";
import type { NodeId, TopicId } from "../../base/ids.ts";
import { isOffline } from "../../contracts/host/commands.ts";
import {
  type Caller,
  internalCaller,
  type LatencyHistogram,
} from "../../contracts/host/node_contract.ts";
import {
  historyMs,
  type RecentTraffic,
  sampleIntervalMs,
  type TopicRates,
  type TrafficCopy,
  type TrafficSample,
} from "../../contracts/operations/recent_activity.ts";
import type { Broker } from "../../core/broker/broker.ts";
import type { ClusterImage } from "../../core/metadata/metadata.ts";
import { topicHistoriesMax } from "../../limits/limits.ts";
import { scaleToLimit } from "../../limits/memory_plan.ts";

/** Sends a request to a peer. The result has no body if the request failed. */
type SendToPeer = (
  node: NodeId,
  request: {
    api: "DescribeTraffic";
    body: DescribeTrafficRequest;
    caller: Caller;
    signal: AbortSignal;
  },
) => Promise<{ readonly kind: string; readonly body?: DescribeTrafficResponse } | undefined>;

const copyDelayMs = 500;
const copyTimeoutMs = 2000;
/** With two, the last node of three has the past of the whole cluster. */
const copiedNodeCount = 2;
/** A peer that has missed more samples than this does without the older ones. */
const samplesPerCopyMax = 2;
const idle: TopicRates = { recordsPerSecond: 0, bytesInPerSecond: 0, bytesOutPerSecond: 0 };

interface Entry {
  readonly node: NodeId;
  readonly sample: TrafficSample;
  /** The busiest topics. `rates` has the three fields of `TopicRates` for each. */
  readonly topicIds: readonly TopicId[];
  readonly rates: Float32Array;
}

export class TrafficLog implements RecentTraffic {
  readonly #broker: Broker;
  /** The entries of each node are in the order of their times. */
  #entries: Entry[] = [];
  /** The rates of all topics that had traffic in the last interval. */
  #latest = new Map<TopicId, TopicRates>();
  /** The broker's clock at the last sample. */
  #sampledAt: number | null = null;

  constructor(broker: Broker) {
    this.#broker = broker;
  }

  /** Adds a sample of this node. */
  sample(timeMs: number, { count, buckets }: LatencyHistogram): void {
    const { topicCounts, settings, now } = this.#broker;
    this.#latest = new Map();
    for (const [{ id }, increase] of topicCounts.takeIncreases())
      this.#latest.set(id, this.#ratesSinceSample(increase));
    this.#sampledAt = now;
    // An entry is in the future if the wall clock was set back. A peer's clock may be a little ahead.
    this.#entries = this.#entries.filter(({ node, sample }) => {
      const ageMs = timeMs - sample.timeMs;
      return ageMs <= historyMs && ageMs > (node === settings.nodeId ? 0 : -historyMs);
    });
    const sample = { timeMs, ...topicCounts.total, produceCount: count, produceLatency: buckets };
    this.#add(settings.nodeId, sample, [...this.#latest]);
  }

  #ratesSinceSample(increase: ReturnType<Broker["topicCounts"]["increaseOf"]>): TopicRates {
    const { now } = this.#broker;
    const seconds = Math.max(1000, now - (this.#sampledAt ?? now - sampleIntervalMs)) / 1000;
    return {
      recordsPerSecond: increase.producedRecords / seconds,
      bytesInPerSecond: increase.producedBytes / seconds,
      bytesOutPerSecond: increase.fetchedBytes / seconds,
    };
  }

  /** Copies the samples that the next nodes in the ring have taken since the last copy. */
  async copyPeers(send: SendToPeer): Promise<void> {
    const { image, settings } = this.#broker;
    const copy = async (node: NodeId): Promise<void> => {
      // The nodes sample at the same time, so the peer needs a moment to take its sample.
      await sleep(copyDelayMs, undefined, { ref: false });
      const result = await send(node, {
        api: "DescribeTraffic",
        body: { includeHistory: false, copyAfterMs: this.#newestOf(node) },
        caller: internalCaller,
        signal: AbortSignal.timeout(copyTimeoutMs),
      });
      for (const { topics, ...sample } of result?.body?.copies ?? []) {
        if (sample.timeMs <= this.#newestOf(node)) continue;
        // The image's own string for an ID takes no further memory.
        const known = topics.flatMap(({ topicId, ...rates }) => {
          const topic = image.topicById(topicId);
          return topic === undefined ? [] : [[topic.id, rates] as const];
        });
        this.#add(node, sample, known);
      }
    };
    await Promise.all(successorsOf(image, settings.nodeId).map(copy));
  }

  #newestOf(node: NodeId): number {
    return this.#entries.findLast((each) => each.node === node)?.sample.timeMs ?? 0;
  }

  #add(node: NodeId, sample: TrafficSample, topics: (readonly [TopicId, TopicRates])[]): void {
    const bytesOf = (rates: TopicRates) => rates.bytesInPerSecond + rates.bytesOutPerSecond;
    const busiest = topics
      .sort(([, a], [, b]) => bytesOf(b) - bytesOf(a))
      .slice(0, scaleToLimit(topicHistoriesMax, this.#broker.image.settings.memory));
    const rates = busiest.flatMap(([, each]) => [
      each.recordsPerSecond,
      each.bytesInPerSecond,
      each.bytesOutPerSecond,
    ]);
    const topicIds = busiest.map(([id]) => id);
    this.#entries.push({ node, sample, topicIds, rates: new Float32Array(rates) });
  }

  samples(): (TrafficSample & { readonly node: NodeId })[] {
    return this.#entries.map(({ node, sample }) => ({ node, ...sample }));
  }

  copiesAfter(timeMs: number): TrafficCopy[] {
    return this.#entries
      .filter(({ node, sample }) => node === this.#broker.settings.nodeId && sample.timeMs > timeMs)
      .slice(-samplesPerCopyMax)
      .map((entry) => ({
        ...entry.sample,
        topics: entry.topicIds.map((topicId, index) => ({ topicId, ...ratesAt(entry, index) })),
      }));
  }

  /**
   * The rates of the last sample. A node that has since gone offline takes its share of them along, so
   * the traffic that this node has taken over counts before the next sample.
   */
  ratesOf(topicId: TopicId): TopicRates {
    const { image, topicCounts } = this.#broker;
    const latest = this.#latest.get(topicId) ?? idle;
    const hasOfflineNode = [...image.nodes()].some(({ state }) => isOffline(state));
    const topic = hasOfflineNode ? image.topicById(topicId) : undefined;
    if (topic === undefined) return latest;
    const current = this.#ratesSinceSample(topicCounts.increaseOf(topic));
    return current.recordsPerSecond > latest.recordsPerSecond ? current : latest;
  }

  historyOf(topicId: TopicId) {
    return this.#entries.map((entry) => {
      const index = entry.topicIds.indexOf(topicId);
      const rates = index < 0 ? idle : ratesAt(entry, index);
      return { node: entry.node, timeMs: entry.sample.timeMs, ...rates };
    });
  }
}

function ratesAt({ rates }: Entry, index: number): TopicRates {
  const [recordsPerSecond = 0, bytesInPerSecond = 0, bytesOutPerSecond = 0] = rates.subarray(
    3 * index,
  );
  return { recordsPerSecond, bytesInPerSecond, bytesOutPerSecond };
}

/** The ring takes one node from each machine in turn, so that a copy outlives its source's machine. */
function successorsOf(image: ClusterImage, self: NodeId): NodeId[] {
  const online = [...image.nodes()]
    .filter(({ node, state }) => node === self || !isOffline(state))
    .sort((a, b) => a.node - b.node);
  const ring = [...Map.groupBy(online, ({ machine }) => machine).values()]
    .flatMap((nodes) => nodes.map(({ node }, rank) => ({ node, rank })))
    .sort((a, b) => a.rank - b.rank)
    .map(({ node }) => node);
  const index = ring.indexOf(self);
  if (index < 0) return [];
  return [...ring.slice(index + 1), ...ring.slice(0, index)].slice(0, copiedNodeCount);
}
