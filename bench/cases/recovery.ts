// Measures the time from exec to the first acknowledged record after kill -9 under load, with a
// large log. If run as root, every second run drops the page cache first to simulate a reboot.

import { writeFileSync } from "node:fs";
import type { Child } from "../../test/harness/process/child.ts";
import { removeScratchDir, waitUntil } from "../../test/harness/process/child.ts";
import { startUntilAcknowledged } from "../harness/first_ack.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { latest } from "../../test/harness/kafka/apis.ts";
import { backgroundProducer, produce } from "../load/rdkafka.ts";
import { freeBytes } from "../../test/harness/process/machine.ts";
import type { Options } from "../harness/options.ts";
import type { LaunchConfig } from "../systems/system.ts";
import { prepareSystem } from "../systems/systems.ts";
import { type Figures, compare, type Side } from "../harness/rounds.ts";
import { rounded } from "../harness/stats.ts";
import { UsageError } from "../harness/usage_error.ts";

const topic = "recovery";
const gib = 2 ** 30;
/** Bytes per run of the load generator, which has a timeout. */
const fillBytes = gib / 2;
const sizeBytes = 1024;
/** The node is killed after this many records, produced at this rate per second. */
const loadRecords = 20_000;
const loadRate = 20_000;
const ackedDeadlineMs = 60_000;
/** Extra free space for preallocated segments and the records that each run adds. */
const spareBytes = 3 * gib;

async function endOf(address: string): Promise<number> {
  const client = await KafkaClient.connect(address);
  try {
    const [end = 0] = await client.listOffsets(topic, 1, latest);
    return end;
  } finally {
    client.close();
  }
}

function dropPageCache(): boolean {
  if (process.getuid?.() !== 0) return false;
  writeFileSync("/proc/sys/vm/drop_caches", "3");
  return true;
}

class RecoverySide implements Side {
  readonly name = "pyralog";
  readonly #launchConfig: LaunchConfig;
  #node: Child;

  constructor(launchConfig: LaunchConfig, node: Child) {
    this.#launchConfig = launchConfig;
    this.#node = node;
  }

  get #address(): string {
    return this.#launchConfig.address ?? "";
  }

  /** Kills the node while requests are in flight. */
  async prepare(): Promise<void> {
    const load = backgroundProducer({
      ...{ address: this.#address, topic, sizeBytes, count: 2 ** 31 - 1 },
      ...{ lingerMs: 5, batchRecords: 10_000, rate: loadRate },
    });
    try {
      const targetOffset = (await endOf(this.#address)) + loadRecords;
      await waitUntil("the load is acknowledged", this.#node, ackedDeadlineMs, async () =>
        (await endOf(this.#address)) >= targetOffset ? true : undefined,
      );
      this.#node.kill("SIGKILL");
      await this.#node.exited;
    } finally {
      await load.kill();
    }
  }

  async measure(round: number): Promise<Figures> {
    await Bun.spawn(["sync"]).exited;
    const cold = round % 2 === 1 && dropPageCache();
    const { child, millis } = await startUntilAcknowledged(this.#launchConfig);
    this.#node = child;
    return { restart_ms: millis, cold: cold ? 1 : 0 };
  }

  stop(): Promise<number> {
    return this.#node.stop();
  }
}

export async function benchRecovery(options: Options): Promise<void> {
  const { durability, settings, quick } = options;
  const bytes = (options.count ?? (quick ? 10_000 : 10 * 2 ** 20)) * sizeBytes;
  const launchConfig = prepareSystem("pyralog", { durability, settings });
  const requiredBytes = bytes + spareBytes;
  if (freeBytes(launchConfig.folder) < requiredBytes) {
    throw new UsageError(
      `recovery needs ${requiredBytes / gib} GiB free in ${launchConfig.folder}`,
    );
  }
  const { child, address } = await startUntilAcknowledged(launchConfig);
  const client = await KafkaClient.connect(address);
  await client.createTopic(topic, 1);
  client.close();
  for (let written = 0; written < bytes; written += fillBytes) {
    console.error(`filling: ${rounded(written / gib)} of ${rounded(bytes / gib)} GiB ...`);
    const count = Math.ceil(Math.min(fillBytes, bytes - written) / sizeBytes);
    await produce({ address, topic, sizeBytes, count, lingerMs: 5, batchRecords: 10_000 });
  }
  const side = new RecoverySide(launchConfig, child);
  try {
    await compare([side], options, { gib: bytes / gib });
  } finally {
    await side.stop();
    removeScratchDir(launchConfig.folder);
  }
}
