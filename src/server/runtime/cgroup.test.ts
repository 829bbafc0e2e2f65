import { expect, test } from "bun:test";
import { containerMemoryBytes, cpuQuota } from "./cgroup.ts";

const v1 = "3:cpuset:/other\n2:cpu,cpuacct:/pod\n0::/\n";

function readerOf(groups: string, files: Record<string, string>) {
  return (path: string): string =>
    path === "/proc/self/cgroup" ? groups : (files[path.replace("/sys/fs/cgroup/", "")] ?? "");
}

test.each<[string, string, Record<string, string>, number]>([
  ["v2", "0::/unit\n", { "unit/cpu.max": "25000 100000\n" }, 0.25],
  ["v2, parent", "0::/a/b/c\n", { "a/b/c/cpu.max": "max 1000", "a/cpu.max": "500 1000" }, 0.5],
  ["v2, lower parent", "0::/a/b\n", { "a/b/cpu.max": "2000 1000", "a/cpu.max": "500 1000" }, 0.5],
  ["v2, higher parent", "0::/a/b\n", { "a/b/cpu.max": "500 1000", "a/cpu.max": "2000 1000" }, 0.5],
  ["v2, unlimited", "0::/\n", { "cpu.max": "max 100000\n" }, Infinity],
  ["v1", v1, { "cpu/pod/cpu.cfs_quota_us": "2000\n", "cpu/pod/cpu.cfs_period_us": "1000\n" }, 2],
  ["v1, container", v1, { "cpu/cpu.cfs_quota_us": "1000", "cpu/cpu.cfs_period_us": "2000" }, 0.5],
  ["v1, unlimited", v1, { "cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "1" }, Infinity],
  ["no cgroups", "", {}, Infinity],
])("cpu quota: is read from the cgroup (%s)", (_, groups, files, cores) => {
  expect(cpuQuota(readerOf(groups, files))).toBe(cores);
});

const unlimited = "9223372036854771712\n";

test.each<[string, Record<string, string>, number]>([
  [
    "own",
    { "memory/a/b/memory.limit_in_bytes": "500\n", "memory/a/memory.limit_in_bytes": "900\n" },
    500,
  ],
  [
    "parent",
    { "memory/a/b/memory.limit_in_bytes": unlimited, "memory/a/memory.limit_in_bytes": "900\n" },
    900,
  ],
  [
    "parent outside the container",
    {
      "memory/memory.limit_in_bytes": unlimited,
      "memory/memory.stat": "rss 1\nhierarchical_memory_limit 700\n",
    },
    700,
  ],
  [
    "soft limit",
    { "memory/a/b/memory.limit_in_bytes": "900\n", "memory/a/b/memory.soft_limit_in_bytes": "1\n" },
    900,
  ],
])("memory limit: is read from cgroup v1 (%s)", (_, files, bytes) =>
  expect(containerMemoryBytes(readerOf("4:memory:/a/b\n0::/\n", files))).toBe(bytes),
);
