// Starts the servers of a case. They stay up through all rounds, so that JVM warm-up and a cold
// page cache are not measured. Only one is under load at a time.

import { KafkaClient } from "../../test/harness/kafka/client.ts";
import type { Options } from "./options.ts";
import type { Member, System } from "../systems/system.ts";
import { type SystemOptions, startSystem } from "../systems/systems.ts";
import { apis } from "../../src/wire/apis.ts";
import { none, partitionIndex } from "../../src/base/ids.ts";
import { openNetwork } from "../../test/harness/kafka/transactional_producer.ts";

export interface Server {
  readonly name: string;
  readonly system: System;
}

const logTailCharacters = 3_000;

/** Starts Pyralog and the systems it is compared with, runs `body`, and always stops them. */
export async function withServers<T>(
  options: Options & SystemOptions,
  body: (ours: Server, others: readonly Server[]) => Promise<T>,
): Promise<T> {
  const started: Server[] = [];
  try {
    for (const name of ["pyralog" as const, ...options.systems]) {
      console.error(`starting ${name} ...`);
      started.push({ name, system: await startSystem(name, options) });
    }
    const [ours, ...others] = started;
    if (ours === undefined) throw new Error("no server was started");
    return await body(ours, others);
  } catch (error) {
    for (const { name, system } of started) {
      console.error(`log of ${name}:\n${system.log().slice(-logTailCharacters)}`);
    }
    throw error;
  } finally {
    await Promise.all(started.map(({ system }) => system.stop()));
  }
}

/** Waits up to 2.4 s for deletion and compilation to end. Each interval spans a retention check. */
export async function waitForIdle(system: System): Promise<void> {
  for (let tries = 0; tries < 4; tries += 1) {
    const start = system.cpuSeconds();
    await Bun.sleep(600);
    if (system.cpuSeconds() - start < 0.08 * system.members.length) return;
  }
}

/** Creates `topic` on every server, runs `body` and deletes the topic. */
export async function withTopic<T>(
  servers: readonly Server[],
  topic: string,
  partitions: number,
  body: () => Promise<T>,
): Promise<T> {
  for (const { system } of servers) {
    const client = await KafkaClient.connect(system.address);
    await client
      .createTopic(topic, partitions, system.topicConfigs, system.replicationFactor)
      .finally(() => client.close());
  }
  const result = await body();
  for (const { system } of servers) {
    const client = await KafkaClient.connect(system.address);
    await client.deleteTopic(topic).finally(() => client.close());
  }
  return result;
}

/** Sends one request per leader, because Kafka delays each until its followers fetch again. */
export async function deleteAllRecords({ address }: System, name: string): Promise<void> {
  const client = await KafkaClient.connect(address);
  const { leaders } = await client.leaders(name).finally(() => client.close());
  await using cleanup = new AsyncDisposableStack();
  const network = cleanup.adopt(openNetwork([address]), (each) => each.close());
  const byLeader = Map.groupBy(leaders.keys(), (index) => leaders[index] ?? -1);
  await Promise.all(
    [...byLeader].map(async ([leader, indexes]) => {
      const connection = await network.node(leader);
      const partitions = indexes.map((index) => ({
        partitionIndex: partitionIndex(index),
        offset: none,
      }));
      const { topics } = await connection.request(apis.DeleteRecords, 2, {
        topics: [{ name, partitions }],
        timeoutMs: 30_000,
      });
      const failed = topics[0]?.partitions.find(({ errorCode }) => errorCode !== 0);
      if (failed) throw new Error(`DeleteRecords ${name} returned error ${failed.errorCode}`);
    }),
  );
}

/** The member that leads the first partition of a topic. */
export async function leaderOf(system: System, topic: string): Promise<Member> {
  const [only, ...others] = system.members;
  if (only !== undefined && others.length === 0) return only;
  const leader = await partitionLeader(system, topic);
  if (leader === undefined) throw new Error(`${topic} has no leader among the members`);
  return leader;
}

async function partitionLeader(system: System, topic: string): Promise<Member | undefined> {
  const client = await KafkaClient.connect(system.address);
  try {
    const { nodes, leaders } = await client.leaders(topic);
    const address = nodes.get(leaders[0] ?? -1);
    return system.members.find((member) => member.address === address);
  } finally {
    client.close();
  }
}

/** Returns the ID of the active controller. Kafka's Metadata response names a random broker instead. */
export async function controllerOf({ address }: System): Promise<number> {
  await using cleanup = new AsyncDisposableStack();
  const connection = await cleanup.adopt(openNetwork([address]), (each) => each.close()).any();
  const { topics, errorCode } = await connection.request(apis.DescribeQuorum, 1, {
    topics: [
      { topicName: "__cluster_metadata", partitions: [{ partitionIndex: partitionIndex(0) }] },
    ],
  });
  const quorum = topics[0]?.partitions[0];
  if (quorum?.errorCode !== 0)
    throw new Error(`DescribeQuorum returned error ${quorum?.errorCode ?? errorCode}`);
  return quorum.leaderId;
}
