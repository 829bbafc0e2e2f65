// The waiting records of each topic. Only the leader of its delay topic has these.

import { topicMetricsMax } from "../../limits/limits.ts";
import { counter, gauge, type Metric, type MetricSources } from "./metric_sources.ts";

export function delayMetrics({ broker }: MetricSources): Metric[] {
  // With too many topics, those that are latest and then fullest.
  const statuses = () =>
    broker.delays
      .statuses()
      .filter(({ isLoaded }) => isLoaded)
      .sort((a, b) => b.latenessMs - a.latenessMs || b.bytes - a.bytes)
      .slice(0, topicMetricsMax);
  const byTopic = (valueOf: (status: ReturnType<typeof statuses>[number]) => number) => () =>
    statuses().flatMap((each): [string, number][] =>
      valueOf(each) < 0 ? [] : [[each.topic, valueOf(each)]],
    );
  return [
    gauge(
      "delayed_records",
      "Records that wait for a topic. A schedule counts as one.",
      byTopic(({ count }) => count),
      "topic",
    ),
    gauge(
      "delayed_bytes_ratio",
      "Size of a topic's waiting records, as a share of its pyralog.delay.max.bytes.",
      byTopic(({ bytes, bytesMax }) => bytes / Math.max(1, bytesMax)),
      "topic",
    ),
    gauge(
      "delayed_next_timestamp_seconds",
      "Due time of a topic's next waiting record.",
      byTopic(({ nextDeliverAt }) => nextDeliverAt / 1000),
      "topic",
    ),
    gauge(
      "delayed_lateness_seconds",
      "Time for which a topic's next waiting record has been due.",
      byTopic(({ latenessMs }) => latenessMs / 1000),
      "topic",
    ),
    counter(
      "delayed_deliveries_total",
      "Waiting records that this node has appended to their topic.",
      byTopic(({ deliveredCount }) => deliveredCount),
      "topic",
    ),
  ];
}
