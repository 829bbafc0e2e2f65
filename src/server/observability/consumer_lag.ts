// Consumer lag. A group's coordinator reports it, and samples the offsets during the scrape.

import { sampleGroups } from "./group_sampler.ts";
import {
  groupGauge,
  groupLabelOf,
  type Metric,
  type MetricSources,
  type Sample,
} from "./metric_sources.ts";

export function consumerLagMetrics(sources: MetricSources): Metric[] {
  const help =
    "Retained offsets after a group's committed offsets, summed over a topic. Absent while a leader does not respond.";
  return [groupGauge("consumer_group_lag", help, () => lagsOf(sources))];
}

async function lagsOf({ broker, request }: MetricSources): Promise<Sample[]> {
  const samples: Sample[] = [];
  for (const [group, { offsets }] of await sampleGroups(broker, request)) {
    const label = groupLabelOf(group.id);
    for (const [topic, partitions] of Map.groupBy(offsets, (each) => each.topic)) {
      let sum = 0;
      for (const { offset, end = Number.NaN } of partitions) sum += Math.max(0, end - offset);
      if (!Number.isNaN(sum)) samples.push([label, topic, sum]);
    }
  }
  return samples;
}
