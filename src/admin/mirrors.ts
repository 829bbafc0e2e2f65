// The mirrored topics of a cluster, and what `pyralog mirror` has reported about them.

import {
  mirrorGroup,
  type MirrorReport,
  mirrorSourceConfig,
  parseMirrorReport,
} from "../contracts/operations/mirror.ts";
import type { Endpoint } from "./endpoint.ts";
import { fetchCommits } from "./groups.ts";
import { describeConfigsOfTopics } from "./configs.ts";

/** Returns CLUSTER_ID/TOPIC_ID of the source, for those of the topics that are mirrored. */
export async function describeMirrorSources(
  node: Endpoint,
  topics: readonly string[],
): Promise<Map<string, string>> {
  const sources = new Map<string, string>();
  for (const [topic, [config]] of await describeConfigsOfTopics(node, topics, [mirrorSourceConfig]))
    if (config?.value) sources.set(topic, config.value);
  return sources;
}

/** By topic. `node` is the coordinator of `mirrorGroup`. */
export async function fetchMirrorReports(node: Endpoint): Promise<Map<string, MirrorReport>> {
  const reports = new Map<string, MirrorReport>();
  for (const { topic, metadata } of await fetchCommits(node, mirrorGroup)) {
    const report = parseMirrorReport(metadata);
    if (report !== null) reports.set(topic, report);
  }
  return reports;
}
