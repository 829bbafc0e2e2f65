// Lists topics a slice per turn of the event loop, so that their number does not stall the data thread.

import { setImmediate } from "node:timers/promises";
import { isInternal } from "../../contracts/log/internal_topics.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { Session } from "./session.ts";

interface TopicQuery {
  readonly prefix?: string | undefined;
  /** Only names above this one. */
  readonly cursor?: string | undefined;
  /** The listing stops once it has more topics than this. */
  readonly limit?: number;
  readonly isWanted?: (topic: Topic) => boolean;
}

/** Whether listings include the topic by default. */
export function isUserTopic({ name, isUnlisted }: Topic): boolean {
  return !isInternal(name, isUnlisted);
}

/** Returns the topics that the caller may describe, ordered by name. */
export async function listTopics(
  session: Session,
  { prefix = "", cursor = "", limit = Infinity, isWanted = () => true }: TopicQuery = {},
): Promise<readonly Topic[]> {
  const found: Topic[] = [];
  for (let from = cursor > prefix ? cursor : prefix; ; await setImmediate()) {
    const { topics, next } = await session.request("ListTopics", { from });
    for (const topic of topics)
      if (topic.name.startsWith(prefix) && topic.name > cursor && isWanted(topic))
        found.push(topic);
    if (next === null || !next.startsWith(prefix) || found.length > limit) return found;
    from = next;
  }
}
