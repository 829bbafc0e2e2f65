// Detects a request whose partition numbers could have been chosen to collide in a Map or Set.
// JavaScriptCore's hash functions have no secret, and such keys take quadratic time in a handler.
// Names need a `Map` instead, because one user can choose those that another user must send.

import { impossiblePartitionsMax, partitionsMax, topicNameMax } from "../../limits/limits.ts";

/** A request with fewer elements is cheap even if they all collide. */
const elementsMin = 2000;
const topicFields = ["name", "topic", "topicName"];
const partitionField = /^(index|partition(s|Ids?|Index(es)?)?)$/;

/** `elementCount` is the weighted number of array elements in the decoded `request`. */
export function hasCollidingKeys(request: unknown, elementCount: number): boolean {
  if (elementCount < elementsMin) return false;
  // Too few valid partition numbers share a hash.
  const impossible = new Set<number>();
  let repeatedLongNames = 0;
  const visit = (value: unknown, field: string): boolean => {
    if (typeof value === "number") {
      const isImpossible = (value < 0 || value >= partitionsMax) && partitionField.test(field);
      return isImpossible && impossible.add(value).size > impossiblePartitionsMax;
    }
    if (Array.isArray(value)) return value.some((element) => visit(element, field));
    if (typeof value !== "object" || value === null || value instanceof Uint8Array) return false;
    // Handlers compare the topic's name for each of its partitions.
    if (topicFields.some((name) => isTooLong(Reflect.get(value, name))))
      for (const list of Object.values(value))
        if (Array.isArray(list)) repeatedLongNames += list.length;
    if (repeatedLongNames > impossiblePartitionsMax) return true;
    for (const name in value) if (visit(Reflect.get(value, name), name)) return true;
    return false;
  };
  return visit(request, "");
}

function isTooLong(name: unknown): boolean {
  return typeof name === "string" && name.length > topicNameMax;
}
