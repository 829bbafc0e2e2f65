// The config rules of a topic whose keys can be erased that depend on its earlier configs (ADR 415).

import { keyErasureConfig } from "../../../contracts/operations/keys.ts";
import type { ClusterImage } from "../image/image.ts";

/** Returns why the topic cannot have the configs `after`, or null. */
export function validateErasureChange(
  image: ClusterImage,
  name: string,
  after: ReadonlyMap<string, string>,
): string | null {
  const wasErasable = image.topicByName(name)?.configs.isErasable === true;
  return wasErasable && !image.configs.topicConfigs(after).isErasable
    ? `${keyErasureConfig} cannot be turned off, because the topic may hold erasures`
    : null;
}

/** Stores the cleanup policy in the valid configs `after`, so that no default of the brokers can compact the topic. */
export function pinCleanupPolicy(image: ClusterImage, after: Map<string, string>): void {
  if (after.has("cleanup.policy")) return;
  const { isErasable, deletes } = image.configs.topicConfigs(after);
  if (isErasable) after.set("cleanup.policy", deletes ? "delete" : "");
}
