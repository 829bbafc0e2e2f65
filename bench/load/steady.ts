// Runs librdkafka, through Python, at 1,000 records per second during a fault, and reports the longest
// gap between acknowledgments.

import { join } from "node:path";
import {
  Child,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../../test/harness/process/child.ts";
import { cached, needTool, run } from "../../test/harness/tools/tools.ts";

const steadyRate = 1000;
const confluentVersion = "2.17.0";
const runningMsMax = 60_000;
const recoveredMsMax = 60_000;

export interface SteadyLoad {
  /** Calls `injectFault`, which must not block, and returns the longest gap after it in ms. */
  gapAfter(injectFault: () => void): Promise<number>;
}

/** Folder for PYTHONPATH. */
export function confluentKafka(): string {
  return cached(`confluent-kafka-${confluentVersion}`, (scratch) => {
    const python = needTool("python3", "python3-pip");
    const requirement = `confluent-kafka==${confluentVersion}`;
    run(
      [python, "-m", "pip", "install", "-q", "--target", join(scratch, "lib"), requirement],
      scratch,
    );
    return join(scratch, "lib");
  });
}

export async function steadyProducer(
  addresses: readonly string[],
  topic: string,
  partition: number,
): Promise<SteadyLoad> {
  const folder = scratchDir("steady");
  const program = join(import.meta.dir, "steady.py");
  const args = [addresses.join(","), topic, String(partition), String(steadyRate)];
  const child = new Child({
    command: [needTool("python3", "python3"), program, ...args],
    env: { PYTHONPATH: confluentKafka() },
    logPath: join(folder, "producer.log"),
  });
  const waitForOutput = (pattern: RegExp, msMax: number) =>
    waitUntil(`the producer prints ${pattern.source}`, undefined, msMax, () => {
      const found = pattern.exec(child.log());
      if (found === null && !child.running) throw new Error(`the producer exited:\n${child.log()}`);
      return found ?? undefined;
    });
  await waitForOutput(/running/, runningMsMax);
  return {
    async gapAfter(injectFault) {
      child.kill("SIGUSR1");
      injectFault();
      const result = /"gap_ms": ([\d.]+), "failed": (\d+)/;
      const [, gapMs, failed] = await waitForOutput(result, recoveredMsMax);
      await child.exited;
      if (failed !== "0") throw new Error(`${failed} records failed:\n${child.log()}`);
      removeScratchDir(folder);
      return Number(gapMs);
    },
  };
}
