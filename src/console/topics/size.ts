// The storage use of a topic.

import { usePolled } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { sum } from "../ui/format.ts";

/** A row that scrolls out of view within this time sends no request. */
const delayMs = 150;

/** In bytes. `local` counts every reachable replica, and `remote` is null without tiered storage. */
export function useTopicSize(topic: string, intervalMs: number) {
  const load = async (signal: AbortSignal) => {
    await new Promise((resolve) => setTimeout(resolve, delayMs));
    const { nodes, remote, problems } = await request(
      "GET /v1/topics/:topic/storage",
      { params: { topic } },
      signal,
    );
    return {
      local: nodes.length === 0 ? null : sum(nodes, (node) => node.topicBytes),
      remote: remote.length === 0 ? null : sum(remote, (partition) => partition.remoteBytes),
      problems,
    };
  };
  return usePolled(["size", topic], load, intervalMs).data;
}
