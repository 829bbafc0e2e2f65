// Routes the requests with which the client clears and deletes queues, and counts what a trim would remove.

import type { RemovalHost } from "../../admin/admin.ts";
import { listAvailableOffsets, Time } from "../consumer/offsets.ts";
import { KafkaError, UnreachableError } from "../errors.ts";
import { gapsOf, type Network } from "../network/network.ts";
import { jobHostOf } from "../queue/queue_jobs.ts";

export function removalHostOf(
  network: Network,
  deletions: Pick<RemovalHost, "deleteTopic" | "deleteGroup">,
): RemovalHost {
  const jobs = jobHostOf(network);
  return {
    ...jobs,
    ...deletions,
    partitionCount(topic) {
      network.invalidate(topic);
      return jobs.partitionCount(topic);
    },
    eachNode: (use) => network.eachNode(use),
    atCoordinator: (group, use) => network.atCoordinator(group, use),
    atController: (use) => network.atController(use),
    isRequestError: (error) => error instanceof KafkaError || error instanceof UnreachableError,
    async logsOf(topic, partitions) {
      const metadata = await network.topic(topic);
      const offsetsAt = (timestamp: number) =>
        listAvailableOffsets(
          network,
          partitions.map((partition) => ({ topic, partition, timestamp })),
          "read_uncommitted",
        );
      const [starts, ends] = await Promise.all([offsetsAt(Time.earliest), offsetsAt(Time.latest)]);
      return partitions.flatMap((partition, i) => {
        const start = starts[i]?.offset;
        const end = ends[i]?.offset;
        if (start === undefined || end === undefined) return [];
        return { partition, start, end, gaps: gapsOf(metadata, partition) };
      });
    },
  };
}
