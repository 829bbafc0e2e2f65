// Fault injectors for a single node: power loss, kill -9 and a full disk.

import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../../harness/process/child.ts";
import { code, createTopic, deleteTopic, produce } from "../../../harness/kafka/apis.ts";
import { cli } from "../../../harness/process/cli.ts";
import { encodeBatch } from "../../../harness/kafka/batch.ts";
import { Connection } from "../../../harness/kafka/connection.ts";
import type { Server } from "../../../harness/servers/server.ts";
import { until } from "../../../harness/until.ts";
import type { Load } from "./load.ts";
import type { Random } from "../payload.ts";
import type { FaultInjector } from "./rounds.ts";
import { Volume, type LossMode, type FileSystem } from "../volume.ts";

/** How long the server may keep running after its disk fails. */
const lingerMs = 300;
/** Faults during startup are injected within this time. */
const startMsMax = 250;
/** A volume is replaced when this fraction of it is used. */
const usedFractionMax = 0.7;
/** The data directory is replaced after this many kills, to bound verification time. */
const killsPerFolder = 10;
/** The topic used to test whether writes are accepted. */
const probe = "probe";

export class PowerCuts implements FaultInjector {
  readonly #volume: Volume;
  readonly #nextDrop: () => LossMode;
  readonly dataDir: string;

  constructor(fileSystem: FileSystem, nextDrop: () => LossMode) {
    this.#volume = new Volume(fileSystem);
    this.#nextDrop = nextDrop;
    this.dataDir = join(this.#volume.path, "data");
  }

  async #killAndRemount(server: Server): Promise<void> {
    await server.kill9();
    await this.#volume.remount();
  }

  async inject(server: Server, load: Load, random: Random): Promise<void> {
    load.markInFlightUnknown();
    this.#volume.cutPower(this.#nextDrop());
    // Half the time, leave the server running without its disk. It must stop acknowledging.
    if (random.chance(50)) await Promise.race([load.waitForExit(), Bun.sleep(lingerMs)]);
    await this.#killAndRemount(server);
  }

  async injectAtStartup(server: Server, random: Random): Promise<void> {
    await Bun.sleep(random.below(startMsMax));
    this.#volume.cutPower(this.#nextDrop());
    await this.#killAndRemount(server);
  }

  isExhausted(): boolean {
    return this.#volume.usedFraction() > usedFractionMax;
  }

  dispose(): void {
    this.#volume.dispose();
  }
}

export class Kills implements FaultInjector {
  readonly dataDir: string;
  readonly #folder = scratchDir("kills");
  #injections = 0;

  constructor() {
    this.dataDir = join(this.#folder, "data");
  }

  async inject(server: Server): Promise<void> {
    this.#injections += 1;
    await server.kill9();
  }

  async injectAtStartup(server: Server, random: Random): Promise<void> {
    await Bun.sleep(random.below(startMsMax));
    await server.kill9();
  }

  isExhausted(): boolean {
    return this.#injections >= killsPerFolder;
  }

  dispose(): void {
    removeScratchDir(this.#folder);
  }
}

const storageError = 56; // KAFKA_STORAGE_ERROR

/** Statistics accumulated over a whole run. */
export interface FullDiskStats {
  /** Batches that were rejected with KAFKA_STORAGE_ERROR. */
  rejectedBatches: number;
  /** Starts after kill -9 on a disk without a free block. */
  fullStarts: number;
  /** The longest time from freeing space to the first accepted write. */
  recoveryMsMax: number;
}

/**
 * Fills the disk with an unrelated file under load, and later deletes the file. Every second round
 * also kills the server while the disk is full.
 */
export class FullDisks implements FaultInjector {
  readonly #volume = new Volume("ext4");
  readonly #stats: FullDiskStats;
  readonly dataDir = join(this.#volume.path, "data");
  #injections = 0;

  constructor(stats: FullDiskStats) {
    this.#stats = stats;
  }

  async inject(server: Server, load: Load): Promise<void> {
    const connection = await Connection.open(server.address);
    const creation = await createTopic(connection, this.#victim, { partitions: 3 });
    if (creation.error !== code.none)
      throw new Error(`CreateTopics: ${creation.error} ${creation.message}`);
    await this.#waitForWrite(connection, this.#victim);
    await until("every writer is rejected", () => {
      if (!server.running) throw new Error(`the server exited\n${server.logTail()}`);
      load.check();
      this.#volume.fill();
      return load.writers === 0;
    });
    await load.stop();
    for (const [error, batches] of load.retriableErrors) {
      if (error !== storageError) throw new Error(`unexpected error ${error} on a full disk`);
      this.#stats.rejectedBatches += batches;
    }
    await this.#waitForEvent(server, "disk-full");
    for (const command of ["health", "doctor"]) {
      const { code: exitCode, out, err } = await cli([command, "-b", server.address]);
      if (exitCode === 0 || !`${out}${err}`.includes("produce requests are rejected"))
        throw new Error(`${command} does not see a full disk: ${out}${err}`);
    }
    const deleted = await deleteTopic(connection, this.#victim);
    if (deleted !== code.none) throw new Error(`DeleteTopics on a full disk: error ${deleted}`);
    connection.close();
    this.#volume.fill();
    this.#injections += 1;
    if (this.#injections % 2 === 1) return;
    this.#stats.fullStarts += 1;
    await server.kill9();
  }

  async injectAtStartup(server: Server, random: Random): Promise<void> {
    await Bun.sleep(random.below(startMsMax));
    await server.kill9();
  }

  async heal(server: Server): Promise<void> {
    const connection = await Connection.open(server.address);
    await createTopic(connection, probe, {});
    const start = performance.now();
    this.#volume.free();
    await this.#waitForWrite(connection, probe);
    const spentMs = Math.round(performance.now() - start);
    this.#stats.recoveryMsMax = Math.max(this.#stats.recoveryMsMax, spentMs);
    await this.#waitForEvent(server, "disk-recovered");
    connection.close();
  }

  get #victim(): string {
    return `victim-${this.#injections}`;
  }

  /** Logging is asynchronous, so poll for the event. */
  #waitForEvent(server: Server, event: string): Promise<void> {
    return until(`the log has ${event}`, () => server.log().includes(`"${event}"`));
  }

  async #waitForWrite(connection: Connection, topic: string): Promise<void> {
    const bytes = encodeBatch([
      { key: null, value: Buffer.alloc(1000, topic), timestamp: Date.now() },
    ]);
    await until(`${topic} accepts a write`, async () => {
      return (await produce(connection, topic, 0, bytes)).error === code.none;
    });
  }

  isExhausted(): boolean {
    return this.#volume.usedFraction() > usedFractionMax;
  }

  dispose(): void {
    this.#volume.dispose();
  }
}
