// The node's recent past, in memory: its traffic counters and the progress of the groups that it
// coordinates (ADR 88). A group's history starts over when its coordinator changes.

import type { LatencyHistogram } from "../../contracts/host/node_contract.ts";
import {
  type GroupProgress,
  historyMs,
  type RecentActivity,
  sampleIntervalMs,
  type TrafficSample,
} from "../../contracts/operations/recent_activity.ts";
import type { Broker } from "../../core/broker/broker.ts";
import { type ListOffsetsAt, type SampledGroup, sampleGroups } from "./group_sampler.ts";
import { GroupTracker } from "./group_tracker.ts";

export class History implements RecentActivity {
  readonly traffic: TrafficSample[] = [];
  readonly throttleOf: RecentActivity["throttleOf"];
  readonly #broker: Broker;
  #groups = new WeakMap<SampledGroup, GroupTracker>();

  constructor(broker: Broker, throttleOf: RecentActivity["throttleOf"]) {
    this.#broker = broker;
    this.throttleOf = throttleOf;
  }

  /** Whether the wall clock has entered another sample interval. */
  get isDue(): boolean {
    return this.#timeMs !== this.traffic.at(-1)?.timeMs;
  }

  get #timeMs(): number {
    return this.#broker.wall - (this.#broker.wall % sampleIntervalMs);
  }

  async sample({ count, buckets }: LatencyHistogram, request: ListOffsetsAt): Promise<void> {
    const timeMs = this.#timeMs;
    // The wall clock was set back.
    if (timeMs < (this.traffic.at(-1)?.timeMs ?? 0)) this.traffic.length = 0;
    const { total } = this.#broker.topicCounts;
    this.traffic.push({ timeMs, ...total, produceCount: count, produceLatency: buckets });
    while (timeMs - (this.traffic[0]?.timeMs ?? timeMs) > historyMs) this.traffic.shift();

    // The tick that called this may be running at the start of another request.
    await Promise.resolve();
    // The history of a full sample takes up to 18 MB outside the pools.
    const { memory } = this.#broker.image.settings;
    const samples = await sampleGroups(this.#broker, request, memory);
    const previous = this.#groups;
    this.#groups = new WeakMap();
    for (const [group, sample] of samples) {
      const tracker = previous.get(group) ?? new GroupTracker();
      tracker.add(sample, this.#broker.now);
      this.#groups.set(group, tracker);
    }
  }

  progressOf(groupId: string): GroupProgress | null {
    const { groups, now } = this.#broker;
    const group = groups.logOf(groupId)?.shard?.byId.get(groupId);
    if (group === undefined) return null;
    return this.#groups.get(group)?.describe(now, group.membership.epoch) ?? null;
  }
}
