// Sends fuzzed requests over real sockets to a node in its own process.
//
//   bun test/fuzz/live.ts [--count 50000] [--seed N]
//
// Connections run concurrently, so a seed does not reproduce the arrival order. Responses must pass
// `ResponseChecker`, the process must stay up, and a valid client must be served afterward. The
// node is replaced every `stepsPerRun` requests. Prints one line of JSON, or exits with 1 and the
// approximate step of the failure.

import type { Socket } from "bun";
import { createTopic, fetchPartition, produce } from "../harness/kafka/apis.ts";
import { encodeBatch } from "../harness/kafka/batch.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { Server } from "../harness/servers/server.ts";
import { generateStep } from "./step_generator.ts";
import { Finding, ResponseChecker } from "./response_checker.ts";
import type { Step } from "./run.ts";
import { topics } from "./request_generator.ts";
import { Vocabulary } from "./vocabulary.ts";

const clientCount = 8;
const stepsPerRun = 20_000;
/** How long to wait before abandoning a request such as a long poll or a rebalance. */
const blockingTimeoutMs = 20;
const blockingApis = new Set(["Fetch", "JoinGroup", "SyncGroup"]);
/** All other requests get enough time that a busy machine does not change the result. */
const responseTimeoutMs = 2000;

export interface LiveReport {
  readonly seed: number;
  readonly requests: number;
  readonly responses: number;
  readonly errors: number;
  readonly closed: number;
}

/** A connection that reconnects after it is closed. */
class Client {
  readonly #port: number;
  readonly #vocabulary: Vocabulary;
  #socket: Socket<undefined> | null = null;
  #checker: ResponseChecker;
  #wake: () => void = () => {};
  #failure: Error | null = null;
  responses = 0;
  errors = 0;
  closed = 0;

  constructor(port: number, vocabulary: Vocabulary) {
    this.#port = port;
    this.#vocabulary = vocabulary;
    this.#checker = new ResponseChecker(vocabulary);
  }

  async apply(step: Step): Promise<void> {
    const socket = this.#socket ?? (await this.#open());
    for (const chunk of step.chunks) {
      this.#checker.onSend(chunk);
      socket.write(chunk);
    }
    const timeoutMs = blockingApis.has(this.#checker.oldestInFlight)
      ? blockingTimeoutMs
      : responseTimeoutMs;
    const deadline = performance.now() + timeoutMs;
    while (this.#socket !== null && !this.#checker.isIdle && performance.now() < deadline) {
      await new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, timeoutMs);
        this.#wake = () => {
          clearTimeout(timer);
          resolve();
        };
      });
    }
    if (this.#failure !== null) throw this.#failure;
    const isWaiting = !this.#checker.isIdle || this.#checker.partialBytes > 0;
    if (this.#socket !== null && (isWaiting || step.disconnect)) this.disconnect();
  }

  async #open(): Promise<Socket<undefined>> {
    const checker = new ResponseChecker(this.#vocabulary);
    this.#checker = checker;
    this.#socket = await Bun.connect<undefined>({
      hostname: "127.0.0.1",
      port: this.#port,
      socket: {
        data: (_, chunk) => this.#runCheck(checker, () => checker.onReceive(new Uint8Array(chunk))),
        close: () => this.#onClose(checker),
        error: () => this.#onClose(checker),
      },
    });
    return this.#socket;
  }

  #runCheck(checker: ResponseChecker, run: () => void): void {
    try {
      if (checker === this.#checker && this.#socket !== null) run();
    } catch (error) {
      this.#failure ??= error instanceof Error ? error : new Error(String(error));
    }
    this.#wake();
  }

  #onClose(checker: ResponseChecker): void {
    if (checker !== this.#checker || this.#socket === null) return;
    // A connection reset can discard the last responses.
    this.#runCheck(checker, () => checker.onClose(true));
    this.#socket = null;
    this.closed += 1;
    this.#count();
    this.#wake();
  }

  disconnect(): void {
    const socket = this.#socket;
    this.#socket = null;
    this.#count();
    socket?.end();
  }

  #count(): void {
    this.responses += this.#checker.responses;
    this.errors += this.#checker.errors;
  }
}

async function expectServing(server: Server, name: string): Promise<void> {
  const client = await Connection.open(server.address);
  const { error } = await createTopic(client, name);
  const batch = encodeBatch([{ key: null, value: Buffer.from("good"), timestamp: Date.now() }]);
  const produceResult = await produce(client, name, 0, batch);
  const read = await fetchPartition(client, name, 0, 0);
  client.close();
  if (error !== 0 || produceResult.error !== 0 || !read.bytes.includes("good"))
    throw new Finding(
      `a valid client failed with errors ${error}, ${produceResult.error}, ${read.error}`,
    );
}

class LiveFinding extends Error {
  override readonly name = "LiveFinding";
}

async function runOnNode(seed: number, first: number, end: number): Promise<readonly Client[]> {
  const server = await Server.start({ kafka: { "offsets.topic.num.partitions": 2 } });
  const vocabulary = new Vocabulary();
  const all = Array.from({ length: clientCount }, () => new Client(server.port, vocabulary));
  let next = first;
  let last = first;
  const run = async (fuzzClient: Client): Promise<void> => {
    while (next < end) {
      last = next;
      next += 1;
      await fuzzClient.apply(generateStep(seed, last, vocabulary));
    }
    fuzzClient.disconnect();
  };
  try {
    const client = await Connection.open(server.address);
    for (const [name, partitions, configs] of topics)
      await createTopic(client, name, { partitions, configs });
    client.close();
    await Promise.all(all.map(run));
    await expectServing(server, "good-afterward");
    await server.stop();
  } catch (error) {
    const message = error instanceof Error ? (error.stack ?? error.message) : String(error);
    const node = server.running ? "" : `\nthe node exited:\n${server.logTail()}`;
    throw new LiveFinding(`seed ${seed}, about step ${last}: ${message}${node}`);
  } finally {
    await server.dispose();
  }
  return all;
}

export async function fuzzLive(seed: number, count: number): Promise<LiveReport> {
  const sum = { responses: 0, errors: 0, closed: 0 };
  for (let first = 0; first < count; first += stepsPerRun) {
    for (const fuzzClient of await runOnNode(seed, first, Math.min(count, first + stepsPerRun))) {
      sum.responses += fuzzClient.responses;
      sum.errors += fuzzClient.errors;
      sum.closed += fuzzClient.closed;
    }
  }
  return { seed, requests: count, ...sum };
}

async function main(args: readonly string[]): Promise<number> {
  const value = (name: string): number | null => {
    const at = args.indexOf(name);
    return at < 0 ? null : Number(args[at + 1]);
  };
  const seed = value("--seed") ?? Math.floor(Math.random() * 2 ** 31);
  const started = performance.now();
  try {
    const report = await fuzzLive(seed, value("--count") ?? 50_000);
    const seconds = Math.round((performance.now() - started) / 1000);
    console.log(JSON.stringify({ fuzz: "live", ...report, seconds }));
    return 0;
  } catch (error) {
    if (!(error instanceof LiveFinding)) throw error;
    console.log(error.message);
    return 1;
  }
}

if (import.meta.main) process.exit(await main(process.argv.slice(2)));
