// Consumer lag. A group's coordinator reports it, and samples the offsets during the scrape.

import { committedOffsets, sampleGroups } from "./group_sampler.ts";
import {
  groupGauge,
  groupLabelOf,
  type Metric,
  type MetricSources,
  type Sample,
} from "./metric_sources.ts";
import { UnreadAges, type UnreadSeries } from "./unread_ages.ts";
import { countUsed, noGaps } from "../../contracts/operations/offset_gaps.ts";

export function consumerLagMetrics(sources: MetricSources): Metric[] {
  const help =
    "Offsets after a group's committed offsets, summed over a topic. Absent while a leader does not respond.";
  const ages = new UnreadAges(sources.broker, sources.request);
  return [
    groupGauge("consumer_group_lag", help, () => lagsOf(sources)),
    groupGauge(
      "consumer_group_lag_seconds",
      "The age of the oldest record of a topic after a group's committed offsets, by its timestamp.",
      () => ages.sample(unreadOf(sources)),
    ),
  ];
}

function unreadOf({ broker }: MetricSources): UnreadSeries[] {
  return committedOffsets(broker).flatMap(({ group, offsets }) => {
    const label = groupLabelOf(group.id);
    const byTopic = Map.groupBy(offsets, ({ topic }) => topic);
    return Array.from(byTopic, ([topic, positions]) => ({ group: label, topic, positions }));
  });
}

async function lagsOf({ broker, request }: MetricSources): Promise<Sample[]> {
  const samples: Sample[] = [];
  for (const [group, { offsets }] of await sampleGroups(broker, request)) {
    const label = groupLabelOf(group.id);
    for (const [topic, partitions] of Map.groupBy(offsets, (each) => each.topic)) {
      let sum = 0;
      for (const { offset, end = Number.NaN, gaps = noGaps, deletedCount = 0 } of partitions)
        sum += deletedCount + countUsed(gaps, offset, end);
      if (!Number.isNaN(sum)) samples.push([label, topic, sum]);
    }
  }
  return samples;
}
