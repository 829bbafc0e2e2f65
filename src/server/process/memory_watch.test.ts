import { expect, test } from "bun:test";
import { MemoryWatch } from "./memory_watch.ts";

test("memory watch: each remedy needs both a high RSS and growth since the last one", () => {
  let [rss, garbage] = [0, 0];
  const remedies: string[] = [];
  const collect = (isFull: boolean): void => {
    remedies.push(`${isFull ? "full" : "young"} at ${rss}`);
    rss -= garbage;
  };
  const watch = new MemoryWatch(1000, { collect, shed: () => remedies.push("shed") }, () => rss);
  let now = 0;
  for (rss of [100, 590, 610, 620, 640, 670, 670, 300, 610, 810]) watch.tick((now += 1000));
  expect(remedies.splice(0)).toEqual([
    "young at 610",
    "young at 670",
    "young at 610",
    "full at 810",
  ]);
  garbage = 100;
  for (rss of [900, 990]) watch.tick((now += 1000));
  expect(remedies).toEqual(["full at 900", "full at 990", "shed"]);
});
