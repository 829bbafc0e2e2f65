// Produces prepared requests at a given rate, or as fast as the leaders acknowledge them. It encodes
// and copies nothing while it runs, so that the servers get the cores.

import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { elementAt } from "../../src/base/arrays.ts";
import { produceBody } from "../../test/harness/kafka/apis.ts";
import { encodeBatch } from "../../test/harness/kafka/batch.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { BodyWriter, parseAddress } from "../../test/harness/kafka/connection.ts";

/** Each has one connection to each leader. A node skips its time slices for a single address. */
const sourceHosts = ["127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.5"];
/** Kafka's default max.in.flight.requests.per.connection. */
const defaultWindow = 5;
/** Index, error code, base offset, append time and log start offset. */
const partitionResponseBytes = 30;

export interface Tls {
  readonly credentials: { readonly ca: string; readonly cert: string; readonly key: string };
  /** Maps a node's plaintext address to that of its TLS listener. */
  addressOf(plaintext: string): string;
}

export function batchOf(records: number, recordBytes: number): Buffer {
  const record = { key: null, value: Buffer.alloc(recordBytes, "x"), timestamp: Date.now() };
  return encodeBatch(Array.from({ length: records }, () => record));
}

/** A Produce v7 request with acks=all, correlation ID 0 and no client ID. */
function requestOf(topic: string, partitions: readonly number[], batch: Uint8Array): Buffer {
  const request = new BodyWriter().int16(0).int16(7).int32(0).string(null);
  request.raw(produceBody(topic, partitions, batch, -1).done());
  return new BodyWriter().bytes(request.done()).done();
}

/** One connection, which sends its requests round robin. */
interface Sender {
  readonly socket: Socket;
  readonly requests: readonly Buffer[];
  /** This many connections send the same requests, and divide the rounds. */
  readonly sharers: number;
}

async function open(address: string, localAddress: string, tls: Tls | undefined): Promise<Socket> {
  const { hostname: host, port } = parseAddress(tls?.addressOf(address) ?? address);
  const at = { host, port, localAddress };
  const socket = tls === undefined ? connect(at) : connectTls({ ...at, ...tls.credentials });
  await once(socket, tls === undefined ? "connect" : "secureConnect");
  return socket.setNoDelay(true);
}

function send(
  { socket, requests, sharers }: Sender,
  topic: string,
  rounds: number,
  durationMs: number,
  window: number,
): Promise<void> {
  // After the size, correlation ID, topic count and topic name.
  const partitionCountAt = 4 + 4 + 4 + 2 + topic.length;
  const total = Math.ceil((rounds * requests.length) / sharers);
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  let due = durationMs === 0 ? total : 0;
  let sent = 0;
  let acknowledged = 0;
  let input: Buffer = Buffer.alloc(0);
  const fillWindow = () => {
    const ready: Buffer[] = [];
    for (; sent < Math.min(due, acknowledged + window); sent += 1)
      ready.push(elementAt(requests, sent % requests.length));
    // The clients of etcd and NATS also write a deep pipeline at once.
    if (window > defaultWindow && ready.length > 1) socket.write(Buffer.concat(ready));
    else for (const request of ready) socket.write(request);
  };
  socket.on("error", reject);
  socket.on("close", () => reject(new Error("the server closed the connection")));
  socket.on("data", (chunk: Buffer) => {
    input = input.length === 0 ? chunk : Buffer.concat([input, chunk]);
    while (input.length >= 4 && input.length >= 4 + input.readInt32BE(0)) {
      for (let index = 0; index < input.readInt32BE(partitionCountAt); index += 1) {
        const error = input.readInt16BE(partitionCountAt + 4 + index * partitionResponseBytes + 4);
        if (error !== 0) return reject(new Error(`Produce to ${topic} returned error ${error}`));
      }
      input = input.subarray(4 + input.readInt32BE(0));
      acknowledged += 1;
    }
    if (acknowledged === total) resolve();
    else fillWindow();
  });
  for (let request = due; request < total; request += 1)
    setTimeout(() => {
      due += 1;
      fillWindow();
    }, Math.random() * durationMs);
  fillWindow();
  return promise;
}

export interface Producers extends Disposable {
  /**
   * Sends the batch `rounds` times to each partition, or throws. The requests are due at random times
   * within `durationMs`, or else all at once. Call it once.
   */
  run(rounds: number, durationMs?: number): Promise<void>;
}

export interface ProducerOptions {
  readonly tls?: Tls | undefined;
  /**
   * A request has a batch for each partition that its producer writes to on that leader, as the
   * requests of a busy Java producer do. Otherwise it has a single batch.
   */
  readonly sharesRequests?: boolean | undefined;
  /** Requests in flight on all connections together. By default, each connection has five. */
  readonly inFlight?: number | undefined;
}

export async function connectProducers(
  bootstrap: string,
  topic: string,
  batch: Uint8Array,
  { tls, sharesRequests, inFlight }: ProducerOptions = {},
): Promise<Producers> {
  const client = await KafkaClient.connect(bootstrap);
  const { nodes, leaders } = await client.leaders(topic).finally(() => client.close());
  const senders: Sender[] = [];
  for (const [leader, led] of Map.groupBy(leaders.keys(), (index) => leaders[index] ?? -1)) {
    const sharers = inFlight !== undefined && leaders.length === 1 ? sourceHosts.length : 1;
    for (const [source, host] of sourceHosts.slice(0, led.length * sharers).entries()) {
      const own = led.filter((_, index) => sharers > 1 || index % sourceHosts.length === source);
      const groups = sharesRequests ? [own] : own.map((partition) => [partition]);
      const requests = groups.map((partitions) => requestOf(topic, partitions, batch));
      senders.push({ socket: await open(nodes.get(leader) ?? "", host, tls), requests, sharers });
    }
  }
  return {
    async run(rounds, durationMs = 0) {
      const windowOf = (index: number) =>
        inFlight === undefined ? defaultWindow : Math.floor((inFlight + index) / senders.length);
      await Promise.all(
        senders.map((sender, index) => send(sender, topic, rounds, durationMs, windowOf(index))),
      );
    },
    [Symbol.dispose]() {
      for (const { socket } of senders) socket.destroy();
    },
  };
}
