// Buggy and greedy clients for every listener, and clients without a login, as in the threat model of
// SECURITY.md. Each attack keeps a number of connections open, and reopens those that the node closes.
// The counts are enough to fill a pool of a node with 512 MB.
//
//   bun test/node/hostile/attacks.ts TARGET_JSON SEED SCALE    a changing mix of them, until it is killed

import { connect, type Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { Random } from "../../../src/base/random.ts";
import { produceBody } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { BodyWriter } from "../../harness/kafka/connection.ts";
import { basic, scramFinal } from "../../harness/servers/secured.ts";
import { type Listener, partitions, type Target, userOf } from "./target.ts";

export interface Attack {
  readonly listener: Listener;
  /** The pool that it fills. */
  readonly pool: "logins" | "connections" | "requests" | "responses" | null;
  readonly count: number;
  /** Failed logins come from a second address, or they would throttle the other attacks. */
  readonly address?: "127.0.0.3";
  start(socket: Socket): void | Promise<void>;
}

const megabyte = 1_000_000;
const zeros = Buffer.alloc(14 * megabyte);
const allPartitions = Array.from({ length: partitions }, (_, index) => index);

function once<T>(create: () => T): () => T {
  let value: T | undefined;
  return () => (value ??= create());
}

function kafka(key: number, version: number, body: BodyWriter): Buffer {
  const frame = new BodyWriter().int16(key).int16(version).int32(1).string("hostile");
  return new BodyWriter().bytes(frame.raw(body.done()).done()).done();
}

/** Never settles if the connection closes first. */
function exchange(socket: Socket, request: Uint8Array | string): Promise<Buffer> {
  return new Promise((resolve) => socket.once("data", resolve).write(request));
}

async function logIn(socket: Socket, name: string): Promise<void> {
  const authenticate = (message: string) =>
    exchange(socket, kafka(36, 0, new BodyWriter().bytes(Buffer.from(message))));
  const bare = `n=${name},r=nonce`;
  await exchange(socket, kafka(17, 1, new BodyWriter().string("SCRAM-SHA-256")));
  const [first] = /r=nonce.*/.exec(String(await authenticate(`n,,${bare}`))) ?? [];
  if (first !== undefined) await authenticate(scramFinal(userOf(name).password, bare, first));
}

function head(user: string, line: string, ...headers: string[]): string {
  const { authorization } = basic(userOf(user));
  return [
    `${line} HTTP/1.1`,
    "host: localhost",
    `authorization: ${authorization}`,
    ...headers,
    "",
    "",
  ].join("\r\n");
}

function post(user: string, path: string, length: number, type = "application/json"): string {
  return head(user, `POST ${path}`, `content-type: ${type}`, `content-length: ${length}`);
}

function http2Frame(type: number, flags: number, stream: number, payload: Uint8Array): Buffer {
  const header = new BodyWriter().int8(0).int16(payload.length).int8(type).int8(flags);
  return header.int32(stream).raw(payload).done();
}

/** Sends the same request on many streams, with a flow control window of 0 for the responses. */
export function http2Requests(
  count: number,
  headers: Readonly<Record<string, string>>,
  body: Uint8Array | null = null,
  isComplete = true,
): Buffer {
  const block = new BodyWriter();
  const entries = Object.entries({ ":scheme": "http", ":authority": "localhost", ...headers });
  // An object lists its integer keys first, but pseudo-headers must precede them.
  for (const [name, value] of entries.sort(([a], [b]) => +(b[0] === ":") - +(a[0] === ":")))
    block
      .int8(0)
      .int8(name.length)
      .raw(Buffer.from(name))
      .int8(value.length)
      .raw(Buffer.from(value));
  const frames = [
    Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    http2Frame(4, 0, 0, new BodyWriter().int16(4).int32(0).done()),
    http2Frame(4, 1, 0, Buffer.alloc(0)),
  ];
  for (let stream = 1; stream < 2 * count; stream += 2) {
    frames.push(http2Frame(1, body === null ? 5 : 4, stream, block.done()));
    if (body !== null) frames.push(http2Frame(0, Number(isComplete), stream, body));
  }
  return Buffer.concat(frames);
}

export function rpc(user: string, method: string, type = "application/grpc") {
  const path = `/pyralog.v1.PyralogService/${method}`;
  return { ":method": "POST", ":path": path, "content-type": type, ...basic(userOf(user)) };
}

function envelope(message: string): Buffer {
  return new BodyWriter().int8(0).bytes(Buffer.from(message)).done();
}

/** Sends a request again whenever data arrives. */
function repeat(socket: Socket, request: () => Uint8Array | string): void {
  socket.on("data", () => socket.writableLength === 0 && socket.write(request())).write(request());
}

function produceRequest(batch: Uint8Array, waitMs?: number): Buffer {
  return kafka(0, 7, produceBody("t-writes", allPartitions, batch, -1, waitMs));
}

const record = (bytes: number) => [
  { key: null, value: Buffer.alloc(bytes), timestamp: Date.now() },
];
const largeProduce = once(() => produceRequest(encodeBatch(record(0.9 * megabyte)), 100));
const compressedProduce = once(() =>
  produceRequest(encodeBatch(record(100 * megabyte), { codec: "zstd" })),
);
const largeFetch = once(() => {
  const body = new BodyWriter()
    .int32(-1)
    .int32(0)
    .int32(0)
    .int32(50 * megabyte)
    .int8(0);
  body.int32(1).string("t-reads").int32(partitions);
  for (const index of allPartitions)
    body
      .int32(index)
      .int64(0)
      .int32(50 * megabyte);
  return kafka(1, 4, body);
});
/** ConsumeRequest { topic: "t-reads", until_end: true } in protobuf. Its first response has records. */
const consumeMessage = envelope("\n\x07t-reads\x28\x01");
const tooManyTopics = once(() => {
  const body = new BodyWriter().int32(499_000);
  return kafka(19, 2, body.raw(zeros.subarray(0, 16 * 499_000 + 5)));
});
let nextId = 0;

function idle(listener: Listener): Attack {
  return { listener, pool: "logins", count: 1200, start() {} };
}

function send(
  listener: Listener,
  pool: Attack["pool"],
  count: number,
  ...parts: (Uint8Array | string)[]
): Attack {
  const start = (socket: Socket): void => {
    for (const part of parts) socket.write(part);
  };
  return { listener, pool, count, start };
}

/** Like `send`, for a client that reads nothing. */
function stall(...parameters: Parameters<typeof send>): Attack {
  const attack = send(...parameters);
  return { ...attack, start: (socket) => attack.start(socket.pause()) };
}

function afterLogin(
  pool: Attack["pool"],
  count: number,
  user: string,
  start: (socket: Socket) => unknown,
): Attack {
  return {
    listener: "kafka",
    pool,
    count,
    start: (socket) => logIn(socket, user).then(() => void start(socket)),
  };
}

const readPath = "/v1/topics/t-reads/records?from=earliest";
const encodeBody = JSON.stringify({ subject: "t-slow-value", values: ['"a"'] });

export const attacks = {
  "idle Kafka connections": idle("kafka"),
  "idle HTTP connections": idle("http"),
  "idle gRPC connections": idle("grpc"),
  "idle registry connections": idle("registry"),
  "idle metrics connections": idle("metrics"),
  "unread console assets": send(
    "http",
    "logins",
    8,
    http2Requests(256, { ":method": "GET", ":path": "/console/assets/console.js" }),
  ),
  "unread login challenges": send(
    "registry",
    null,
    24,
    http2Requests(256, { ":method": "GET", ":path": "/subjects" }),
  ),
  "bursts of gRPC calls": send(
    "grpc",
    null,
    100,
    http2Requests(100, { ":method": "POST", ":path": "/" }, envelope("")),
  ),

  "wrong passwords with unread bodies": {
    address: "127.0.0.3",
    listener: "http",
    pool: "logins",
    count: 100,
    start: (socket) => {
      socket.write(post(`unknown-${(nextId += 1)}`, "/v1/topics", 2 * megabyte));
      socket.write(zeros.subarray(0, megabyte));
    },
  },
  "wrong passwords over gRPC": {
    address: "127.0.0.3",
    listener: "grpc",
    pool: "logins",
    count: 10,
    start: (socket) =>
      void socket.write(http2Requests(100, rpc(`u${(nextId += 1)}`, "Produce"), envelope(""))),
  },

  "Kafka connections of a user": afterLogin("connections", 3500, "guest", () => {}),
  "HTTP connections of a user": send("http", "connections", 3500, head("guest", "GET /v1/whoami")),
  "registry connections of a user": send(
    "registry",
    "connections",
    3500,
    head("guest", "GET /config"),
  ),
  "gRPC connections of a user": send(
    "grpc",
    "connections",
    500,
    http2Requests(1, rpc("guest", "GetMetadata"), envelope("")),
  ),
  "gRPC streams": send(
    "grpc",
    "requests",
    10,
    http2Requests(100, rpc("tenant", "Consume"), envelope("\n\x07t-empty")),
  ),
  "event streams": send(
    "http",
    "connections",
    800,
    head("tenant", "GET /v1/topics/t-empty/records", "accept: text/event-stream"),
  ),

  "unfinished Kafka requests": afterLogin("requests", 8, "guest", (socket) => {
    socket.write(new BodyWriter().int32(zeros.length + 1).done());
    socket.write(zeros);
  }),
  "unsent HTTP bodies": send("http", null, 100, post("guest", "/v1/schemas/decode", 8 * megabyte)),
  "unfinished HTTP bodies": send(
    "http",
    "requests",
    32,
    post("guest", "/v1/schemas/decode", 8 * megabyte),
    zeros.subarray(0, 3 * megabyte),
  ),
  "unfinished registry bodies": send(
    "registry",
    "requests",
    80,
    post("tenant", "/subjects/t-value", megabyte),
    zeros.subarray(0, megabyte - 1),
  ),
  "unfinished Connect messages": send(
    "http",
    "requests",
    20,
    post("guest", "/pyralog.v1.PyralogService/Produce", 4 * megabyte),
    zeros.subarray(0, 3 * megabyte),
  ),
  "unfinished gRPC messages": send(
    "grpc",
    "requests",
    10,
    http2Requests(100, rpc("guest", "Produce"), zeros.subarray(0, 600), false),
  ),
  "unfinished NDJSON lines": send(
    "http",
    null,
    80,
    post("tenant", "/v1/topics/t-writes/records", 9 * megabyte, "application/x-ndjson"),
    zeros.subarray(0, megabyte),
  ),

  "unread Kafka fetches": afterLogin("responses", 60, "tenant", (socket) =>
    socket.pause().write(Buffer.concat(new Array(64).fill(largeFetch()))),
  ),
  "unread HTTP pages": send(
    "http",
    "responses",
    2,
    http2Requests(40, { ":method": "GET", ":path": readPath, ...basic(userOf("tenant")) }),
  ),
  "unread event streams": stall(
    "http",
    "responses",
    30,
    head("tenant", `GET ${readPath}`, "accept: text/event-stream"),
  ),
  "unread Connect streams": send(
    "http",
    "responses",
    2,
    http2Requests(20, rpc("tenant", "Consume", "application/connect+proto"), consumeMessage),
  ),
  "unread gRPC streams": send(
    "grpc",
    "responses",
    2,
    http2Requests(20, rpc("tenant", "Consume"), consumeMessage),
  ),

  "large batches": afterLogin(null, 4, "tenant", (socket) => repeat(socket, largeProduce)),
  "batches that decompress to 100 MB": afterLogin(null, 8, "tenant", (socket) =>
    repeat(socket, compressedProduce),
  ),
  "invented producer IDs": afterLogin(null, 2, "tenant", (socket) =>
    repeat(socket, () =>
      produceRequest(
        encodeBatch(record(1), { producer: { id: (nextId += 1), epoch: 0, sequence: 0 } }),
      ),
    ),
  ),
  "invented groups": afterLogin(null, 2, "tenant", (socket) =>
    repeat(socket, () => {
      const body = new BodyWriter()
        .string(`t-${(nextId += 1)}`)
        .int32(-1)
        .string("")
        .int64(-1);
      return kafka(
        8,
        2,
        body.int32(1).string("t-reads").int32(1).int32(0).int64(0).string("m".repeat(4000)),
      );
    }),
  ),
  "expensive schemas": send(
    "http",
    null,
    6,
    post("tenant", "/v1/schemas/encode", encodeBody.length),
    encodeBody,
  ),
  "Metadata requests": afterLogin(null, 4, "tenant", (socket) =>
    repeat(socket, () => kafka(3, 1, new BodyWriter().int32(-1))),
  ),
  "requests with too many names": afterLogin(null, 2, "guest", (socket) =>
    socket.write(tooManyTopics()),
  ),
  "invalid frame lengths": send("kafka", null, 20, new BodyWriter().int32(-1).done()),
} satisfies Record<string, Attack>;

/** Connections that an attack opens per round, which must fit in the listen backlog. */
const connectionsPerRound = 100;
const roundMs = 50;
const reconnectMs = 1000;

/** Runs an attack, by default from 127.0.0.2, and returns the function that ends it. */
export function launch(target: Target, attack: Attack, scale = 1): () => void {
  const port = target[attack.listener];
  const dial = (localAddress: string) => connect({ host: "127.0.0.1", localAddress, port });
  return launchWith(dial, attack, scale);
}

/** Like `launch`, on the TCP or TLS connections that `dial` opens. */
export function launchWith(
  dial: (localAddress: string) => Socket,
  attack: Attack,
  scale = 1,
): () => void {
  const sockets = new Set<Socket>();
  let missing = Math.ceil(attack.count * scale);
  const open = (): void => {
    const socket = dial(attack.address ?? "127.0.0.2");
    sockets.add(socket);
    const ready = socket instanceof TLSSocket ? "secureConnect" : "connect";
    socket.on(ready, () => void attack.start(socket.resume()));
    // The node resets connections, which also ends in `close`.
    socket.on("error", () => {});
    socket.on("close", () => {
      sockets.delete(socket);
      setTimeout(() => (missing += 1), reconnectMs).unref();
    });
  };
  const timer = setInterval(() => {
    for (let opened = 0; opened < connectionsPerRound && missing > 0; opened += 1, missing -= 1)
      open();
  }, roundMs);
  return () => {
    clearInterval(timer);
    for (const socket of sockets) socket.destroy();
  };
}

/** Every few seconds, each attack starts or stops at random. About a third run at a time. */
async function runMix(target: Target, seed: number, scale: number): Promise<never> {
  const random = new Random([seed, 1, 2, 3], 0);
  const running = new Map<string, () => void>();
  for (;;) {
    for (const [name, attack] of Object.entries(attacks)) {
      const stop = running.get(name);
      if (random.below(stop === undefined ? 4 : 2) > 0) continue;
      stop?.();
      if (!running.delete(name))
        running.set(name, launch(target, attack, attack.pool === null ? 1 : scale));
    }
    console.log(new Date().toISOString(), [...running.keys()].join(", "));
    await Bun.sleep(5000);
  }
}

if (import.meta.main) {
  const [target = "", seed, scale] = process.argv.slice(2);
  await runMix(JSON.parse(target), Number(seed), Number(scale));
}
