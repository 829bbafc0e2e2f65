// Writes docs/simulator.md: how many seeds each strategy has stood, how many states were walked, and
// which seed finds each planted bug. An hour on two cores; `--only` renews one part of the page.
//
//   bun run sim:page [--only seeds,states,bugs] [--seeds 20000]
//
// Exit code 1: something was violated, or a bug was not found; the page stays as it was.

import { writeFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { describeMachine } from "../../bench/harness/machine.ts";
import { strategies } from "./replication/simulation.ts";

const root = join(import.meta.dir, "../..");
const path = join(root, "docs/simulator.md");

const head = `# What the simulators have found, and what they have not

Written by \`bun run sim:page\`; a figure is changed by running it again. [Traps](traps.md) lists which rule each planted bug guards.
`;

type Row = Readonly<Record<string, unknown>>;

/** Lines of stdout of one program, which must end well. */
async function linesOf(...args: readonly string[]): Promise<readonly string[]> {
  console.error(`bun ${args.join(" ")}`);
  const run = Bun.spawn([process.execPath, ...args], { cwd: root, stderr: "inherit" });
  const said = await new Response(run.stdout).text();
  if ((await run.exited) !== 0) throw new Error(`bun ${args.join(" ")} failed:\n${said}`);
  return said.trim().split("\n");
}

/** As many at a time as there are processors. */
async function inTurn<T>(jobs: readonly (() => Promise<T>)[]): Promise<readonly T[]> {
  const results: T[] = [];
  const left = [...jobs.entries()];
  const work = async (): Promise<void> => {
    for (let next = left.shift(); next !== undefined; next = left.shift())
      results[next[0]] = await next[1]();
  };
  await Promise.all(Array.from({ length: availableParallelism() }, work));
  return results;
}

function table(columns: readonly string[], rows: readonly (readonly unknown[])[]): string {
  const line = (cells: readonly unknown[]): string =>
    `| ${cells.map((cell) => (typeof cell === "number" ? cell.toLocaleString("en") : cell)).join(" | ")} |`;
  return [line(columns), line(columns.map(() => "---")), ...rows.map(line)].join("\n");
}

function measured(): string {
  const { cpu, commit } = describeMachine(root);
  return `${cpu}, commit ${commit}.`;
}

async function seedsPart(seeds: number): Promise<string> {
  const each = Math.ceil(seeds / strategies.length);
  const runs = await inTurn(
    strategies.map((strategy, index) => async (): Promise<Row> => {
      const bounds = ["--seed", String(1 + index * each), "--seeds", String(each)];
      const lines = await linesOf("run", "sim", "--no-keep", "--strategy", strategy, ...bounds);
      return JSON.parse(lines.at(-1) ?? "");
    }),
  );
  const rows = runs.map((run) => [
    run["strategy"],
    run["seeds"],
    Math.round((Number(run["nodes"]) / Number(run["seeds"])) * 10) / 10,
    Math.round(Number(run["virtualMs"]) / 360_000) / 10,
    run["timesReal"],
    run["messages"],
    run["acked"],
    run["reads"],
    run["seals"],
    run["softBumps"],
    run["crashes"],
    run["lossyFailures"],
    run["violations"],
  ]);
  const columns = ["Strategy", "Seeds", "Nodes", "Hours", "x real time", "Messages"];
  const rest = ["Acknowledged", "Reads", "Recoveries", "Soft bumps", "Crashes", "Copies lost"];
  return `## Seeds

Replication in clusters of 3 to 10 nodes, some of 50, under crashes, power cuts, lost disks, damage, cuts of the network, slow disks, clocks that jump, wrong and late metadata, and operators who change strategy, members and leaders. Hours are virtual; "x real time" is for one core. ${measured()}

${table([...columns, ...rest, "Violations"], rows)}
`;
}

async function statesPart(): Promise<string> {
  const [raft, replication] = await inTurn(
    ["test/sim/raft/explore.ts", "test/sim/replication/explorer.ts"].map(
      (program) => async (): Promise<Row> => JSON.parse((await linesOf(program)).at(-1) ?? ""),
    ),
  );
  return `## States

Every order in which messages, disks and restarts can come, within bounds, over the machines that ship. ${measured()}

${table(
  ["What", "Distinct states", "Violations"],
  [
    ["Election and log of the metadata Raft, three nodes", raft?.["states"], 0],
    [
      "Seal and recovery, five nodes, rows of three, W = 2, two records",
      replication?.["states"],
      0,
    ],
  ],
)}
`;
}

async function bugsPart(): Promise<string> {
  const [replication = [], raft = []] = await inTurn([
    () => linesOf("test/sim/replication/planted.ts"),
    () => linesOf("test/sim/raft/run.ts", "--bug", "all"),
  ]);
  const found = replication.flatMap((line) => {
    const [, name, seed, of, what] = /^(\S+): seed (\d+) \(of (\d+)\): (.*)$/.exec(line) ?? [];
    return name === undefined ? [] : [[`\`${name}\``, what, Number(seed), Number(of)]];
  });
  const inRaft = raft.map((line) => {
    const { bug, said, seed, within } = JSON.parse(line) as Row;
    return [`\`${String(bug)}\``, said, seed, within];
  });
  return `## Planted bugs

Each is written into a copy of the sources, and the simulator has to find it. ${measured()}

${table(["Replication: bug", "What it does", "Found by seed", "Tried at most"], found)}

${table(["Raft: bug", "What the simulator says", "Found by seed", "Tried at most"], inRaft)}
`;
}

const { values } = parseArgs({
  options: {
    only: { type: "string", default: "seeds,states,bugs" },
    seeds: { type: "string", default: "20000" },
  },
});
const parts: Readonly<Record<string, () => Promise<string>>> = {
  seeds: () => seedsPart(Number(values.seeds)),
  states: statesPart,
  bugs: bugsPart,
};
const titles: Readonly<Record<string, string>> = {
  seeds: "## Seeds",
  states: "## States",
  bugs: "## Planted bugs",
};
const before = await Bun.file(path)
  .text()
  .catch(() => "");
const had = before.split(/^(?=## )/m);
const written: string[] = [];
for (const [name, write] of Object.entries(parts)) {
  const title = titles[name] ?? "";
  const old = had.find((part) => part.startsWith(title));
  if (values.only.split(",").includes(name)) written.push((await write()).trimEnd());
  else if (old !== undefined) written.push(old.trimEnd());
}
writeFileSync(path, `${[head.trimEnd(), ...written].join("\n\n")}\n`);
console.error(`${path} is written`);
