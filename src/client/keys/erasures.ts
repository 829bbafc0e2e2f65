// Routes the requests of an erasure, whose rules are in src/admin/erasures.ts.

import type { ErasureHost } from "../../admin/admin.ts";
import type { Admin } from "../admin/admin.ts";
import { atLeader } from "../consumer/offsets.ts";
import { UsageError } from "../errors.ts";
import type { Network } from "../network/network.ts";
import { defaultDeliveryTimeoutMs } from "../producer/producer_options.ts";
import type { ConditionalWrites } from "./conditional_writes.ts";

interface Host {
  readonly network: Network;
  readonly admin: Admin;
  readonly conditional: ConditionalWrites;
}

export function erasureHostOf({ network, admin, conditional }: Host, topic: string): ErasureHost {
  return {
    topic,
    waitMs: defaultDeliveryTimeoutMs,
    partitionCount: async () => (await network.topic(topic)).partitions.length,
    atAnyNode: (use) => network.withRetries(async () => use(await network.any())),
    atLeader: (partition, use) =>
      atLeader(network, { topic, partition }, (leader) => {
        if (leader.newestVersion("DescribeErasures") >= 0) return use(leader);
        throw new UsageError(
          `${leader.address} cannot erase keys; use Pyralog 0.11.0 or later, and finalize its upgrade`,
        );
      }),
    atDelayLeader: (use) => admin.delays.atLeader(topic, use),
    appendMarkers: (partition, keys) =>
      Promise.all(keys.map((key) => conditional.sendMarker({ topic, partition }, key))),
  };
}
