// A minimal NATS client for readiness checks and stream setup. Native programs generate the load.

import { waitUntil } from "../../test/harness/process/child.ts";
import { parseAddress } from "../../test/harness/kafka/connection.ts";

const inbox = "_INBOX.bench";
const requestTimeoutMs = 5_000;
const leaderMsMax = 30_000;

export class NatsClient {
  /** Set once, before the client is handed out. */
  #socket: Bun.Socket | undefined;
  #received = "";
  readonly #waiting: PromiseWithResolvers<string>[] = [];

  static async connect(address: string): Promise<NatsClient> {
    const { hostname, port } = parseAddress(address);
    const client = new NatsClient();
    client.#socket = await Bun.connect({
      hostname,
      port,
      socket: {
        data: (_, chunk) => client.#onData(chunk.toString("latin1")),
        close: () => client.#fail(new Error(`${address} closed the connection`)),
        error: (_, error) => client.#fail(error),
      },
    });
    client.#socket.write(`CONNECT {"verbose":false}\r\nSUB ${inbox} 1\r\n`);
    return client;
  }

  close(): void {
    this.#socket?.end();
  }

  /** Sends a request and returns the reply. Replies arrive in request order. */
  async request(subject: string, body: string): Promise<string> {
    const waiting = Promise.withResolvers<string>();
    this.#waiting.push(waiting);
    this.#socket?.write(`PUB ${subject} ${inbox} ${body.length}\r\n${body}\r\n`);
    // A cluster without a leader does not reply.
    const timer = setTimeout(
      () => this.#fail(new Error(`${subject}: timed out`)),
      requestTimeoutMs,
    );
    try {
      return await waiting.promise;
    } finally {
      clearTimeout(timer);
    }
  }

  #onData(chunk: string): void {
    this.#received += chunk;
    for (;;) {
      const end = this.#received.indexOf("\r\n");
      if (end < 0) return;
      const line = this.#received.slice(0, end);
      // MSG <subject> <sid> [reply] <bytes>, then the body; INFO, PING and +OK have no body
      const size = line.startsWith("MSG ") ? Number(line.slice(line.lastIndexOf(" ") + 1)) : 0;
      const next = line.startsWith("MSG ") ? end + 4 + size : end + 2;
      if (this.#received.length < next) return;
      const body = this.#received.slice(end + 2, end + 2 + size);
      this.#received = this.#received.slice(next);
      if (line.startsWith("MSG ")) this.#waiting.shift()?.resolve(body);
      else if (line === "PING") this.#socket?.write("PONG\r\n");
      else if (line.startsWith("-ERR")) this.#fail(new Error(`nats: ${line}`));
    }
  }

  #fail(error: Error): void {
    for (const { reject } of this.#waiting.splice(0)) reject(error);
  }
}

/** Recreates an unlimited file-backed stream whose name and subject are `name`. */
export async function recreateStream(
  address: string,
  name: string,
  replicationFactor = 1,
): Promise<void> {
  const client = await NatsClient.connect(address);
  try {
    await client.request(`$JS.API.STREAM.DELETE.${name}`, "");
    const config = { name, subjects: [name], storage: "file", num_replicas: replicationFactor };
    const response = await client.request(`$JS.API.STREAM.CREATE.${name}`, JSON.stringify(config));
    if (response.includes('"error"'))
      throw new Error(`could not create NATS stream ${name}: ${response}`);
  } finally {
    client.close();
  }
}

/** Returns the number of the stream's leader. Servers are named n1, n2 and so on. */
export async function streamLeader(address: string, name: string): Promise<number> {
  const client = await NatsClient.connect(address);
  try {
    return await waitUntil(`${name} has a leader`, undefined, leaderMsMax, async () => {
      const response = await client.request(`$JS.API.STREAM.INFO.${name}`, "");
      const leader = /"leader":\s*"n(\d+)"/.exec(response)?.[1];
      return leader === undefined ? undefined : Number(leader);
    });
  } finally {
    client.close();
  }
}
