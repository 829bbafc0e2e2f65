// The measure of the simulator itself: each bug is planted in a copy of the sources, and the
// simulator has to find it within a few seeds.

import { afterAll, expect, test } from "bun:test";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { root } from "../harness/tools/tools.ts";

interface Planted {
  readonly of: "node" | "cluster";
  readonly name: string;
  readonly file: string;
  readonly right: string;
  readonly wrong: string;
  /** A second place of the same file, where one line is not enough. */
  readonly also?: readonly [right: string, wrong: string];
  /** What the simulator says. */
  readonly found: RegExp;
  /** The first seed that is tried, for what few of them show. */
  readonly from?: number;
}

const bugs: readonly Planted[] = [
  {
    of: "node",
    name: "acknowledges what is written and not synced",
    file: "src/core/broker/broker.ts",
    right: "this.#synced.release(durable, this.committed)",
    wrong: "this.#synced.release(written, this.committed)",
    found: /was told before|is lost/,
  },
  {
    of: "node",
    name: "forgets idempotent producers at a restart",
    file: "src/core/partition/producer_state.ts",
    right: "rememberProducers(load.table, outcome.headers, this.#broker.wall);",
    wrong: "",
    found: /comes after|comes next is out of order/,
  },
  {
    of: "node",
    name: "reads a sidecar and no header behind it",
    file: "src/core/partition/producer_state.ts",
    right: "load.next = outcome.at;",
    wrong: "load.next = load.limit;",
    found: /comes after|comes next is out of order/,
  },
  {
    of: "node",
    name: "remembers one batch of a producer where five may be in flight",
    file: "src/base/limits.ts",
    right: "producerBatchesKept = 5",
    wrong: "producerBatchesKept = 1",
    found: /comes next is out of order/,
  },
  {
    of: "node",
    name: "reads beyond the high watermark",
    file: "src/core/broker/fetch/fetches.ts",
    right: "limit: offset(part.highWatermark)",
    wrong: "limit: broker.partitions.endOf(part.slot as Slot)",
    found: /above the high watermark/,
  },
  {
    of: "node",
    name: "keeps what a read brought beyond its step",
    file: "src/core/broker/fetch/fetches.ts",
    right: "for (const part of job.parts) part.records = null;",
    wrong: "",
    also: [
      "if (part.fetchOffset >= part.highWatermark) continue;",
      "if (part.fetchOffset >= part.highWatermark || part.records !== null) continue;",
    ],
    found: /is no batch|never sent/,
  },
  {
    of: "node",
    name: "forgets which batch of an unknown producer it has refused",
    file: "src/core/partition/producers.ts",
    right: "if (row === undefined) return this.#judgeUnknown(producerId, epoch, firstSequence);",
    wrong: "if (row === undefined) return append;",
    found: /comes after|comes next is out of order/,
  },
  {
    of: "node",
    name: "tells a fetch session of records only when the high watermark moves",
    file: "src/core/broker/fetch/fetches.ts",
    right: "(part.records !== null && part.records.byteLength > 0) ||",
    wrong: "",
    found: /is not told of all records/,
  },
  {
    of: "node",
    name: "believes a disk that lost a trim",
    file: "src/core/broker/broker.ts",
    right: "Math.max(found.logStart, this.image.logStartOf(slot))",
    wrong: "found.logStart",
    found: /was acknowledged/,
  },
  {
    of: "cluster",
    name: "lets a batch go before one that was refused while another node led",
    file: "src/core/broker/api/00_produce.ts",
    right: "return keepPlaceOf(broker, known, facts, at);",
    wrong: "return;",
    found: /comes after|comes next is out of order/,
    from: 120,
  },
  {
    of: "cluster",
    name: "asks one copy for the producers of all",
    file: "src/core/partition/producer_loader.ts",
    right: "if (isCovered(epochs, (node) => hasTold(node) && !load.unsure.has(node))) return true;",
    wrong: "if (load.reached.size > 0) return true;",
    found: /comes after|comes next is out of order/,
  },
  {
    of: "cluster",
    name: "asks others for records of a topic that was deleted while its disk read",
    file: "src/core/partition/reads.ts",
    right:
      'if (image.slotTopic(part.slot) === undefined) return done({ ...own, status: "failed" });',
    wrong: "",
    found: /a partition that exists has epochs/,
  },
  {
    of: "cluster",
    name: "calls a batch out of order after another node led the partition",
    file: "src/core/broker/api/00_produce.ts",
    right: "if (broker.replicas === null) return refuse(result, code, words);",
    wrong: "return refuse(result, code, words);",
    found: /comes next is out of order/,
    from: 170,
  },
];

const seeds = 40;
const testMsMax = 120_000;
const copy = scratchDir("planted");
for (const part of ["src", "proto", "test/sim", "package.json", "tsconfig.json"])
  cpSync(join(root, part), join(copy, part), { recursive: true });
symlinkSync(join(root, "node_modules"), join(copy, "node_modules"));
afterAll(() => removeScratchDir(copy));

for (const { of, name, file, right, wrong, also, found, from = 1 } of bugs) {
  test(
    `sim: finds a ${of} that ${name}`,
    async () => {
      const source = readFileSync(join(root, file), "utf8");
      const [second, instead] = also ?? ["", ""];
      for (const line of [right, second]) expect(source).toContain(line);
      writeFileSync(join(copy, file), source.replace(right, wrong).replace(second, instead));
      try {
        const some = ["--from", `${from}`, "--seeds", `${seeds}`];
        const command = [process.execPath, "test/sim/run.ts", "--of", of, ...some];
        const run = Bun.spawn(command, { cwd: copy, stdout: "ignore", stderr: "pipe" });
        const said = await new Response(run.stderr).text();
        expect(await run.exited).toBe(1);
        expect(said).toMatch(found);
        expect(said).toMatch(/bun test\/sim\/run.ts --of \w+ --from \d+ --seeds 1/);
      } finally {
        writeFileSync(join(copy, file), source);
      }
    },
    testMsMax,
  );
}
