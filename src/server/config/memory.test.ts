import { expect, test } from "bun:test";
import { type Config, loadConfig } from "./config.ts";
import { defaultMemoryLimit } from "./memory.ts";

function planOf(...set: string[]): Config["memory"] {
  return loadConfig({ file: null, set, env: {}, readFile: () => "", warn() {} }).memory;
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
    ["1GB", 1e9, "server.producer_state_size=256MB"],
    ["64GiB", 2 ** 36],
  ] as const) {
    const { limit, staging, pools } = planOf(`server.memory_limit=${text}`, ...set);
    const planned = Object.values(pools).reduce((sum, size) => sum + size, staging);
    expect(limit).toBe(bytes);
    expect((7 / 8) * limit - planned).toBeWithin(200 * 2 ** 20, 201 * 2 ** 20);
  }
});

test("memory: producer state can get a larger part of the limit", () => {
  const size = "server.producer_state_size=256MB";
  expect(planOf("server.memory_limit=1GB", size).pools.producers).toBe(256e6);
  expect(() => planOf("server.memory_limit=512MB", size)).toThrow("raise it to");
});

test("memory: a limit that is too small is rejected", () => {
  expect(() => planOf("server.memory_limit=256MB")).toThrow("at least 512MB");
  expect(() => planOf("server.memory_limit=512MB", "storage.cache.max_size=268435456")).toThrow(
    "raise it to",
  );
});
