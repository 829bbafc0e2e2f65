// Limits the array elements of a request, which determine its memory and its time on the data
// thread: four bytes on the wire can become several objects and an error message.

import {
  namedElementWeight,
  requestElementBytes,
  requestElementsMax,
} from "../../../base/limits.ts";
import type { Broker } from "../../../core/broker/broker.ts";

/** The estimate of a connection's memory covers this many elements. */
const unchargedElements = 12;

/**
 * A request may name every topic and partition twice, as a fetch does that replaces its session's
 * partitions. An admin change may not. No request's elements may take over half of the pool.
 */
export function elementsMaxOf({ access, budgets, image }: Broker, apiKey: number): number {
  const existing = namedElementWeight * image.topicCount + image.partitionCount;
  return Math.min(
    requestElementsMax + (access.ruleOf({ apiKey }).isAudited ? 0 : 2 * existing),
    Math.floor(budgets.requests.capacity / 2 / requestElementBytes),
  );
}

export function bytesOfElements(count: number): number {
  return Math.max(0, count - unchargedElements) * requestElementBytes;
}
