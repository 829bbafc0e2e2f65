// Limits the array elements of a request, which determine its memory and its time on the data
// thread: four bytes on the wire can become several objects and an error message.

import {
  namedElementWeight,
  requestElementBytes,
  requestElementsMax,
} from "../../limits/limits.ts";
import type { Broker } from "../../core/broker/broker.ts";

/** The estimate of a connection's memory covers this many elements. */
const unchargedElements = 12;
/** Each can be an append, which takes several times as long as an element of another request. */
const produceElementsMax = 20_000;

/**
 * A request may name every topic and partition twice, as a fetch does that replaces its session's
 * partitions. An admin change may not. No request's elements may take over half of the pool, or
 * five eighths with its `frameBytes`, because a request that waits cannot always be evicted.
 */
export function elementsMaxOf(
  { access, budgets, image }: Broker,
  apiKey: number,
  frameBytes = 0,
): number {
  const { capacity } = budgets.requests;
  const roomBytes = Math.min(capacity / 2, (capacity * 5) / 8 - frameBytes);
  const { api, isAudited } = access.ruleOf({ apiKey });
  const existing = namedElementWeight * image.topicCount + image.partitionCount;
  return Math.min(
    (api === "Produce" ? produceElementsMax : requestElementsMax) + (isAudited ? 0 : 2 * existing),
    Math.floor(roomBytes / requestElementBytes),
  );
}

export function bytesOfElements(count: number): number {
  return Math.max(0, count - unchargedElements) * requestElementBytes;
}
