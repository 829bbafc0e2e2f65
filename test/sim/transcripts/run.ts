// Runs the commands of a transcript; README.md describes them. As a script, it rewrites the output in
// every transcript.

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ScriptedCluster } from "../scripted.ts";
import { fail } from "../violation.ts";
import { RecordedNode, Recorder, slot } from "./recorder.ts";

export const transcriptNames = readdirSync(import.meta.dir).filter((name) => name.endsWith(".txt"));

export function readTranscript(name: string): string {
  return readFileSync(join(import.meta.dir, name), "utf8");
}

/** A command, and the indented lines of its output. */
const commandPattern = /^> (.*)\n(?: {2}.*\n)*/gm;

/** Returns the transcript with the output that the current code gives. */
export function runTranscript(text: string): string {
  const recorder = new Recorder();
  const commands = createCommands(recorder);
  return text.replace(commandPattern, (_, line: string) => {
    for (const each of line.replace(/^setup: /, "").split("; ")) {
      const [name = "", ...words] = each.split(" ");
      const command = commands[name] ?? fail(`"${line}": use ${Object.keys(commands).join(", ")}`);
      command(...words);
    }
    const output = recorder.takeLines().map((each) => `  ${each.trimEnd()}\n`);
    return `> ${line}\n${line.startsWith("setup: ") ? "" : output.join("")}`;
  });
}

/** Starts three nodes with one partition, which node 1 leads. */
function createCommands(recorder: Recorder): Record<string, (...words: string[]) => void> {
  const cluster = new ScriptedCluster(3, {
    createNode: (...args) => new RecordedNode(recorder, ...args),
  });
  const assignments = [{ partitionIndex: 0, brokerIds: [1, 2, 3] }];
  const topics = [
    { name: "t", numPartitions: -1, replicationFactor: -1, assignments, configs: [] },
  ];
  cluster.node(1).request("CreateTopics", 7, { topics, timeoutMs: 1000, validateOnly: false });
  recorder.takeLines();
  const leader = () => cluster.node(cluster.image.leaderOf(slot)) as RecordedNode;
  return {
    produce: (value) => leader().produce(value),
    consume: () => leader().consume(),
    wait: (ms) => cluster.tick(Number(ms)),
    partition: (a, b) => cluster.partition(Number(a), Number(b)),
    heal: () => cluster.heal(),
    kill: (id) => cluster.kill(Number(id)),
    fence: (id) => cluster.fence(Number(id)),
    restart: (id) => void cluster.restart(Number(id)),
    "replace-disk": (id) => void cluster.restart(Number(id), { losesDisk: true }),
  };
}

if (import.meta.main)
  for (const name of transcriptNames)
    writeFileSync(join(import.meta.dir, name), runTranscript(readTranscript(name)));
