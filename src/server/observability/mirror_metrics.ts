// The progress of `pyralog mirror`, from its reports. Only the coordinator of its group has these.

import type { Broker } from "../../core/broker/broker.ts";
import { topicMetricsMax } from "../../limits/limits.ts";
import { partitionIndex } from "../../base/ids.ts";
import {
  isSkipped,
  mirrorGroup,
  type MirrorStatus,
  mirrorStatusOf,
  parseMirrorReport,
} from "../../contracts/operations/mirror.ts";
import { gauge, type Metric, type MetricSources } from "./metric_sources.ts";

export function mirrorMetrics({ broker }: MetricSources): Metric[] {
  // A scrape collects all metrics in one turn, so they can share the parsed reports.
  let statuses: MirrorStatus[] | null = null;
  const current = (): MirrorStatus[] => {
    queueMicrotask(() => (statuses = null));
    return (statuses ??= statusesOf(broker));
  };
  const byTopic = (name: string, help: string, valueOf: (status: MirrorStatus) => number) =>
    gauge(name, help, () => current().map((each) => [each.topic, valueOf(each)]), "topic");
  return [
    byTopic(
      "mirror_lag",
      "Offsets of the source that a mirrored topic lacks.",
      ({ lag }) => lag ?? 0,
    ),
    byTopic(
      "mirror_lag_seconds",
      "Time since a mirrored topic had every record of its source. Grows while the mirror is down.",
      ({ lagMs }) => (lagMs ?? 0) / 1000,
    ),
    byTopic(
      "mirror_stopped_partitions",
      "Mirrored partitions that cannot continue without an operator.",
      ({ stoppedPartitions }) => stoppedPartitions,
    ),
  ];
}

/** With too many topics, those that are furthest behind. */
function statusesOf({ groups, image, wall }: Broker): MirrorStatus[] {
  const statuses: MirrorStatus[] = [];
  for (const shard of groups.loadedShards)
    for (const [topic, partitions] of shard.allCommitted(mirrorGroup)) {
      const report = parseMirrorReport(partitions.get(partitionIndex(0))?.metadata);
      if (report === null) continue;
      // A first copy counts from its start, so that the alert fires if it never ends.
      if (image.topicByName(topic)?.isMirrored === true || isSkipped(report, wall))
        statuses.push(
          mirrorStatusOf(topic, "", { ...report, isFirstCopy: false, error: null }, wall),
        );
    }
  return statuses.sort((a, b) => (b.lagMs ?? 0) - (a.lagMs ?? 0)).slice(0, topicMetricsMax);
}
