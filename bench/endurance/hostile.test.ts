// A small number of hostile clients. Throughput depends on machine load, so only the long run (`bun
// bench/endurance/hostile.ts`) checks it.

import { expect, test } from "bun:test";
import { growthMbMax, hostile } from "./hostile.ts";

const hostileCounts = { idle: 100, slow: 20, half: 10, unread: 30, floods: 1, malformed: 10 };

test("[long] hostile: normal clients make progress among 170 hostile ones, and nothing leaks", async () => {
  const report = await hostile({ seconds: 2, rounds: 1, hostileCounts, settings: [] });
  expect(Math.min(...report.produce_mb_s, ...report.consume_mb_s)).toBeGreaterThan(0);
  expect(report.sockets.peak).toBeGreaterThan(report.sockets.before + 100);
  expect(report.sockets.after).toBeLessThan(report.sockets.before + 10);
  expect(report.rss_mb.attack - report.rss_mb.baseline).toBeLessThan(growthMbMax);
}, 240_000);
