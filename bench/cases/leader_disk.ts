// Measures the bytes that a leader's disk writes, as the kernel counts them, when the leader is a
// replica and when it only coordinates.

import { elementAt } from "../../src/base/arrays.ts";
import type { Options } from "../harness/options.ts";
import { compare } from "../harness/rounds.ts";
import { sum } from "../harness/stats.ts";
import { batchOf, connectProducers } from "../load/saturate.ts";
import { LimitedCluster } from "../striping/limited_cluster.ts";
import { recordBytes, recordsPer16k } from "./saturation.ts";

const topic = "leader-disk";
const limits = { diskMegabytes: 2048, diskBytesPerSecond: 0 };
/** Lets the third replica and the preallocation of segments finish. */
const settleMs = 2000;

async function measure(strategy: string, { nodes, quick, count }: Options) {
  await using cluster = await LimitedCluster.start(nodes, limits, { hasDefaultTimeouts: true });
  await cluster.createTopic(topic, 1, strategy);
  const { address } = cluster.operator.cluster.server(1);
  const batch = batchOf(recordsPer16k, recordBytes);
  const batches = Math.ceil((count ?? (quick ? 1e5 : 1e6)) / recordsPer16k);
  const writtenBytes = async () => {
    await Bun.sleep(settleMs);
    return Array.from(cluster.disks.values(), (disk) => disk.writtenBytes());
  };
  const before = await writtenBytes();
  using producers = await connectProducers(address, topic, batch);
  await producers.run(batches);
  const megabytes = (await writtenBytes()).map((bytes, i) => (bytes - elementAt(before, i)) / 1e6);
  const { leader } = elementAt(await cluster.epochs(topic), 0);
  return {
    produced_mb: (batches * batch.length) / 1e6,
    leader_mb: elementAt(megabytes, [...cluster.disks.keys()].indexOf(leader)),
    cluster_mb: sum(megabytes),
  };
}

export async function benchLeaderDisk(options: Options): Promise<void> {
  const sides = ["per_record_coordinator", "per_partition"].map((name) => ({
    name,
    measure: () => measure(name, options),
  }));
  await compare(sides, options);
}
