// Consumer lag. A group's coordinator reports it, and samples the offsets during the scrape.

import { Gauge } from "prom-client";
import { NameMap } from "../../base/name_map.ts";
import { sampleGroups } from "./group_sampler.ts";
import { groupLabelOf, type MetricSources } from "./metric_sources.ts";

export function consumerLagMetrics({ broker, request }: MetricSources): Gauge[] {
  const lag = new Gauge({
    name: "pyralog_consumer_group_lag",
    help: "Retained offsets after a group's committed offsets, summed over a topic. Absent while a leader does not respond.",
    labelNames: ["group", "topic"],
    registers: [],
    async collect() {
      const samples = await sampleGroups(broker, request);
      this.reset();
      for (const [group, { offsets }] of samples) {
        const label = groupLabelOf(group);
        for (const [topic, partitions] of NameMap.groupBy(offsets, (each) => each.topic)) {
          let sum = 0;
          for (const { offset, end = Number.NaN } of partitions) sum += Math.max(0, end - offset);
          if (!Number.isNaN(sum)) this.set({ group: label, topic }, sum);
        }
      }
    },
  });
  return [lag];
}
