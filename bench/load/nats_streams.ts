// Publishes messages of 100 bytes to JetStream streams, which stand for the partitions of a topic. As
// with the Kafka protocol, each request goes straight to the stream's leader.

import { elementAt } from "../../src/base/arrays.ts";
import type { System } from "../systems/system.ts";
import { type JetStreamReply, NatsClient } from "./nats_client.ts";

const connectionsPerLeader = 4;
const payload = "x".repeat(100);
const drainMsMax = 30_000;

export interface Streams extends AsyncDisposable {
  /** Keeps `inFlight` requests in flight for that long, and returns the acknowledgments per second. */
  publish(inFlight: number, durationMs: number): Promise<number>;
}

export async function createStreams(system: System, name: string, count: number): Promise<Streams> {
  const admin = await NatsClient.connect(system.address);
  const names = Array.from({ length: count }, (_, index) => `${name}-${index}`);
  const replicas = system.replicationFactor ?? 1;
  const leaders = await Promise.all(names.map((each) => admin.createStream(each, replicas)));
  const byLeader = Map.groupBy(names, (_, index) => elementAt(leaders, index));
  const senders: { client: NatsClient; subjects: readonly string[] }[] = [];
  for (const [leader, subjects] of byLeader) {
    const { address } = elementAt(system.members, leader - 1);
    for (let nth = 0; nth < connectionsPerLeader; nth += 1)
      senders.push({ client: await NatsClient.connect(address), subjects });
  }
  return {
    async publish(inFlight, durationMs) {
      const startMs = performance.now();
      let acknowledged = 0;
      const loops = Array.from({ length: inFlight }, async (_, loop) => {
        const { client, subjects } = elementAt(senders, loop % senders.length);
        for (let nth = loop; performance.now() < startMs + durationMs; nth += 1) {
          const text = await client.request(elementAt(subjects, nth % subjects.length), payload);
          const { seq }: JetStreamReply = JSON.parse(text || "{}");
          if (!seq) throw new Error(`NATS did not store a message: ${text || "no leader"}`);
          acknowledged += 1;
        }
      });
      const isDrained = await Promise.race([
        Promise.all(loops),
        Bun.sleep(durationMs + drainMsMax),
      ]);
      if (!isDrained) throw new Error("NATS did not acknowledge every message");
      return (1000 * acknowledged) / (performance.now() - startMs);
    },
    async [Symbol.asyncDispose]() {
      // The heartbeats of idle streams would take CPU from the next workload.
      const deleted = names.map((each) => admin.request(`$JS.API.STREAM.DELETE.${each}`, ""));
      await Promise.race([Promise.allSettled(deleted), Bun.sleep(drainMsMax)]);
      for (const client of [admin, ...senders.map((each) => each.client)]) client[Symbol.dispose]();
    },
  };
}
