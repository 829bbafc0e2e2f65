import { expect, test } from "bun:test";
import { describeMachine } from "../../test/harness/process/machine.ts";
import { drawChart } from "./chart.ts";
import type { Result } from "./results.ts";
import { isLoss, rowOf, Tables } from "./rows.ts";

const result: Result = {
  ...describeMachine("/"),
  commit: "abc",
  case: "produce",
  workload: "default",
  nodes: 1,
  durability: "fsync",
  command: "",
  parameters: {},
  rounds: 3,
  quiet_rounds: 2,
  sides: {
    pyralog: {
      records_per_s: [4, 6, 8],
      commits_per_s: [1, 1, 9],
      p99_us: [500, 600, 900],
      rss_mb: [1, 1, 1],
    },
    kafka: {
      records_per_s: [2, 2, 2],
      commits_per_s: [2, 2, 2],
      p99_us: [250, 200, 100],
      rss_mb: [2, 2, 2],
      jit_share: [0.3, 0.2, 0],
    },
  },
};
const latency = rowOf("Latency", result, "p99_us");

test("rows: a lower rate or a higher cost is a loss", () => {
  const figures = ["records_per_s", "commits_per_s", "p99_us", "rss_mb", "missing"];
  expect(figures.filter((figure) => isLoss(rowOf("", result, figure)))).toEqual([
    "commits_per_s",
    "p99_us",
  ]);
});

test("rows: a table shows paired ratios, cold servers, missing results and sources", () => {
  const tables = new Tables();
  const text = tables.render([latency, rowOf("Other", undefined, "p99_us")], "Kafka");
  expect(text).toContain("| Latency[^1] | 0.6 ms | 0.2 ms † | 3 (2 to 9) |");
  expect(text).toContain("| Other | not measured |");
  expect(tables.footnotes()).toMatch(/^\[\^1\]: .* commit abc\. .* 2 of 3\.$/);
});

test("chart: bars are proportional to the medians", () => {
  const svg = drawChart([{ title: "p99", rows: [latency] }]);
  const widthOf = (color: string) =>
    Number(
      svg
        .match(new RegExp(`<rect[^>]*${color}[^>]*>`, "g"))
        ?.at(-1)
        ?.match(/width="([\d.]+)/)?.[1],
    );
  expect(widthOf("#e8590c") / widthOf("#8c959f")).toBeCloseTo(3);
  expect(svg).toContain(">0.6 ms<");
});
