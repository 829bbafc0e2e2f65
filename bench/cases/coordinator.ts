// Measures the partitions that a dedicated coordinator and a default node lead on slow disks.

import type { Options } from "../harness/options.ts";
import { compare } from "../harness/rounds.ts";
import { comparePartitions } from "../striping/coordinators.ts";

export const diskBytesPerSecond = 5e6;

export async function benchCoordinator(options: Options): Promise<void> {
  const measure = async () => {
    const storageNodes = options.quick ? 3 : options.nodes - 1;
    const { figures, isMeasured } = await comparePartitions(diskBytesPerSecond, storageNodes);
    if (!isMeasured) throw new Error("no load stayed within the p99 limit");
    return figures;
  };
  // One round is a whole search.
  await compare([{ name: "pyralog", measure }], { ...options, pairs: 1 });
}
