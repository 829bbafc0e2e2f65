// Clients that write 1,000 records per second during a fault and report the longest gap between
// acknowledgments. Kafka-compatible systems get unmodified librdkafka through Python. etcd
// gets raw requests to a surviving node, without rediscovery, which is their best case.

import { join } from "node:path";
import {
  Child,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../../test/harness/process/child.ts";
import { cached, needTool, run } from "../../test/harness/tools/tools.ts";

export const steadyRate = 1000;
const confluentVersion = "2.16.2";
const runningMsMax = 60_000;
const recoveredMsMax = 60_000;
/** The run ends at the first acknowledgment this long after the fault. */
const observeMs = 2_000;

export interface SteadyLoad {
  /** Calls `injectFault`, which must not block, and returns the longest gap after it in ms. */
  gapAfter(injectFault: () => void): Promise<number>;
}

/** Folder for PYTHONPATH. */
function confluentKafka(): string {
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

/** Sends at the steady rate. The transport calls `onAck` for each acknowledgment. */
class SteadySender implements SteadyLoad {
  readonly #timer: Timer;
  #sent = 0;
  #ackedAt = Number.POSITIVE_INFINITY;
  #longestMs = 0;
  count = 0;

  constructor(send: () => void) {
    const startMs = performance.now();
    this.#timer = setInterval(() => {
      const due = ((performance.now() - startMs) * steadyRate) / 1000;
      for (; this.#sent < due; this.#sent += 1) send();
    }, 1);
  }

  readonly onAck = (): void => {
    const now = performance.now();
    this.#longestMs = Math.max(this.#longestMs, now - this.#ackedAt);
    this.#ackedAt = now;
    this.count += 1;
  };

  async running(): Promise<this> {
    const enough = () => (this.count >= steadyRate ? true : undefined);
    await waitUntil("writes are acknowledged", undefined, runningMsMax, enough);
    return this;
  }

  async gapAfter(injectFault: () => void): Promise<number> {
    this.#longestMs = 0;
    const endMs = performance.now() + observeMs;
    injectFault();
    const isDone = () => (this.#ackedAt >= endMs ? true : undefined);
    await waitUntil("writes are acknowledged again", undefined, recoveredMsMax, isDone);
    clearInterval(this.#timer);
    return this.#longestMs;
  }
}

const putsMax = 64;
const putMsMax = 500;

/** Puts over etcd's JSON gateway, as many at a time as it takes to keep up. */
export async function steadyEtcd(address: string): Promise<SteadyLoad> {
  const body = JSON.stringify({ key: btoa("steady"), value: btoa("x".repeat(100)) });
  let inFlight = 0;
  const requests: SteadySender = new SteadySender(() => {
    if (inFlight >= putsMax) return;
    inFlight += 1;
    const signal = AbortSignal.timeout(putMsMax);
    fetch(`http://${address}/v3/kv/put`, { method: "POST", body, signal })
      .then(async (response) => {
        await response.arrayBuffer();
        if (response.ok) requests.onAck();
      })
      .catch(() => {}) // requests time out while there is no leader
      .finally(() => {
        inFlight -= 1;
      });
  });
  return requests.running();
}
