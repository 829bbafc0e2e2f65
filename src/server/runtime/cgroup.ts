// The limits of this process's cgroup, which a Kubernetes limit or systemd sets.
// - Bun's compiler and timers use the same CPU time under any quota, so the node adjusts them itself.
// - On cgroup v1, `process.constrainedMemory` misses a parent's limit, and takes a soft limit for a hard one.
// Source: cgroups(7), and "CFS Bandwidth Control" and "Memory Resource Controller" in the kernel's
// documentation.

import { readFileSync } from "node:fs";

/** Most of the files do not exist, and a sandbox may hide the others. */
function readOptional(path: string): string {
  try {
    return readFileSync(path, "latin1");
  } catch {
    return "";
  }
}

/** Returns the path of the process's group and its ancestors for a controller, and whether it is of v1. */
function groupsOf(controller: "cpu" | "memory", read: typeof readOptional) {
  const groups = read("/proc/self/cgroup");
  const v1 = new RegExp(`^\\d+:[^:]*\\b${controller}\\b[^:]*:(.*)`, "m").exec(groups)?.[1];
  const names = (v1 ?? /^0::(.*)/m.exec(groups)?.[1] ?? "").split("/");
  // This includes the root, where a container may see its own group.
  const paths = names.map((_, i) => names.slice(0, i + 1).join("/"));
  return { isV1: v1 !== undefined, paths };
}

/** Returns the lowest quota of the group and its ancestors in cores, or Infinity if there is none. */
export function cpuQuota(read = readOptional): number {
  const { isV1, paths } = groupsOf("cpu", read);
  let cores = Infinity;
  for (const group of paths) {
    const [quota, period] = !isV1
      ? read(`/sys/fs/cgroup${group}/cpu.max`).split(" ")
      : ["quota", "period"].map((name) => read(`/sys/fs/cgroup/cpu${group}/cpu.cfs_${name}_us`));
    if (Number(quota) > 0) cores = Math.min(cores, Number(quota) / Number(period));
  }
  return cores;
}

/** Returns the lowest memory limit of the group and its ancestors. Without one, it is 0 or very large. */
export function containerMemoryBytes(read = readOptional): number {
  const { isV1, paths } = groupsOf("memory", read);
  if (!isV1) return process.constrainedMemory();
  const limits = paths.flatMap((group) => {
    const folder = `/sys/fs/cgroup/memory${group}`;
    // It includes the ancestors that a container cannot see.
    const inherited = /^hierarchical_memory_limit (\d+)/m.exec(read(`${folder}/memory.stat`))?.[1];
    return [Number(read(`${folder}/memory.limit_in_bytes`)), Number(inherited)].filter(
      (bytes) => bytes > 0,
    );
  });
  return limits.length === 0 ? process.constrainedMemory() : Math.min(...limits);
}

/** Once the threads have used such a quota, the kernel stops all of them for most of a period. */
export const isCpuScarce = cpuQuota() <= 0.5;
