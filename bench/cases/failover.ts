// Measures unavailability when one of three nodes fails. Each round starts a new cluster, produces at
// a steady rate, and injects a fault into the partition leader.
//
// The `kill` workloads send SIGKILL and report the longest gap that an unmodified client sees. The
// `drop` workloads discard the node's packets, as after a power loss, and the `freeze` workloads send
// SIGSTOP. Connections then stay open and that gap would be the client's timeout, so they report the
// time until a write on a new connection is acknowledged. In the `controller` workloads, the leader is
// also Pyralog's controller.

import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { produce } from "../../test/harness/kafka/apis.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { output } from "../../test/harness/process/child.ts";
import { needRoot } from "../../test/harness/tier.ts";
import { needTool, run } from "../../test/harness/tools/tools.ts";
import { steadyProducer } from "../load/steady.ts";
import type { Options } from "../harness/options.ts";
import type { Member, System } from "../systems/system.ts";
import { type SystemName, startSystem } from "../systems/systems.ts";
import { compare, type Side } from "../harness/rounds.ts";
import { controllerOf } from "../harness/servers.ts";

const failoverTopic = "failover";
const recoveredMsMax = 60_000;
/** The retry interval, which is the resolution of `firstWrite`. */
const pauseMs = 5;

export interface Target {
  readonly partition: number;
  readonly victim: Member;
}

function memberOf(system: System, node: number): Member {
  const member = system.members[node - 1];
  if (member === undefined) throw new Error(`${system.name} has no node ${node}`);
  return member;
}

/** Creates the topic, and picks a partition whose leader is, or is not, the controller. */
export async function findTarget(
  system: System,
  isController: boolean,
  topic: string,
): Promise<Target> {
  const client = await KafkaClient.connect(system.address);
  try {
    await client.createTopic(
      topic,
      system.members.length,
      system.topicConfigs,
      system.replicationFactor,
    );
    const { leaders } = await client.leaders(topic);
    const controller = await controllerOf(system);
    const partition = leaders.findIndex((leader) => (leader === controller) === isController);
    if (partition < 0)
      throw new Error(
        `no suitable partition: leaders are ${leaders.join()}, controller is ${controller}`,
      );
    return { partition, victim: memberOf(system, leaders[partition] ?? 0) };
  } finally {
    client.close();
  }
}

/** Retries a write on each surviving node and returns the ms until one is acknowledged. */
async function firstWrite(
  system: System,
  { partition, victim }: Target,
  inject: () => void,
): Promise<number> {
  const startMs = performance.now();
  inject();
  const batch = singleRecordBatch(new Uint8Array(100), Date.now());
  let isDone = false;
  const tries = system.members
    .filter((member) => member !== victim)
    .map(async ({ address }) => {
      while (!isDone && performance.now() < startMs + recoveredMsMax) {
        const client = await KafkaClient.connect(address);
        const { error } = await produce(client.connection, failoverTopic, partition, batch);
        client.close();
        if (error === 0) return performance.now() - startMs;
        await Bun.sleep(pauseMs);
      }
      throw new Error("no write was acknowledged");
    });
  const millis = await Promise.any(tries);
  isDone = true;
  return millis;
}

/**
 * Drops the loopback packets of the victim's listeners and connections. A connection is matched by both
 * of its ports, because the kernel can give its local port to a connection of another process too. The
 * victim is also stopped, so that it cannot open new connections that the rules would not match.
 */
async function measureDrop(system: System, target: Target): Promise<number> {
  needRoot("drop packets");
  const nft = needTool("nft", "nftables");
  const sockets = (await output([needTool("ss", "iproute2"), "-Htanp"])).split("\n");
  const table = `inet pyralog_bench_${process.pid}`;
  const rules = sockets
    .filter((line) => line.includes(`pid=${target.victim.pid},`))
    .flatMap((line) => {
      const [local, remote] = Array.from(line.matchAll(/:(\d+) /g), ([, port]) => port);
      if (remote === undefined) return [`dport ${local}`];
      return [`sport ${local} tcp dport ${remote}`, `sport ${remote} tcp dport ${local}`];
    })
    .map((match) => `add rule ${table} in iif lo tcp ${match} drop`);
  const remove = () => run([nft, `delete table ${table}`], ".");
  run(
    [nft, `add table ${table}; add chain ${table} in { type filter hook input priority 0; }`],
    ".",
  );
  process.once("exit", remove);
  try {
    return await firstWrite(system, target, () => {
      run([nft, rules.join("; ")], ".");
      target.victim.kill("SIGSTOP");
    });
  } finally {
    process.off("exit", remove);
    remove();
  }
}

async function measureGap(system: System, workload: string): Promise<number> {
  const target = await findTarget(system, workload.endsWith("controller"), failoverTopic);
  if (workload.startsWith("drop")) return measureDrop(system, target);
  if (workload.startsWith("freeze"))
    return firstWrite(system, target, () => target.victim.kill("SIGSTOP"));
  const addresses = system.members.map(({ address }) => address);
  const load = await steadyProducer(addresses, failoverTopic, target.partition);
  return load.gapAfter(() => target.victim.kill("SIGKILL"));
}

export async function benchFailover(options: Options): Promise<void> {
  for (const workload of options.workloads) {
    const sideOf = (name: SystemName): Side => ({
      name,
      async measure() {
        const system = await startSystem(name, options);
        try {
          return { gap_ms: await measureGap(system, workload) };
        } finally {
          await system.stop();
        }
      },
    });
    // The other workloads are specific to Pyralog.
    const others = options.systems.filter(
      (name) => workload === "kill-leader" || name === "baseline",
    );
    await compare([sideOf("pyralog"), ...others.map(sideOf)], options, workload);
  }
}
