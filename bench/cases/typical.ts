// Measures the workload that most users have: Java clients with default settings, records of 1 KB
// at a steady rate over 100 partitions, and consumer groups at the tail.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { kafkaLibs } from "../../test/harness/tools/kafka_jars.ts";
import { cached, needJava, needTool, run } from "../../test/harness/tools/tools.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { idleShareBetween, sampleCpu } from "../harness/quiet_machine.ts";
import { compare, type Side, warmUpFor, warmUpJit } from "../harness/rounds.ts";
import { type Server, withTopic } from "../harness/servers.ts";

const partitions = 100;
/** The last arguments of Typical.java. */
export const typicalWorkloads: Readonly<Record<string, readonly [groups: string, mode: string]>> = {
  "1-group": ["1", "plain"],
  "4-groups": ["4", "plain"],
  lz4: ["1", "lz4"],
  transactions: ["1", "transactions"],
};

/** Lets Typical.java extend the JDK's socket factory. */
const exportsFlag = "--add-exports=java.base/sun.nio.ch=ALL-UNNAMED";

/** Compiles the clients on first use, and returns their class path. */
function classPath(): string {
  const source = join(import.meta.dir, "../load/Typical.java");
  const libs = `${kafkaLibs()}/*`;
  const classes = cached(`typical-${Bun.hash(readFileSync(source)).toString(36)}`, (scratch) => {
    const javac = needTool("javac", "openjdk-25-jdk-headless");
    run([javac, exportsFlag, "-proc:none", "-cp", libs, "-d", "classes", source], scratch);
    return join(scratch, "classes");
  });
  return `${classes}:${libs}`;
}

/** One JVM for each server. It stays up through all rounds, so that the clients are warm too. */
class JavaClients implements AsyncDisposable {
  readonly #process: Bun.Subprocess<"pipe", "pipe", "inherit">;
  readonly #lines: AsyncIterator<string>;

  constructor(address: string, topic: string, args: readonly string[]) {
    const java = [needJava(), "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"];
    const program = [exportsFlag, "-cp", classPath(), "Typical"];
    this.#process = Bun.spawn([...java, ...program, address, topic, ...args], {
      stdio: ["pipe", "pipe", "inherit"],
    });
    this.#lines = createInterface(Readable.from(this.#process.stdout))[Symbol.asyncIterator]();
  }

  async nextLine(): Promise<string> {
    const line = await this.#lines.next();
    if (line.done === true) throw new Error("the Java clients have exited");
    return line.value;
  }

  /** Returns once every group has received the records. */
  async run(rate: number, count: number) {
    await this.#process.stdin.write(`${rate} ${count}\n`);
    await this.#process.stdin.flush();
    const [p50 = NaN, p99 = NaN] = (await this.nextLine()).split(" ").map(Number);
    return { end_to_end_p50_us: p50, end_to_end_p99_us: p99 };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#process.kill("SIGKILL");
    await this.#process.exited;
  }
}

export async function benchTypical(servers: readonly Server[], options: Options): Promise<void> {
  const rate = options.quick ? 500 : 10_000;
  const count = options.count ?? (options.quick ? 1 : 3) * rate;
  for (const workload of options.workloads) {
    const topic = `typical-${workload}`;
    const args = typicalWorkloads[workload] ?? [];
    await withTopic(servers, topic, partitions, async () => {
      await using cleanup = new AsyncDisposableStack();
      const sides: Side[] = [];
      for (const { name, system } of servers) {
        const clients = cleanup.use(new JavaClients(system.address, topic, args));
        await clients.nextLine();
        sides.push({
          name,
          fillsBytes: count * 1000 * (system.replicationFactor ?? 1),
          async measure(round) {
            // The warm-up ends when the server is warm, so its runs are long enough for the clients.
            const records = round < 0 ? 2 * count : count;
            const meter = startCpuMeter(system);
            const start = sampleCpu();
            const latency = await clients.run(rate, records);
            const cpu = meter();
            const cores = (cpu.seconds * rate) / records;
            const idle_share = idleShareBetween(start, sampleCpu());
            return { cores, ...latency, jit_share: cpu.jitShare, idle_share };
          },
        });
      }
      // A server without idle time gets larger batches, so it looks cheap long before it is warm.
      if (options.warmUpSeconds === undefined) await warmUpJit(sides, options, 25 * options.nodes);
      else await warmUpFor(sides, options.warmUpSeconds);
      await compare(sides, options, workload);
    });
  }
}
