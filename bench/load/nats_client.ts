// Requests and replies in the NATS client protocol. Requests of one event loop turn share a write, as in
// the official clients. Source: https://docs.nats.io/reference/reference-protocols/nats-protocol

import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { parseAddress } from "../../test/harness/kafka/connection.ts";

/** The members of a JetStream reply that the loads use. */
export interface JetStreamReply {
  readonly error?: { readonly err_code: number; readonly description: string };
  /** Of a stored message. */
  readonly seq?: number;
  /** Of a stream in a cluster. */
  readonly cluster?: { readonly leader?: string };
}

/** Payloads are Latin-1 strings. */
export class NatsClient implements Disposable {
  readonly #socket: Socket;
  readonly #inbox = crypto.randomUUID().slice(0, 8);
  readonly #waiting = new Map<number, PromiseWithResolvers<string>>();
  /** The replies so far to each `requestMany`. */
  readonly #replies = new Map<number, string[]>();
  #lastId = 0;
  #input = "";
  #output = "";

  static async connect(address: string): Promise<NatsClient> {
    const { hostname: host, port } = parseAddress(address);
    const socket = connect({ host, port, noDelay: true });
    await once(socket, "connect");
    return new NatsClient(socket);
  }

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.on("data", (chunk: Buffer) => this.#receive(chunk.toString("latin1")));
    socket.on("error", (error) => this.#fail(error));
    socket.on("close", () => this.#fail(new Error("the NATS connection was closed")));
    const options = { verbose: false, headers: true, no_responders: true };
    this.#send(`CONNECT ${JSON.stringify(options)}\r\nSUB ${this.#inbox}.* 1\r\n`);
  }

  /** Resolves to the reply's payload, which is empty if the subject has no subscriber. Has no timeout. */
  request(subject: string, payload: string, headers?: Record<string, string>): Promise<string> {
    this.#lastId += 1;
    const reply = Promise.withResolvers<string>();
    this.#waiting.set(this.#lastId, reply);
    const route = `${subject} ${this.#inbox}.${this.#lastId}`;
    if (headers === undefined) this.#send(`PUB ${route} ${payload.length}\r\n${payload}\r\n`);
    else {
      const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
      const head = `NATS/1.0\r\n${lines.join("")}\r\n`;
      const sizes = `${head.length} ${head.length + payload.length}`;
      this.#send(`HPUB ${route} ${sizes}\r\n${head}${payload}\r\n`);
    }
    return reply.promise;
  }

  /** Resolves to the payloads of the replies before the first empty one, which ends a batch of direct gets. */
  async requestMany(subject: string, payload: string): Promise<string[]> {
    const end = this.request(subject, payload);
    const id = this.#lastId;
    const replies: string[] = [];
    this.#replies.set(id, replies);
    await end.finally(() => this.#replies.delete(id));
    return replies;
  }

  /**
   * Creates a stream with file storage, and returns the ID of its leader's node. `config` adds to
   * JetStream's stream configuration. By default, the stream's only subject is its name.
   */
  async createStream(name: string, replicas: number, config: object = {}): Promise<number> {
    const stream = { name, subjects: [name], storage: "file", num_replicas: replicas, ...config };
    let last = "";
    // A new cluster ignores requests until it has a leader, and rejects them until it knows its peers.
    for (let tries = 0; tries < 60; tries += 1) {
      const created = this.request(`$JS.API.STREAM.CREATE.${name}`, JSON.stringify(stream));
      last = await Promise.race([created, Bun.sleep(2000).then(() => "")]);
      const { error, cluster }: JetStreamReply = JSON.parse(last || "{}");
      if (last !== "" && error === undefined && replicas === 1) return 1;
      if (cluster?.leader) return Number(cluster.leader.slice(1));
      await Bun.sleep(250);
    }
    throw new Error(`NATS did not create the stream ${name}: ${last || "no reply"}`);
  }

  [Symbol.dispose](): void {
    this.#socket.destroy();
  }

  #send(text: string): void {
    if (this.#output === "")
      setImmediate(() => {
        this.#socket.write(this.#output, "latin1");
        this.#output = "";
      });
    this.#output += text;
  }

  #receive(text: string): void {
    const input = this.#input + text;
    let at = 0;
    for (let end = input.indexOf("\r\n"); end >= 0; end = input.indexOf("\r\n", at)) {
      const line = input.slice(at, end);
      const [verb, subject = "", ...rest] = line.split(" ");
      if (verb === "MSG" || verb === "HMSG") {
        const start = end + 2;
        const size = Number(rest.at(-1));
        if (start + size + 2 > input.length) break;
        const headerBytes = verb === "HMSG" ? Number(rest.at(-2)) : 0;
        const id = Number(subject.slice(this.#inbox.length + 1));
        this.#onReply(id, input.slice(start + headerBytes, start + size));
        end = start + size;
      } else if (verb === "PING") this.#send("PONG\r\n");
      else if (verb === "-ERR") this.#fail(new Error(`NATS: ${line}`));
      at = end + 2;
    }
    this.#input = input.slice(at);
  }

  #onReply(id: number, payload: string): void {
    const replies = this.#replies.get(id);
    if (replies !== undefined && payload !== "") return void replies.push(payload);
    this.#waiting.get(id)?.resolve(payload);
    this.#waiting.delete(id);
  }

  #fail(error: Error): void {
    for (const { reject } of this.#waiting.values()) reject(error);
    this.#waiting.clear();
  }
}
