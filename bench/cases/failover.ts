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
import { KafkaClient, singleRecordBatch } from "../kafka_client.ts";
import { freshStream } from "../load/nats_client.ts";
import { type Steady, steadyEtcd, steadyNats, steadyProducer, steadyRate } from "../load/steady.ts";
import type { Options } from "../harness/options.ts";
import type { Member, Peer } from "../systems/system.ts";
import { type PeerName, startPeer } from "../systems/systems.ts";
import { publish } from "../report/report.ts";
import { runRounds, type Side } from "../harness/rounds.ts";
import { leaderOf, metadataLeader } from "../harness/servers.ts";
import { almostAllOf, median, rounded } from "../harness/stats.ts";
import { falseAlarms } from "./false_alarms.ts";

const topic = "failover";
const recoveredMsMax = 60_000;
/** The retry interval, which is the resolution of F3 and F4. */
const pauseMs = 5;

interface Target {
  readonly partition: number;
  readonly victim: Member;
}

function memberOf(peer: Peer, node: number): Member {
  const member = peer.members[node - 1];
  if (member === undefined) throw new Error(`${peer.name} has no node ${node}`);
  return member;
}

/** Picks a partition whose leader is, or is not, the controller. */
async function kafkaTarget(peer: Peer, isController: boolean): Promise<Target> {
  const client = await KafkaClient.connect(peer.address);
  try {
    await client.createTopic(topic, peer.members.length, peer.topicConfigs, peer.copies);
    const { leaders = [] } = (await client.metadata([topic])).topics[0] ?? {};
    const controller = metadataLeader(peer);
    const partition = leaders.findIndex((leader) => (leader === controller) === isController);
    if (partition < 0)
      throw new Error(`no suitable partition: leaders are ${leaders.join()}, controller is ${controller}`);
    return { partition, victim: memberOf(peer, leaders[partition] ?? 0) };
  } finally {
    client.close();
  }
}

async function etcdTarget(peer: Peer): Promise<Member> {
  for (const member of peer.members) {
    const url = `http://${member.address}/v3/maintenance/status`;
    const answer = await (await fetch(url, { method: "POST", body: "{}" })).text();
    const [, own] = /"member_id":"(\d+)"/.exec(answer) ?? [];
    if (answer.includes(`"leader":"${own}"`)) return member;
  }
  throw new Error("etcd has no leader");
}

/** Retries a write on each surviving node and returns the ms until one is acknowledged. */
async function firstWrite(peer: Peer, { partition, victim }: Target): Promise<number> {
  const startMs = performance.now();
  const batch = singleRecordBatch(new Uint8Array(100), Date.now());
  let isDone = false;
  const tries = peer.members
    .filter((member) => member !== victim)
    .map(async ({ address }) => {
      while (!isDone && performance.now() < startMs + recoveredMsMax) {
        const client = await KafkaClient.connect(address);
        const { errorCode } = await client.produce(topic, partition, batch);
        client.close();
        if (errorCode === 0) return performance.now() - startMs;
        await Bun.sleep(pauseMs);
      }
      throw new Error("no write was acknowledged");
    });
  const millis = await Promise.any(tries);
  isDone = true;
  return millis;
}

async function measureGap(name: PeerName, peer: Peer, options: Options): Promise<number> {
  const kill = (victim: Member) => () => victim.kill("SIGKILL");
  const survivor = (victim: Member) =>
    peer.members.find((member) => member !== victim)?.address ?? "";
  const measure = async (victim: Member, load: Promise<Steady>) =>
    (await load).gapAfter(kill(victim));
  if (name === "nats") {
    await freshStream(peer.address, topic, peer.copies);
    const victim = await leaderOf(peer, topic);
    return measure(victim, steadyNats(survivor(victim), topic));
  }
  if (name === "etcd") {
    const victim = await etcdTarget(peer);
    return measure(victim, steadyEtcd(survivor(victim)));
  }
  const { shape } = options;
  const target = await kafkaTarget(peer, shape === "F2" || shape === "F4");
  if (shape === "F3" || shape === "F4") {
    target.victim.kill("SIGSTOP");
    return firstWrite(peer, target);
  }
  const addresses = peer.members.map(({ address }) => address);
  return measure(target.victim, steadyProducer(addresses, topic, target.partition));
}

export async function benchFailover(options: Options, command: string): Promise<void> {
  const { subject, shape, peers, durability, settings, nodes, copies } = options;
  const clusters = new FreshClusters();
  const isFalseAlarmTest = shape === "F5";
  const side = (name: PeerName): Side => {
    const start = () => startPeer(name, { durability, settings, nodes, copies });
    if (isFalseAlarmTest) return clusters.side({ name, start, ...falseAlarms(options) });
    const measure = async (peer: Peer) => ({ gap_ms: await measureGap(name, peer, options) });
    return clusters.side({ name, start, measure });
  };
  const names = isFalseAlarmTest ? [subject] : [subject, ...peers];
  const rounds = isFalseAlarmTest ? { ...options, pairs: 1 } : options;
  const runs = await runRounds(names.map(side), rounds);
  const gaps = (runs.get(subject) ?? []).map(({ figures }) => figures["gap_ms"] ?? Number.NaN);
  const gapP95 = rounded(almostAllOf(gaps));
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
