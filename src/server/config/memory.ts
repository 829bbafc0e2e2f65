// Derives the memory plan from server.memory_limit, or from the memory that the process may use.

import { totalmem } from "node:os";
import { memoryLimitMin, type MemoryPlan, planMemory } from "../../limits/memory_plan.ts";
import { containerMemoryBytes } from "../runtime/cgroup.ts";
import { ConfigError } from "./config_error.ts";
import { type Sections, sizeText } from "./config_keys.ts";

function isContainer(machineBytes: number, containerBytes: number): boolean {
  return containerBytes > 0 && containerBytes < machineBytes;
}

/** Leaves the rest to the page cache, and on a machine also to other processes. */
export function defaultMemoryLimit(
  machineBytes = totalmem(),
  containerBytes = containerMemoryBytes(),
): number {
  return Math.floor(
    isContainer(machineBytes, containerBytes) ? containerBytes * 0.75 : machineBytes / 2,
  );
}

/** Returns the plan of one node on a machine that runs `nodeCount`. */
export function memoryPlanOf({ server, storage }: Sections, nodeCount = 1): MemoryPlan {
  const fixed = {
    staging: storage.cache.max_size,
    remoteCache: storage.remote.cache_size,
  };
  const smallest = planMemory(memoryLimitMin);
  const raised = (
    [
      ["storage.cache.max_size", fixed.staging ?? 0, smallest.staging],
      ["storage.remote.cache_size", fixed.remoteCache ?? 0, smallest.pools.remoteCache],
    ] as const
  ).filter(([, bytes, includedBytes]) => bytes > includedBytes);
  const extraBytes = raised.reduce((sum, [, bytes, included]) => sum + bytes - included, 0);
  const neededBytes = memoryLimitMin + Math.ceil((extraBytes * 8) / 7);
  const limit = server.memory_limit ?? Math.max(nodeCount * neededBytes, defaultMemoryLimit());
  if (limit >= nodeCount * neededBytes) return planMemory(Math.floor(limit / nodeCount), fixed);
  const causes = [
    ...(nodeCount > 1 ? [`server.nodes = ${nodeCount}`] : []),
    ...raised.map(([name, bytes]) => `${name} = ${sizeText(bytes)}`),
  ];
  const needed = `${Math.ceil((nodeCount * neededBytes) / 1e6)}MB`;
  throw new ConfigError(
    `server.memory_limit = ${sizeText(limit)} is too small for ${causes.join(" and ")}; raise it to ${needed}, or lower ${causes.length > 1 ? "those settings" : "that setting"}`,
  );
}

/** Returns a warning if the nodes of this machine may together use more memory than it has. */
export function memoryWarningOf(
  { server }: Sections,
  nodeCount: number,
  plan: MemoryPlan,
  machineBytes = totalmem(),
  containerBytes = containerMemoryBytes(),
): string | null {
  const [place, bytes] = isContainer(machineBytes, containerBytes)
    ? ["container", containerBytes]
    : ["machine", machineBytes];
  const limit = server.memory_limit ?? nodeCount * plan.limit;
  if (limit <= bytes) return null;
  const megabytes = (size: number): string => `${Math.floor(size / 1e6)} MB`;
  const nodes = nodeCount > 1 ? ` for ${nodeCount} nodes` : "";
  const lower = nodeCount > 1 ? "server.nodes or the cache sizes" : "the cache sizes";
  const [subject, remedy] =
    server.memory_limit === null
      ? ["the smallest possible server.memory_limit", `lower ${lower}`]
      : ["server.memory_limit", "lower it"];
  return `${subject} (${megabytes(limit)}${nodes}) exceeds this ${place}'s memory (${megabytes(bytes)}), so the kernel may kill a node under load; ${remedy}, or add memory`;
}
