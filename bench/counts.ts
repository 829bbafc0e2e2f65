// Performance checks that do not depend on machine load, so CI can run them: storage engine
// instructions under callgrind, system calls per batch under strace, and the statements of a batch
// and of an HTTP request.
//
//   bun run bench counts             exits with 1 if a count differs too much from counts.json
//   bun run bench counts --update    rewrites counts.json; commit it with the change

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { findZig } from "../release/build/toolchain.ts";
import { output } from "../test/harness/process/child.ts";
import { KafkaClient } from "../test/harness/kafka/client.ts";
import { singleRecordBatch } from "../test/harness/kafka/batch.ts";
import { start as startNode } from "./systems/pyralog.ts";
import { type CallGroups, groupsOf, traceCalls } from "./harness/strace.ts";
import { needTool, root } from "../test/harness/tools/tools.ts";

const file = join(import.meta.dir, "counts.json");
/** Applies in both directions, so that an improvement must be recorded too. */
const instructionTolerance = 0.01;
/** Applies only to increases. It allows for an occasional extra thread wakeup. */
const callTolerance = 0.05;
const batches = 50;
const callRuns = 10;
/** Small, so that preallocation finishes quickly. */
const segmentBytes = 16 * 2 ** 20;

type Figures = Readonly<Record<string, number>>;

export interface Counts {
  /** Instructions of one operation. */
  readonly instructions: Figures;
  /** System calls per batch, with one request in flight and durability `fsync`. */
  readonly calls: Figures;
  /** Statements, Map and Set operations, and peer frames; see core_counts.ts and http_counts.ts. */
  readonly core: Figures;
}

async function countInstructions(): Promise<Figures> {
  needTool("valgrind", "valgrind");
  const zig = await findZig();
  const command = [zig, "build", "bench", "-Dstrip-bench", "--", "instructions"];
  const text = await output(command, { cwd: root });
  // proof: zig/bench/instructions.zig prints an object; non-numeric fields are filtered below
  const line = JSON.parse(text) as Readonly<Record<string, unknown>>;
  const entries = Object.entries(line).filter(
    (entry): entry is [string, number] => typeof entry[1] === "number",
  );
  return Object.fromEntries(entries.filter(([name]) => name !== "append_to_loop"));
}

/**
 * Sends one request at a time, so batches cannot share a call. Preallocation and the sync markers
 * written during pauses only add calls, so the minimum of several short runs is used.
 */
async function countCalls(): Promise<Figures> {
  const settings = [`storage.segment_max_size=${segmentBytes}`];
  const node = await startNode({ durability: "fsync", settings });
  const client = await KafkaClient.connect(node.address);
  try {
    await client.createTopic("counts", 1);
    const batch = singleRecordBatch(new Uint8Array(100).fill(7), Date.now());
    await client.produceEach("counts", 1, batch);
    const actual: CallGroups[] = [];
    for (let run = 0; run < callRuns; run += 1) {
      const { calls } = await traceCalls(node.pid, async () => {
        for (let sent = 0; sent < batches; sent += 1) await client.produceEach("counts", 1, batch);
      });
      actual.push(groupsOf(calls));
    }
    const lowest = (name: keyof CallGroups) =>
      Math.min(...actual.map((each) => each[name])) / batches;
    return {
      receive: lowest("receive"),
      send: lowest("send"),
      write: lowest("write"),
      sync: lowest("sync"),
    };
  } finally {
    client.close();
    await node.stop();
  }
}

export async function countCore(): Promise<Figures> {
  const figures = {};
  for (const script of ["core_counts.ts", "http_counts.ts"]) {
    const text = await output([process.execPath, join(import.meta.dir, script)]);
    Object.assign(figures, JSON.parse(text.slice(text.lastIndexOf("{"))));
  }
  return figures;
}

/** Describes each count that is out of tolerance, missing or new. */
export function deviations(committed: Counts, actual: Counts): readonly string[] {
  const problems: string[] = [];
  const compare = (group: keyof Counts, tolerance: number, isTwoSided: boolean) => {
    const names = new Set([...Object.keys(committed[group]), ...Object.keys(actual[group])]);
    for (const name of names) {
      const before = committed[group][name];
      const now = actual[group][name];
      if (before === undefined || now === undefined) {
        problems.push(`${group} of ${name}: committed ${before}, found ${now}`);
        continue;
      }
      const change = before === 0 ? (now === 0 ? 0 : Number.POSITIVE_INFINITY) : now / before - 1;
      // A count that falls to 0 is no longer being measured.
      if (change <= tolerance && (isTwoSided ? change >= -tolerance : change > -1)) continue;
      problems.push(`${group} of ${name}: ${before} -> ${now} (${(change * 100).toFixed(1)} %)`);
    }
  };
  compare("instructions", instructionTolerance, true);
  compare("calls", callTolerance, false);
  compare("core", callTolerance, true);
  return problems;
}

/** Returns the exit code. */
export async function benchCounts(update: boolean): Promise<number> {
  const actual: Counts = {
    instructions: await countInstructions(),
    calls: await countCalls(),
    core: await countCore(),
  };
  console.log(JSON.stringify({ case: "counts", arch: process.arch, ...actual }));
  // proof: only the code below writes this file
  const all = JSON.parse(readFileSync(file, "utf8")) as Readonly<Record<string, Counts>>;
  if (update) {
    writeFileSync(file, `${JSON.stringify({ ...all, [process.arch]: actual }, undefined, 2)}\n`);
    console.error(`wrote ${file}; commit it together with the change`);
    return 0;
  }
  const committed = all[process.arch];
  const problems =
    committed === undefined
      ? [`there are no figures for ${process.arch}`]
      : deviations(committed, actual);
  for (const line of problems) console.error(line);
  if (problems.length > 0) console.error("if this is intended, run: bun run bench counts --update");
  return problems.length === 0 ? 0 : 1;
}
