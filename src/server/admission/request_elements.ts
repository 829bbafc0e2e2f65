// Limits the array elements of a request, which determine its memory and its time on the data
// thread: four bytes on the wire can become several objects and an error message.

import {
  namedElementWeight,
  requestElementBytes,
  requestElementsMax,
} from "../../limits/limits.ts";
import type { Broker } from "../../core/broker/broker.ts";

/** A group or a transactional ID takes at least this much of the `state` pool. */
const stateEntryBytesMin = 512;

/**
 * Besides a fixed number of elements, a request may name everything that exists: each group and
 * transactional ID of this node, and each topic and partition twice, as a fetch does that replaces
 * its session's partitions.
 */
export function elementsMaxOf({ budgets, image }: Pick<Broker, "budgets" | "image">): number {
  const { requests, state } = budgets;
  const fixed = Math.min(requestElementsMax, requests.capacity / requestElementBytes);
  const names = 2 * image.topicCount + state.used / stateEntryBytesMin;
  return Math.floor(fixed + namedElementWeight * names + 2 * image.partitionCount);
}
