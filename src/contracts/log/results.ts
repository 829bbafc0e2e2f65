// The results of the queues on topic T are stored in the only partition of the topic `__pyralog_results.T`
// (ADR 405). Only the address in a job's outcome finds its result, so the format is not public.

const prefix = "__pyralog_results.";

export function resultsTopicOf(topic: string): string {
  return prefix + topic;
}

/** The topic whose results this one has, or null for any other name. */
export function jobsTopicOf(name: string): string | null {
  return name.startsWith(prefix) ? name.slice(prefix.length) : null;
}

/** Of a results topic: the groups that have written to it, each encoded as a URI component. */
export const resultGroupsConfig = "pyralog.result.groups";

export function resultGroupElementOf(group: string): string {
  return encodeURIComponent(group.toWellFormed());
}

/** An operator may have added an element that is not encoded. */
export function resultGroupOf(element: string): string {
  try {
    return decodeURIComponent(element);
  } catch {
    return element;
  }
}

/** Its leader cannot decompress, and an outcome must not outlast its result in a power loss. */
export const fixedResultsConfigs: ReadonlyMap<string, string> = new Map([
  ["cleanup.policy", "delete"],
  ["compression.type", "uncompressed"],
  ["pyralog.durability", "fsync"],
]);
