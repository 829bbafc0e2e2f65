import { expect, test } from "bun:test";
import { ClosedConnections } from "./closed_connections.ts";
import { createLog } from "./log.ts";

test("log: closed connections get one warning per reason and interval, with a remedy", () => {
  const lines: unknown[] = [];
  const log = createLog("info", { write: (line) => void lines.push(JSON.parse(line)) });
  const closed = new ClosedConnections(log);
  closed.record(0, "idle", "a");
  for (const peer of ["a", "b", "c"]) closed.record(0, "too many connections", peer);
  closed.record(0, "unknown API key", "d", { owner: "User:d" });
  closed.sweep(1000);
  expect(lines).toHaveLength(2);
  for (const now of [10_000, 20_000]) closed.sweep(now);
  expect(lines).toMatchObject([
    { level: "warn", count: 1, peer: "a", remedy: expect.stringContaining("max.connections") },
    { reason: "unknown API key", owner: "User:d", remedy: expect.any(String) },
    { reason: "too many connections", count: 2, peer: "c" },
  ]);
});
