// What the tests of queue workers and group workers have in common.

import { afterAll, beforeAll } from "bun:test";
import { Client, type Received, type Schema } from "../../../src/client/client.ts";
import { Server } from "../../harness/servers/server.ts";

export const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
export const sorted = (values: readonly number[]): number[] => values.toSorted((a, b) => a - b);

/** Accepts only numbers, as a validator library would. */
export const numbers: Schema<number> = {
  "~standard": {
    version: 1,
    validate: (value) =>
      typeof value === "number" ? { value } : { issues: [{ message: "expected a number" }] },
  },
};

/** Starts a node for the file's tests, with short heartbeats, and allows short locks. */
export function useNode() {
  let server: Server;
  let client: Client;
  beforeAll(async () => {
    server = await Server.start({
      kafka: {
        "group.share.min.record.lock.duration.ms": 1000,
        "group.consumer.min.heartbeat.interval.ms": 200,
        "group.consumer.heartbeat.interval.ms": 200,
        "group.consumer.assignment.interval.ms": 0,
        "group.consumer.min.session.timeout.ms": 1000,
      },
    });
    client = new Client({ bootstrap: [server.address] });
  });
  afterAll(async () => {
    await client.close();
    await server.dispose();
  });
  return {
    get server() {
      return server;
    },
    get client() {
      return client;
    },
    /** Returns the records of a topic, with their values as text. */
    async read(topic: string) {
      const records: Received<string | null>[] = [];
      await client
        .topic(topic, { format: "text" })
        .consume(crypto.randomUUID(), (each) => records.push(each), { untilEnd: true });
      return records;
    },
  };
}

/** Runs a worker until `stop`, which resolves when the worker has ended. */
export function start(work: (signal: AbortSignal) => Promise<void>) {
  const stopping = new AbortController();
  const done = work(stopping.signal);
  return { stop: () => (stopping.abort(), done) };
}
