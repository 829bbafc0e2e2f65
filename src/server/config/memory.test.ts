import { expect, test } from "bun:test";
import { type Config, loadConfig } from "./config.ts";
import { defaultMemoryLimit, memoryWarningOf } from "./memory.ts";

function load(set: readonly string[], warn: (line: string) => void = () => {}): Config {
  return loadConfig({ file: null, set, env: {}, readFile: () => "", warn });
}

function planOf(...set: string[]): Config["memory"] {
  return load(set).memory;
}

test("memory: the default is 75% of a container's limit, or half of the machine", () => {
  expect([4e9, 16e9, 2 ** 64, 0].map((container) => defaultMemoryLimit(16e9, container))).toEqual([
    3e9, 8e9, 8e9, 8e9,
  ]);
});

test("memory: the pools leave room for the runtime, also beside explicit cache sizes", () => {
  const caches = ["storage.cache.max_size=268435456", "storage.remote.cache_size=200000000"];
  for (const [text, bytes, ...set] of [
    ["512MB", 512e6],
    ["512000000", 512e6],
    ["1.5Gi", 1.5 * 2 ** 30, ...caches],
    ["64GiB", 2 ** 36],
  ] as const) {
    const { limit, staging, pools } = planOf(`server.memory_limit=${text}`, ...set);
    const planned = Object.values(pools).reduce((sum, size) => sum + size, staging);
    expect(limit).toBe(bytes);
    const runtimeMiB = ((7 / 8) * limit - planned) / 2 ** 20;
    expect(Math.floor(runtimeMiB)).toBe(limit < 768 * 2 ** 20 ? 216 : 200);
  }
});

test("memory: the limit that an error suggests is accepted", () => {
  const set = ["storage.cache.max_size=256MiB", "storage.remote.cache_size=200000000"];
  const problemOf = (limit: string, nodes: number): string => {
    try {
      planOf(`server.memory_limit=${limit}`, `server.nodes=${nodes}`, ...set);
      return "";
    } catch (error) {
      return String(error);
    }
  };
  for (const nodes of [1, 2]) {
    const problem = problemOf("512MB", nodes);
    expect(problem).toContain("size = 256MiB and storage.remote.cache_size = 200MB;");
    expect(problemOf(/raise it to (\w+)/.exec(problem)?.[1] ?? "", nodes)).toBe("");
  }
});

test("memory: a limit that is too small is rejected", () => {
  expect(() => planOf("server.memory_limit=256MB")).toThrow(/at least 512MB.*not "256MB"$/);
  expect(() => planOf("server.memory_limit=0.5GB")).toThrow('not "0.5GB", which is 500MB');
  expect(() => planOf("server.memory_limit=512MB", "storage.cache.max_size=268435456")).toThrow(
    /^server.memory_limit = 512MB is too small for storage.cache.max_size = 256MiB; raise it to \d+MB, or lower that setting$/,
  );
});

test("memory: a limit above the memory of the machine or container causes a warning", () => {
  const warningOf = (machineBytes: number, containerBytes: number, ...set: string[]) => {
    const config = load(set);
    const { machineNodes, memory } = config;
    return memoryWarningOf(config, machineNodes.length, memory, machineBytes, containerBytes);
  };
  const limit = "server.memory_limit=4GB";
  expect(warningOf(4e9, 0, limit)).toBeNull();
  expect(warningOf(3e9, 2 ** 64, limit)).toContain("(4000 MB) exceeds this machine's memory (3000");
  expect(warningOf(8e9, 3e9, limit, "server.nodes=2")).toContain(
    "(4000 MB for 2 nodes) exceeds this container's memory (3000 MB)",
  );
  expect(warningOf(8e9, 1e9, "server.nodes=2")).toContain("lower server.nodes");
  const warnings: string[] = [];
  load(["server.memory_limit=1000TB"], (line) => warnings.push(line));
  expect(warnings).toEqual([expect.stringContaining("lower it, or add memory")]);
});

test("memory: a batch size that the limit does not allow causes a warning", () => {
  const name = "kafka.message_max_bytes";
  const warningsOf = (limit: string, size: string): string[] => {
    const warnings: string[] = [];
    load([`server.memory_limit=${limit}`, `${name}=${size}`], (line) => warnings.push(line));
    return warnings.filter((line) => line.includes(name));
  };
  expect(warningsOf("512MB", "50MB")).toEqual([
    expect.stringContaining("raise server.memory_limit"),
  ]);
  expect(warningsOf("512MB", "3MB")).toEqual([]);
  expect(warningsOf("4GB", "50MB")).toEqual([]);
});
