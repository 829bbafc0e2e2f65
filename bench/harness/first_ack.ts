// Starts a server and measures the time from exec to the first acknowledged record.

import { join } from "node:path";
import { Child } from "../../test/harness/process/child.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { createTopic, produce } from "../../test/harness/kafka/apis.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import type { LaunchConfig } from "../systems/system.ts";

const deadlineMs = 120_000;
/** The retry interval, which is the resolution of the result. */
const pauseMs = 1;

/** Tries to produce one record. Returns undefined if the server is not ready. */
async function tryProduce(
  address: string,
  topic: string,
  batch: Uint8Array,
): Promise<true | undefined> {
  let connection: Connection | undefined;
  try {
    connection = await Connection.open(address);
    await createTopic(connection, topic);
    const deadline = performance.now() + deadlineMs;
    while (performance.now() < deadline) {
      // Kafka returns error 3 or 6 until the new partition has a leader.
      const { error } = await produce(connection, topic, 0, batch);
      if (error === 0) return true;
      await Bun.sleep(pauseMs);
    }
    return undefined;
  } catch {
    return undefined; // not listening yet, or closed while starting
  } finally {
    connection?.close();
  }
}

export interface StartedServer {
  readonly child: Child;
  readonly address: string;
  /** From exec to the first acknowledged record. */
  readonly millis: number;
}

/** The caller must stop the child. If the server never acknowledges, throws with its log. */
export async function startUntilAcknowledged(
  launchConfig: LaunchConfig,
  topic = "startup",
): Promise<StartedServer> {
  const { command, env, folder, address } = launchConfig;
  if (address === undefined) throw new Error("measuring startup requires a fixed port");
  const batch = singleRecordBatch(crypto.getRandomValues(new Uint8Array(100)), Date.now());
  const startMs = performance.now();
  const child = new Child({
    command,
    logPath: join(folder, "server.log"),
    cwd: folder,
    guarded: false,
    ...(env === undefined ? {} : { env }),
  });
  while ((await tryProduce(address, topic, batch)) === undefined) {
    if (!child.running || performance.now() - startMs > deadlineMs) {
      await child.stop();
      throw new Error(`${launchConfig.name} did not acknowledge:\n${child.log().slice(-3000)}`);
    }
    await Bun.sleep(pauseMs);
  }
  return { child, address, millis: performance.now() - startMs };
}
