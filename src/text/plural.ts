// Counts in messages.

/** Returns "1 partition" or "2 partitions". */
export function plural(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}

/** Returns "1 topic (orders)" or "2 topics (such as orders)". */
export function pluralWithExample(count: number, noun: string, example: string): string {
  return `${plural(count, noun)} (${count === 1 ? "" : "such as "}${example})`;
}

/** "node 2", or "nodes 1, 2, and 3". */
export function nodeList(nodes: readonly number[]): string {
  const ids = new Intl.ListFormat("en-US").format(nodes.toSorted((a, b) => a - b).map(String));
  return `${nodes.length === 1 ? "node" : "nodes"} ${ids}`;
}
