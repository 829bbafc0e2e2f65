// A disk loses extents of its sealed segments, indexes and chunks, from one sector to several files.
// Afterward it must have every record again, which is checked without the other machines.

import { equal } from "node:assert/strict";
import { closeSync, existsSync, fsyncSync, openSync, readdirSync, rmSync } from "node:fs";
import { statSync, truncateSync, writeSync } from "node:fs";
import { basename, join } from "node:path";
import { compileBadSectors } from "../../../harness/disks/bad_sectors.ts";
import { scratchDir } from "../../../harness/process/child.ts";
import { nodeCommand } from "../../../harness/servers/pyralog.ts";
import type { Member } from "../cluster/members.ts";
import type { Random } from "../payload.ts";
import { report, waitFor } from "../tasks.ts";
import type { Round } from "../workload.ts";

const kinds = ["zeros", "io-errors", "truncation", "deletion"] as const;
const topic = "extents";
const badSector = "<a bad sector>";
const sectorBytes = 512;
/** What all rounds have written to the topic. */
let recordCount = 0;

/** Needs a replica of every partition on each machine, and a scrubber that passes within seconds. */
export async function loseExtents(round: Round): Promise<void> {
  const { access, victim, random, inTurn } = round;
  const kind = inTurn(kinds);
  const when = inTurn(["while running", "while stopped", "before a restart"] as const);
  if (recordCount === 0) await access.admin.createTopic({ name: topic, partitions: 3 });
  const added = recordCount === 0 ? 2400 : 150;
  await access.fill(topic, added, 15_000);
  recordCount += added;
  await access.waitForHealth();
  // After a crash, a node does not start if the end of its log may be unreadable.
  const isClean = kind === "io-errors" || random.chance(50);
  const stop = () => (isClean ? victim.server.stop() : victim.kill());
  const preload = `LD_PRELOAD=${kind === "io-errors" ? await compileBadSectors(badSector) : ""}`;
  if (kind === "io-errors" && when !== "while stopped") {
    await stop();
    await victim.startWith(preload);
    await access.waitForHealth();
  }

  if (when === "while stopped") await stop();
  else victim.signal("SIGSTOP");
  const files = chooseFiles(victim, random);
  for (const path of files) destroy(path, kind, random);
  report(
    `  ${kind} on machine ${victim.id} ${when}: ${files.map((each) => basename(each)).join(" ")}`,
  );
  if (when !== "while stopped") victim.signal("SIGCONT");
  if (when === "before a restart") await round.hold().then(stop);
  if (when !== "while running") await victim.startWith(preload);

  await waitForCleanScrub(round);
  await access.waitForHealth();
  await victim.server.stop();
  equal(await countStoredRecords(victim), recordCount);
  await victim.server.start();
}

function chooseFiles({ server }: Member, random: Random): readonly string[] {
  const list = (name: string, suffix: string): string[] => {
    const folder = join(server.dataDir, name);
    const names = readdirSync(folder).filter((each) => each.endsWith(suffix));
    return names.map((each) => join(folder, each));
  };
  const indexes = list("log", ".index");
  const chunks = list("chunks", ".chunk");
  const files = Array.from({ length: 1 + random.below(3) }, () => {
    const index = random.pick(indexes);
    const segment = index.replace(/index$/, "seg");
    return random.pick([[segment], [segment], [index], [segment, index]]);
  }).flat();
  if (chunks.length > 0) files.push(random.pick(chunks));
  return [...new Set(files)].filter((path) => existsSync(path));
}

function destroy(path: string, kind: (typeof kinds)[number], random: Random): void {
  if (kind === "deletion") return rmSync(path);
  const { size } = statSync(path);
  const start = random.chance(25) ? 0 : sectorBytes * random.below(Math.ceil(size / sectorBytes));
  if (kind === "truncation") return truncateSync(path, start);
  const length = Math.min(size - start, sectorBytes * 8 ** random.below(6));
  const file = openSync(path, "r+");
  writeSync(file, Buffer.alloc(length, kind === "zeros" ? 0 : badSector), 0, length, start);
  fsyncSync(file);
  closeSync(file);
}

/** Waits for a whole pass without a finding, after which no corrupt file is left. */
async function waitForCleanScrub({ access, victim }: Round): Promise<void> {
  let since = { findings: -1, passes: 0 };
  await waitFor(`machine ${victim.id} has replaced its corrupt files`, async () => {
    const metric = await access.metrics(victim);
    const passes = metric("scrub_passes_total");
    const findings = metric("scrub_corruptions_total") + metric("scrub_errors_total");
    if (findings !== since.findings) since = { findings, passes };
    const segments = metric("segments_corrupt");
    const chunks = readdirSync(join(victim.server.dataDir, "chunks")).filter((name) =>
      name.endsWith(".corrupt"),
    );
    return (
      (passes >= since.passes + 2 && segments + chunks.length === 0) || {
        segments,
        chunks,
        passes,
        since,
      }
    );
  });
}

/** Reads every batch of a stopped machine. */
async function countStoredRecords({ server }: Member): Promise<number> {
  const unused = `server.data_dir=${join(scratchDir("extents"), "unused")}`;
  const flags = ["--set", unused, "--from", server.dataDir, "--dry-run", "-o", "json"];
  const child = Bun.spawn([...nodeCommand(), "recover", ...flags], { stderr: "ignore" });
  const { partitions } = (await new Response(child.stdout).json()) as {
    partitions: { topic: string; end: number; lostOffsets: number }[];
  };
  return partitions
    .filter((each) => each.topic === topic)
    .reduce((sum, { end, lostOffsets }) => sum + end - lostOffsets, 0);
}
