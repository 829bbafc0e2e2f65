import { expect, test } from "bun:test";
import { MemoryWatch } from "./memory_watch.ts";

test("memory watch: a collection needs both a high RSS and growth since the last one", () => {
  let rss = 0;
  const collectedAt: string[] = [];
  const watch = new MemoryWatch(
    1000,
    (isUrgent) => collectedAt.push(`${rss}${isUrgent ? " urgent" : ""}`),
    () => rss,
  );
  for (const [i, next] of [100, 590, 610, 620, 650, 670, 670, 300, 610, 810].entries()) {
    rss = next;
    watch.tick(1000 * i);
  }
  expect(collectedAt).toEqual(["610", "670", "610", "810 urgent"]);
});
