// Measures a server's RSS when idle after one record, and its peak RSS under load. Each round
// starts a new process, so memory left over from a load does not count as idle.

import { removeScratchDir } from "../../test/harness/process/child.ts";
import { startUntilAcknowledged } from "../harness/first_ack.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { produceInParallel } from "../load/rdkafka.ts";
import type { Options } from "../harness/options.ts";
import type { LaunchConfig } from "../systems/system.ts";
import { type SystemName, prepareSystem } from "../systems/systems.ts";
import { treeRssBytes } from "../../test/harness/process/proc.ts";
import { publish, sideReport } from "../report/report.ts";
import { type Figures, runRounds, type Side } from "../harness/rounds.ts";
import { type Shape, shapeFields, shapeOf } from "../harness/workloads.ts";
import { loadOf } from "./produce.ts";

const topic = "memory";
/** Lets the process release the memory used during startup. */
const pauseMs = 5_000;
const sampleMs = 50;
const stopDeadlineMs = 20_000;

/** Samples RSS until `work` completes and returns the maximum. */
async function peakBytes(pid: number, work: Promise<unknown>): Promise<number> {
  let peak = treeRssBytes(pid);
  let working = true;
  const ended = work.finally(() => {
    working = false;
  });
  while (working) {
    peak = Math.max(peak, treeRssBytes(pid));
    await Promise.race([ended, Bun.sleep(sampleMs)]);
  }
  await ended;
  return peak;
}

function sideOf(
  name: SystemName,
  options: Options,
  shape: Shape,
  launchConfigs: LaunchConfig[],
): Side {
  const { durability, settings } = options;
  return {
    name,
    prepare() {
      launchConfigs.push(prepareSystem(name, { durability, settings }, true));
      return Promise.resolve();
    },
    async measure(): Promise<Figures> {
      const config = launchConfigs.at(-1);
      if (config === undefined) throw new Error("call prepare before measure");
      const { child, address } = await startUntilAcknowledged(config);
      try {
        await Bun.sleep(pauseMs);
        const idle = treeRssBytes(child.pid);
        const client = await KafkaClient.connect(address);
        await client.createTopic(topic, shape.partitions, config.topicConfigs);
        client.close();
        const load = { ...loadOf(shape, options.idempotent), address, topic };
        const peak = await peakBytes(child.pid, produceInParallel(load, shape.producers));
        return { idle_rss_mb: idle / 1e6, load_rss_mb: peak / 1e6 };
      } finally {
        await child.stop(stopDeadlineMs);
        removeScratchDir(config.folder);
      }
    },
  };
}

export async function benchMemory(options: Options, command: string): Promise<void> {
  const shape = shapeOf(options);
  const names = [options.subject, ...options.systems];
  const launchConfigs = new Map<SystemName, LaunchConfig[]>(names.map((name) => [name, []]));
  const sides = names.map((name) => sideOf(name, options, shape, launchConfigs.get(name) ?? []));
  const runs = await runRounds(sides, options);
  const [ours, ...others] = names.map((name) => {
    const system = launchConfigs.get(name)?.at(-1);
    if (system === undefined) throw new Error(`${name} was not prepared`);
    return { ...sideReport({ name, system }, runs), folder: system.folder };
  });
  if (ours === undefined) throw new Error("no server was started");
  publish({
    options,
    folder: ours.folder,
    shape: shapeFields(shape, options),
    ours,
    others,
    compared: { idle_rss_mb: "cost", load_rss_mb: "cost" },
    command,
  });
}
