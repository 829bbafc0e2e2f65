// Measures unavailability when one of three nodes fails. Each round starts a new cluster, produces at
// a steady rate, and injects a fault into the partition leader.
//
//   F1  kill -9 of a leader that is not the controller
//   F2  kill -9 of a leader that is also the controller
//   F3  like F1 with SIGSTOP, so the node's connections stay open
//   F4  like F2 with SIGSTOP
//   F5  no fault; counts false failure detections (false_alarms.ts)
//
// F1 and F2 use an unmodified client. After SIGSTOP that would only measure the client's timeout, so
// F3 and F4 measure the time until a write on a new connection is acknowledged.

import { tmpdir } from "node:os";
import { FreshClusters } from "../harness/fresh_clusters.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { produce } from "../../test/harness/kafka/apis.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { recreateStream } from "../load/nats_client.ts";
import {
  type SteadyLoad,
  steadyEtcd,
  steadyNats,
  steadyProducer,
  steadyRate,
} from "../load/steady.ts";
import type { Options } from "../harness/options.ts";
import type { Member, System } from "../systems/system.ts";
import { type SystemName, startSystem } from "../systems/systems.ts";
import { publish } from "../report/report.ts";
import { runRounds, type Side } from "../harness/rounds.ts";
import { leaderOf, controllerOf } from "../harness/servers.ts";
import { p95, median, rounded } from "../harness/stats.ts";
import { falseAlarms } from "./false_alarms.ts";

const topic = "failover";
const recoveredMsMax = 60_000;
/** The retry interval, which is the resolution of F3 and F4. */
const pauseMs = 5;

interface Target {
  readonly partition: number;
  readonly victim: Member;
}

function memberOf(system: System, node: number): Member {
  const member = system.members[node - 1];
  if (member === undefined) throw new Error(`${system.name} has no node ${node}`);
  return member;
}

/** Picks a partition whose leader is, or is not, the controller. */
async function kafkaTarget(system: System, isController: boolean): Promise<Target> {
  const client = await KafkaClient.connect(system.address);
  try {
    await client.createTopic(
      topic,
      system.members.length,
      system.topicConfigs,
      system.replicationFactor,
    );
    const { leaders } = await client.leaders(topic);
    const controller = controllerOf(system);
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

async function etcdTarget(system: System): Promise<Member> {
  for (const member of system.members) {
    const url = `http://${member.address}/v3/maintenance/status`;
    const response = await (await fetch(url, { method: "POST", body: "{}" })).text();
    const [, own] = /"member_id":"(\d+)"/.exec(response) ?? [];
    if (response.includes(`"leader":"${own}"`)) return member;
  }
  throw new Error("etcd has no leader");
}

/** Retries a write on each surviving node and returns the ms until one is acknowledged. */
async function firstWrite(system: System, { partition, victim }: Target): Promise<number> {
  const startMs = performance.now();
  const batch = singleRecordBatch(new Uint8Array(100), Date.now());
  let isDone = false;
  const tries = system.members
    .filter((member) => member !== victim)
    .map(async ({ address }) => {
      while (!isDone && performance.now() < startMs + recoveredMsMax) {
        const client = await KafkaClient.connect(address);
        const { error } = await produce(client.connection, topic, partition, batch);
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

async function measureGap(name: SystemName, system: System, options: Options): Promise<number> {
  const kill = (victim: Member) => () => victim.kill("SIGKILL");
  const survivor = (victim: Member) =>
    system.members.find((member) => member !== victim)?.address ?? "";
  const measure = async (victim: Member, load: Promise<SteadyLoad>) =>
    (await load).gapAfter(kill(victim));
  if (name === "nats") {
    await recreateStream(system.address, topic, system.replicationFactor);
    const victim = await leaderOf(system, topic);
    return measure(victim, steadyNats(survivor(victim), topic));
  }
  if (name === "etcd") {
    const victim = await etcdTarget(system);
    return measure(victim, steadyEtcd(survivor(victim)));
  }
  const { shape } = options;
  const target = await kafkaTarget(system, shape === "F2" || shape === "F4");
  if (shape === "F3" || shape === "F4") {
    target.victim.kill("SIGSTOP");
    return firstWrite(system, target);
  }
  const addresses = system.members.map(({ address }) => address);
  return measure(target.victim, steadyProducer(addresses, topic, target.partition));
}

export async function benchFailover(options: Options, command: string): Promise<void> {
  const { subject, shape, systems, durability, settings, nodes, replicationFactor } = options;
  const clusters = new FreshClusters();
  const isFalseAlarmTest = shape === "F5";
  const side = (name: SystemName): Side => {
    const start = () => startSystem(name, { durability, settings, nodes, replicationFactor });
    if (isFalseAlarmTest) return clusters.side({ name, start, ...falseAlarms(options) });
    const measure = async (system: System) => ({ gap_ms: await measureGap(name, system, options) });
    return clusters.side({ name, start, measure });
  };
  const names = isFalseAlarmTest ? [subject] : [subject, ...systems];
  const rounds = isFalseAlarmTest ? { ...options, pairs: 1 } : options;
  const runs = await runRounds(names.map(side), rounds);
  const gaps = (runs.get(subject) ?? []).map(({ figures }) => figures["gap_ms"] ?? Number.NaN);
  const gapP95 = rounded(p95(gaps));
  if (!isFalseAlarmTest)
    console.error(`${shape}: median ${rounded(median(gaps))} ms, p95 ${gapP95} ms`);
  publish({
    options,
    folder: tmpdir(),
    shape: { name: shape, rate: steadyRate, acks: -1 },
    ours: clusters.report(subject, runs),
    others: names.slice(1).map((name) => clusters.report(name, runs)),
    compared: { gap_ms: "cost" },
    extra: isFalseAlarmTest ? {} : { gap_ms_p95: gapP95 },
    command,
  });
}
