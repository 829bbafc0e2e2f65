// Feeds an exactly-once application while nodes and application instances are killed, then compares
// its committed output, as kcat reads it, with a model.

import { deepStrictEqual } from "node:assert";
import { join } from "node:path";
import { elementAt } from "../../../src/base/arrays.ts";
import { Client } from "../../../src/client/client.ts";
import { Session } from "../differential/session.ts";
import { Child, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { kcat, kcatCommand } from "../../harness/tools/kcat.ts";
import { until } from "../../harness/until.ts";
import type { Application } from "./applications.ts";

export interface Options {
  readonly nodes: number;
  readonly strategy: string;
  readonly records: number;
  /** Each round kills one node and one application instance. */
  readonly rounds: number;
}

const keys = 100;
const progressTimeoutMs = 180_000;
/** The leaders of these topics are killed in turn. */
const victims = ["__transaction_state", "output", "__consumer_offsets"];
const readOutput = [
  "-C",
  "-q",
  "-t",
  "output",
  "-X",
  "isolation.level=read_committed",
  "-f",
  "%k %s\n",
];

/** Keeps the instances of an application running. */
class Supervisor {
  /** Instances that exited without being killed. */
  crashes = 0;
  readonly #start: (instance: number) => Child;
  readonly #children: Child[];

  constructor(command: readonly string[], instances: number, cwd: string) {
    this.#start = (i) =>
      new Child({ command: [...command, `app${i}`], logPath: join(cwd, `app${i}.log`), cwd });
    this.#children = Array.from({ length: instances }, (_, i) => this.#start(i));
  }

  get logs(): string {
    return this.#children.map((child) => child.log().slice(-4000)).join("\n");
  }

  restartCrashed(): void {
    for (const [i, child] of this.#children.entries()) {
      if (child.running) continue;
      console.error(`instance ${i} exited:\n${child.log().slice(-1000)}`);
      this.crashes += 1;
      this.#children[i] = this.#start(i);
    }
  }

  async killAndRestart(round: number): Promise<void> {
    const i = round % this.#children.length;
    await kill(elementAt(this.#children, i));
    this.#children[i] = this.#start(i);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#children.map(kill));
  }
}

function kill(child: Child): Promise<number> {
  child.kill("SIGKILL");
  return child.exited;
}

async function leaderOf(cluster: Cluster, name: string): Promise<number> {
  const session = new Session({ name: "pyralog", address: cluster.server(1).address });
  const { topics } = await session.query("Metadata", 9, { topics: [{ name }] });
  session.close();
  // Flink uses no group, so `__consumer_offsets` may not exist.
  return Math.max(1, topics[0]?.partitions[0]?.leaderId ?? 1);
}

function checkOutput(application: Application, records: number, output: string): void {
  const lines = output.trimEnd().split("\n");
  const byKey = Map.groupBy(lines, (line) => Number.parseInt(line, 10));
  for (let key = 0; key < keys; key += 1) {
    const expected: string[] = [];
    for (let value = key, sum = key; value < records; value += keys, sum += value)
      expected.push(`${key} ${application.emitsSums ? sum : value}`);
    deepStrictEqual(byKey.get(key) ?? [], expected);
  }
  deepStrictEqual(lines.length, records);
}

/** Throws if a record is lost, duplicated or reordered. Returns how often the application crashed. */
export async function runExactlyOnce(
  application: Application,
  { nodes, strategy, records, rounds }: Options,
): Promise<number> {
  const command = await application.command();
  await using cleanup = new AsyncDisposableStack();
  const folder = cleanup.adopt(scratchDir("exactly-once"), removeScratchDir);
  const node = {
    "replication.copyset_strategy": strategy,
    "kafka.group_initial_rebalance_delay_ms": 0,
    // With one shard each, killing its leader is certain to hit the application's coordinator.
    "kafka.offsets_topic_num_partitions": 1,
    "kafka.transaction_state_log_num_partitions": 1,
  };
  const cluster = cleanup.adopt(await Cluster.start(nodes, { node, canRebalance: true }), (each) =>
    each.dispose(),
  );
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  const client = cleanup.adopt(new Client({ bootstrap, retryMs: progressTimeoutMs }), (each) =>
    each.close(),
  );
  for (const name of ["input", "output"])
    await client.admin.createTopic({ name, partitions: nodes });
  const supervisor = new Supervisor(
    [...command, bootstrap.join()],
    application.instances ?? 1,
    folder,
  );
  cleanup.defer(() => supervisor.stop());
  const reader = new Child({
    command: kcatCommand(bootstrap.join(), [...readOutput, "-u", "-E", "-m", "180"]),
    logPath: join(folder, "output"),
  });
  cleanup.defer(async () => void (await kill(reader)));

  const producer = client.producer();
  const recordsPerFeed = Math.ceil(records / (4 * rounds + 1));
  let sent = 0;
  /** Sends in bursts, so that transactions are in flight when it returns. */
  const feed = async (): Promise<void> => {
    for (const end = Math.min(records, sent + recordsPerFeed); sent < end; sent += 1) {
      producer.enqueue(
        { topic: "input", key: String(sent % keys), value: String(sent) },
        (error) => {
          if (error !== null) throw error;
        },
      );
      if (sent % 50 === 0) await Bun.sleep(10);
    }
  };
  const feedAndCatchUp = async (): Promise<void> => {
    await feed();
    const isCaughtUp = async (): Promise<boolean> => {
      await Bun.sleep(200);
      supervisor.restartCrashed();
      if (supervisor.crashes > 3 * rounds) throw new Error("the application keeps crashing");
      return (reader.log().match(/^\d+ \d+$/gm)?.length ?? 0) >= sent;
    };
    await until(`the output has ${sent} records`, isCaughtUp, progressTimeoutMs).catch(
      (cause: unknown) => {
        const logs = [...cluster.servers.values()].map((server) => server.logTail());
        throw new Error([supervisor.logs, ...logs].join("\n"), { cause });
      },
    );
  };

  await feedAndCatchUp();
  for (let round = 0; round < rounds; round += 1) {
    const server = cluster.server(
      await leaderOf(cluster, elementAt(victims, round % victims.length)),
    );
    await feed();
    await server.kill9();
    await feedAndCatchUp();
    await server.start();
    await feed();
    if (!application.mustStayUp) await supervisor.killAndRestart(round);
    await feedAndCatchUp();
  }
  await producer.close();
  await supervisor.stop();
  for (const server of cluster.servers.values())
    if (!server.running) throw new Error(`a node crashed:\n${server.logTail()}`);
  checkOutput(application, records, String(await kcat(bootstrap.join(), [...readOutput, "-e"])));
  return supervisor.crashes;
}
