// A client that writes 1,000 records per second while a disaster comes, and the longest time in which
// none of them was acknowledged. Kafka's peers get an unmodified librdkafka, as Python programs use it.
// NATS and etcd get bare requests to a member that survives, without anything that a client of theirs
// would have to find out first: the best that their users can see.

import { join } from "node:path";
import { Child, removeScratchDir, scratchDir, waitUntil } from "../../test/harness/child.ts";
import { parseAddress } from "../kafka_client.ts";
import { cached, needTool, run } from "../../test/harness/tools.ts";

export const steadyRate = 1000;
const confluentVersion = "2.16.2";
const runningMsMax = 60_000;
const recoveredMsMax = 60_000;
/** The first acknowledgement so long after the disaster ends the run. */
const watchedMs = 2_000;

export interface Steady {
  /** `strike` must not wait. Returns the longest gap after it, in ms. */
  gapAfter(strike: () => void): Promise<number>;
}

/** Folder for PYTHONPATH. */
function confluentKafka(): string {
  return cached(`confluent-kafka-${confluentVersion}`, (scratch) => {
    const python = needTool("python3", "python3-pip");
    const wanted = `confluent-kafka==${confluentVersion}`;
    run([python, "-m", "pip", "install", "-q", "--target", join(scratch, "lib"), wanted], scratch);
    return join(scratch, "lib");
  });
}

export async function steadyProducer(
  addresses: readonly string[],
  topic: string,
  partition: number,
): Promise<Steady> {
  const folder = scratchDir("steady");
  const program = join(import.meta.dir, "steady.py");
  const args = [addresses.join(","), topic, String(partition), String(steadyRate)];
  const child = new Child({
    command: [needTool("python3", "python3"), program, ...args],
    env: { PYTHONPATH: confluentKafka() },
    logPath: join(folder, "producer.log"),
  });
  const says = (pattern: RegExp, msMax: number) =>
    waitUntil(`the producer says ${pattern.source}`, undefined, msMax, () => {
      const found = pattern.exec(child.log());
      if (found === null && !child.running) throw new Error(`the producer ended:\n${child.log()}`);
      return found ?? undefined;
    });
  await says(/running/, runningMsMax);
  return {
    async gapAfter(strike) {
      child.kill("SIGUSR1");
      strike();
      const result = /"gap_ms": ([\d.]+), "failed": (\d+)/;
      const [, gapMs, failed] = await says(result, recoveredMsMax);
      await child.exited;
      if (failed !== "0") throw new Error(`${failed} records failed:\n${child.log()}`);
      removeScratchDir(folder);
      return Number(gapMs);
    },
  };
}

/** Sends at the steady rate; whoever hears of an acknowledgement calls `acknowledged`. */
class Requests implements Steady {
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

  readonly acknowledged = (): void => {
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

  async gapAfter(strike: () => void): Promise<number> {
    this.#longestMs = 0;
    const over = performance.now() + watchedMs;
    strike();
    const isOver = () => (this.#ackedAt >= over ? true : undefined);
    await waitUntil("writes are acknowledged again", undefined, recoveredMsMax, isOver);
    clearInterval(this.#timer);
    return this.#longestMs;
  }
}

/** Publishes to a JetStream subject; every answer with a sequence is an acknowledgement. */
export async function steadyNats(address: string, subject: string): Promise<Steady> {
  const { hostname, port } = parseAddress(address);
  let said = "";
  let acknowledged = (): void => {};
  const socket = await Bun.connect({
    hostname,
    port,
    socket: {
      data(self, chunk) {
        const lines = (said + chunk.toString("latin1")).split("\r\n");
        said = lines.pop() ?? "";
        for (const line of lines) {
          if (line === "PING") self.write("PONG\r\n");
          else if (line.startsWith("{") && line.includes('"seq":')) acknowledged();
        }
      },
    },
  });
  socket.write('CONNECT {"verbose":false}\r\nSUB steady 1\r\n');
  const payload = "x".repeat(100);
  const requests = new Requests(() => {
    socket.write(`PUB ${subject} steady ${payload.length}\r\n${payload}\r\n`);
  });
  ({ acknowledged } = requests);
  return requests.running();
}

const putsMax = 64;
const putMsMax = 500;

/** Puts over etcd's JSON gateway, as many at a time as it takes to keep up. */
export async function steadyEtcd(address: string): Promise<Steady> {
  const body = JSON.stringify({ key: btoa("steady"), value: btoa("x".repeat(100)) });
  let open = 0;
  const requests: Requests = new Requests(() => {
    if (open >= putsMax) return;
    open += 1;
    const signal = AbortSignal.timeout(putMsMax);
    fetch(`http://${address}/v3/kv/put`, { method: "POST", body, signal })
      .then(async (answer) => {
        await answer.arrayBuffer();
        if (answer.ok) requests.acknowledged();
      })
      .catch(() => {}) // without a leader it answers nothing in time: that is the gap
      .finally(() => {
        open -= 1;
      });
  });
  return requests.running();
}
