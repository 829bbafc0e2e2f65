// Finds import cycles between files and between modules. Type-only imports count, because they tie
// files together for a reader just as much.

import { importedPaths, moduleOf } from "./modules.ts";

/** Like `moduleOf`, but each folder and top-level file of src/server and src/api is its own module. */
export function submoduleOf(path: string): string {
  return /^src\/(server|api)\//.test(path) ? path.split("/", 3).join("/") : moduleOf(path);
}

/** For each importer, what it imports and the file that does so. */
type Graph = Map<string, Map<string, string>>;

/** Returns the shortest cycle through `start` as a list of nodes, or null. */
function shortestCycle(graph: Graph, start: string): readonly string[] | null {
  const routes = new Map([[start, [start]]]);
  for (const [node, route] of routes) {
    for (const next of graph.get(node)?.keys() ?? []) {
      if (next === start) return route;
      if (!routes.has(next)) routes.set(next, [...route, next]);
    }
  }
  return null;
}

/** Describes the cycles among `sources` (text by path), after grouping the files with `groupOf`. */
export function findCycles(
  sources: ReadonlyMap<string, string>,
  groupOf = (path: string): string => path,
): readonly string[] {
  const graph: Graph = new Map();
  for (const [path, text] of sources) {
    const from = groupOf(path);
    const edges = graph.get(from) ?? new Map<string, string>();
    graph.set(from, edges);
    for (const target of importedPaths(path, text)) {
      if (groupOf(target) !== from) edges.set(groupOf(target), `${path} imports ${target}`);
    }
  }
  const cycles = new Map<string, string>();
  for (const start of graph.keys()) {
    const nodes = shortestCycle(graph, start);
    if (nodes === null) continue;
    const imports = nodes.map((node, index) => graph.get(node)?.get(nodes[index + 1] ?? start));
    cycles.set(nodes.toSorted().join(), imports.join("; "));
  }
  return [...cycles.values()];
}
