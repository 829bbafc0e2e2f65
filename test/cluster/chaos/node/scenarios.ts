// The single-node fault scenarios: power loss, kill -9 and a full disk. Segments are small so that
// rounds cross segment boundaries.

import type { IoMode } from "../../../../src/storage/storage.ts";
import { withIo } from "./io_mode.ts";
import { FullDisks, type FullDiskStats, Kills, PowerCuts } from "./injectors.ts";
import { runRounds, type Summary } from "./rounds.ts";
import type { LossMode, FileSystem } from "../volume.ts";

const node = { "storage.segment_max_size": 16 * 1024 * 1024 };
const kafka = { "group.initial.rebalance.delay.ms": 0 };
/**
 * By default Kafka acknowledges from the page cache, which survives a kill but not a power loss.
 */
const syncEveryBatch = { "log.flush.interval.messages": 1 };

/** Alternates between the two kinds of power loss. */
function alternating(): () => LossMode {
  let cuts = 0;
  return () => {
    cuts += 1;
    return cuts % 2 === 1 ? "everything" : "data-only";
  };
}

export function powercut(
  fs: FileSystem,
  io: IoMode,
  rounds: number,
  seed: number,
): Promise<Summary> {
  const nextDrop = alternating();
  return runRounds({
    name: `powercut-${fs}-${io}`,
    rounds,
    seed,
    injector: () => new PowerCuts(fs, nextDrop),
    server: { kafka, ...withIo(io, node), broker: syncEveryBatch },
  });
}

/**
 * The control: the server acknowledges before syncing. If this run detects no loss, the other runs
 * prove nothing.
 */
export function powercutUnsynced(
  rounds: number,
  seed: number,
  isPyralog: boolean,
): Promise<Summary> {
  return runRounds({
    name: "powercut-unsynced",
    rounds,
    seed,
    injector: () => new PowerCuts("ext4", () => "everything"),
    server: { kafka, node: { ...node, "storage.cache.flush_interval_ms": 60_000 } },
    ...(isPyralog ? { topicConfigs: { "pyralog.durability": "os" } } : {}),
  });
}

export function kills(rounds: number, seed: number): Promise<Summary> {
  return runRounds({
    name: "kill9",
    rounds,
    seed,
    injector: () => new Kills(),
    server: { kafka, node },
  });
}

/** Pyralog only, because Apache Kafka exits when its disk is full. */
export async function fullDisk(rounds: number, seed: number): Promise<Summary & FullDiskStats> {
  const stats: FullDiskStats = { rejectedBatches: 0, fullStarts: 0, recoveryMsMax: 0 };
  const summary = await runRounds({
    name: "full",
    rounds,
    seed,
    injector: () => new FullDisks(stats),
    server: { kafka, node },
  });
  return { ...summary, ...stats };
}
