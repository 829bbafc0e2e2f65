// Starts the servers of a case. They stay up through all rounds, so that JVM warm-up and a cold
// page cache are not measured. Only one is under load at a time.

import { KafkaClient } from "../kafka_client.ts";
import type { Options } from "./options.ts";
import { streamLeader } from "../load/nats_client.ts";
import type { Member, Peer } from "../systems/system.ts";
import { type PeerName, startPeer } from "../systems/systems.ts";

export interface Server {
  readonly name: PeerName;
  readonly peer: Peer;
}

const logTailCharacters = 3_000;

/** Starts the subject and the systems it is compared with, runs `body`, and always stops them. */
export async function withServers<T>(
  options: Options,
  body: (ours: Server, others: readonly Server[]) => Promise<T>,
): Promise<T> {
  const started: Server[] = [];
  try {
    for (const name of [options.subject, ...options.peers]) {
      console.error(`starting ${name} ...`);
      started.push({ name, peer: await startPeer(name, options) });
    }
    const [ours, ...others] = started;
    if (ours === undefined) throw new Error("no server was started");
    return await body(ours, others);
  } catch (error) {
    for (const { name, peer } of started) {
      console.error(`last words of ${name}:\n${peer.log().slice(-logTailCharacters)}`);
    }
    throw error;
  } finally {
    await Promise.all(started.map(({ peer }) => peer.stop()));
  }
}

/**
 * Creates `topic` and deletes `previous`, then syncs so that one side's dirty pages are not written
 * back during the next side's run.
 */
export async function freshTopic(
  peer: Peer,
  topic: string,
  partitions: number,
  previous: string | undefined,
): Promise<void> {
  const client = await KafkaClient.connect(peer.address);
  try {
    if (previous !== undefined) await client.deleteTopic(previous);
    await client.createTopic(topic, partitions, peer.topicConfigs, peer.copies);
  } finally {
    client.close();
  }
  await Bun.spawn(["sync"]).exited;
}

/** The member that leads the first partition of a topic, or the stream of that name. */
export async function leaderOf(peer: Peer, topic: string): Promise<Member> {
  const [only, ...others] = peer.members;
  if (only !== undefined && others.length === 0) return only;
  const leader =
    peer.name === "nats"
      ? peer.members[(await streamLeader(peer.address, topic)) - 1]
      : await partitionLeader(peer, topic);
  if (leader === undefined) throw new Error(`${topic} has no leader among the members`);
  return leader;
}

async function partitionLeader(peer: Peer, topic: string): Promise<Member | undefined> {
  const client = await KafkaClient.connect(peer.address);
  try {
    const { nodes, topics } = await client.metadata([topic]);
    const address = nodes.get(topics[0]?.leaders[0] ?? -1);
    return peer.members.find((member) => member.address === address);
  } finally {
    client.close();
  }
}

/** Returns the ID of the controller with the highest term in the nodes' logs, or 0. */
export function metadataLeader(peer: Peer): number {
  let found = { node: 0, term: 0 };
  for (const [index, member] of peer.members.entries()) {
    for (const [, text] of member.log().matchAll(/"term":(\d+),"event":"raft-leader"/g)) {
      if (Number(text) > found.term) found = { node: index + 1, term: Number(text) };
    }
  }
  return found.node;
}
