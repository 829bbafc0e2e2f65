// Hardware limits to compare servers with. Native programs measure them in the same rounds.

import { output, scratchDir } from "../../test/harness/process/child.ts";
import { type Latency, latencyFigures } from "../load/open_loop.ts";
import { nativeProgram } from "../native/native.ts";
import type { Options } from "./options.ts";
import type { LimitName } from "../systems/systems.ts";
import type { SideReport } from "../report/report.ts";
import type { Run, Side } from "./rounds.ts";
import { needTool } from "../../test/harness/tools/tools.ts";

const frameBytes = 1024 * 1024;

const descriptions: Readonly<Record<LimitName, string>> = {
  floor: "raw I/O: receive + CRC-32C + write to the page cache, or send from memory",
  fdatasync: "4 KiB pwrites at the same request rate, with one fdatasync per group of writes",
  fio: "buffered 1 MiB overwrites of an existing file, each followed by fdatasync",
};

interface StreamResult {
  readonly bytes: number;
  readonly seconds: number;
  readonly cpu_s: number;
}

async function runFloor(args: readonly (string | number)[]): Promise<string> {
  return output([await nativeProgram("floor"), ...args.map(String)]);
}

/**
 * Measures raw I/O, the minimum cost of produce (`receive`) or fetch (`send`), per payload byte.
 */
export function floorSide(mode: "receive" | "send", count: number, sizeBytes: number): Side {
  const folder = scratchDir("floor");
  return {
    name: "floor",
    fillsBytes: count * sizeBytes,
    prepare: () => Promise.resolve(),
    async measure() {
      const where = mode === "receive" ? [folder] : [];
      const text = await runFloor([mode, ...where, count * sizeBytes, frameBytes]);
      const result = JSON.parse(text) as StreamResult; // proof: floor.zig prints these fields
      return {
        records_per_s: result.bytes / sizeBytes / result.seconds,
        mb_per_s: result.bytes / 1e6 / result.seconds,
        cpu_s_per_gb: (result.cpu_s * 1e9) / result.bytes,
      };
    },
  };
}

export function fdatasyncSide(
  rate: number,
  count: number,
  warmupCount: number,
  samples: Latency[],
): Side {
  const folder = scratchDir("sync");
  return {
    name: "fdatasync",
    prepare: () => Promise.resolve(),
    async measure(round) {
      const text = await runFloor(["sync", folder, rate, count, warmupCount]);
      const result = JSON.parse(text) as Latency; // proof: floor.zig prints its percentiles
      if (round >= 0) samples.push(result);
      return latencyFigures(result);
    },
  };
}

const fioSeconds = 4;
/** Large enough that the disk's own cache does not matter. */
const fioFileMib = 256;

interface FioJob {
  /** Percent of the job's run time. */
  readonly usr_cpu: number;
  readonly sys_cpu: number;
  readonly job_runtime: number;
  readonly write: { readonly io_bytes: number; readonly runtime: number };
}

/** Measures disk throughput with a sync after every MiB. */
export function fioSide(sizeBytes: number): Side {
  const folder = scratchDir("fio");
  const fio = needTool("fio", "fio");
  const command = [
    ...[fio, "--name=group", `--directory=${folder}`, "--rw=write", "--bs=1M"],
    ...[`--size=${fioFileMib}M`, "--overwrite=1", "--ioengine=psync", "--fdatasync=1"],
    ...["--time_based", `--runtime=${fioSeconds}`, "--output-format=json"],
  ];
  return {
    name: "fio",
    prepare: () => Promise.resolve(),
    async measure() {
      const text = await output(command);
      // proof: the schema of fio's JSON output; the first job is the only one
      const { jobs } = JSON.parse(text.slice(text.indexOf("{"))) as { jobs: readonly FioJob[] };
      const [job] = jobs;
      if (job === undefined) throw new Error(`fio reports no job:\n${text}`);
      const seconds = job.write.runtime / 1000;
      const cpuSeconds = ((job.usr_cpu + job.sys_cpu) / 100) * (job.job_runtime / 1000);
      return {
        records_per_s: job.write.io_bytes / sizeBytes / seconds,
        mb_per_s: job.write.io_bytes / 1e6 / seconds,
        cpu_s_per_gb: (cpuSeconds * 1e9) / job.write.io_bytes,
      };
    },
  };
}

export function limitReports(
  options: Options,
  runs: ReadonlyMap<string, readonly Run[]>,
): readonly SideReport[] {
  return options.limits.map((name) => ({
    name,
    description: { version: "native", config: descriptions[name] },
    runs: runs.get(name) ?? [],
  }));
}
