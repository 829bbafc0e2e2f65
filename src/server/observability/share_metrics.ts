// Share groups, as the leaders of their partitions see them. Sum a metric over the nodes.

import { topicMetricsMax } from "../../base/limits.ts";
import { AcknowledgeType } from "../../contracts/log/share.ts";
import type { Broker } from "../../core/broker/broker.ts";
import {
  counter,
  gauge,
  groupLabelOf,
  type Metric,
  type MetricSources,
  type Sample,
} from "./metric_sources.ts";

export function shareMetrics({ broker }: MetricSources): Metric[] {
  const { shares } = broker;
  const acknowledged = () =>
    Object.entries(AcknowledgeType).map(
      ([name, type]): Sample => [name, shares.acknowledgedCounts[type] ?? 0],
    );
  return [
    gauge(
      "share_records",
      "Unfinished records of the share groups that use this node's partitions.",
      () => recordsOf(broker),
      "group",
      "topic",
      "state",
    ),
    gauge("share_sessions", "Open share sessions.", () => shares.sessions.size),
    counter(
      "share_deliveries_total",
      "Records that share consumers acquired.",
      () => shares.fetches.stats.delivered,
    ),
    counter(
      "share_redeliveries_total",
      "Those that had been delivered before.",
      () => shares.fetches.stats.redelivered,
    ),
    counter(
      "share_acknowledgments_total",
      "Records that share consumers acknowledged.",
      acknowledged,
      "type",
    ),
    counter(
      "share_locks_expired_total",
      "Records whose lock expired.",
      () => shares.loaded.expiredCount,
    ),
    counter(
      "share_dead_letters_total",
      "Dead letters that were committed.",
      () => shares.deadLetters.writtenCount,
    ),
  ];
}

/** Samples with equal labels are added up. */
function* recordsOf({ shares, image, partitions }: Broker): Iterable<Sample> {
  const series = new Set<string>();
  const labels = new Map<string, string>();
  for (const { group: id, slot, state } of shares.loaded.all()) {
    const group = labels.get(id) ?? groupLabelOf(id);
    labels.set(id, group);
    const topic = image.slotTopic(slot)?.name;
    if (state === null || topic === undefined) continue;
    if (!series.has(`${topic}/${group}`) && series.size >= topicMetricsMax) continue;
    series.add(`${topic}/${group}`);
    const counts = {
      waiting: state.countAvailable(partitions.logStartOf(slot), partitions.highWatermarkOf(slot)),
      "in-flight": state.inFlightCount,
      archiving: state.archivingCount,
    };
    for (const [name, count] of Object.entries(counts)) yield [group, topic, name, count];
  }
}
