// The requests of `bench http`, and the clients that send them as fast as they are served.

import { connect as connectHttp2 } from "node:http2";
import { connect } from "node:net";
import { create, toBinary } from "@bufbuild/protobuf";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { Packr } from "msgpackr/index-no-eval";
import { ProduceRequestSchema } from "../../src/api/rpc/pyralog.gen.ts";
import { elementAt } from "../../src/base/arrays.ts";

export const topic = "http";
export const connectionCount = 32;

/** A keyed order of about 250 bytes. Its many short fields cost more to parse than one long string. */
export function eventOf(n: number) {
  const items = Array.from({ length: 1 + (n % 3) }, (_, i) => ({
    sku: `sku-${100_000 + i * n}`,
    quantity: (n + i) % 20,
    price: (n % 9999) / 100,
  }));
  const id = Bun.MD5.hash(String(n), "hex");
  const at = "2027-01-03T10:00:00Z";
  const value = { id, type: "order.created", at, total: n / 100, paid: n % 2 === 0, items };
  return { key: `user-${n}`, value };
}

type Event = ReturnType<typeof eventOf>;

export interface Load {
  readonly label: string;
  /** Records per request. */
  readonly count: number;
  readonly kind: "write" | "read" | "grpc";
  readonly type?: string;
  readonly encode?: (events: readonly Event[]) => string | Uint8Array;
  /** Whether a server that stores nothing takes this load too. */
  readonly hasFloor?: boolean;
  readonly hasLogin?: boolean;
  readonly hasIdempotencyKey?: boolean;
  readonly isMinimal?: boolean;
  readonly addressCount?: number;
}

const json =
  (recordOf: (event: Event, index: number) => object = (event) => event) =>
  (events: readonly Event[]) =>
    JSON.stringify(events.length === 1 ? events[0] : { records: events.map(recordOf) });
const asBytes = ({ key, value }: Event) => ({
  key: Buffer.from(key),
  value: Buffer.from(JSON.stringify(value)),
});
const grpc = (events: readonly Event[]) => {
  const request = create(ProduceRequestSchema, { topic, records: events.map(asBytes) });
  return encodeEnvelope(0, toBinary(ProduceRequestSchema, request));
};
const write = (label: string, count: number, rest: Partial<Load> = {}): Load => ({
  label,
  count,
  kind: "write",
  encode: json(),
  hasFloor: rest.type === undefined,
  ...rest,
});

export const loads: Readonly<Record<string, Load>> = {
  "write-1": write("Write 1 record per request", 1),
  "write-1-addresses": write("Write 1, from 32 addresses", 1, { addressCount: connectionCount }),
  "write-100": write("Write 100", 100),
  "write-1000": write("Write 1,000", 1000),
  "write-1000-minimal": write("Write 1,000 with return=minimal", 1000, {
    isMinimal: true,
    hasFloor: false,
  }),
  ndjson: write("Upload 10,000 lines of NDJSON", 10_000, {
    type: "application/x-ndjson",
    encode: (events) => events.map((each) => `${JSON.stringify(each)}\n`).join(""),
  }),
  "read-100": { label: "Read 100", count: 100, kind: "read", hasFloor: true },
  "read-1000": { label: "Read 1,000", count: 1000, kind: "read", hasFloor: true },
  headers: write("Write 100 with a header each", 100, {
    encode: json((each) => ({ ...each, headers: [{ key: "trace", value: each.value.id }] })),
  }),
  escapes: write("Write 100 strings with escapes", 100, {
    encode: json(({ key, value }) => ({ key, value: JSON.stringify(value) })),
  }),
  timestamps: write("Write 100 with timestamps", 100, {
    encode: json((each, i) => ({ ...each, timestamp: new Date(Date.now() - i) })),
  }),
  base64: write("Write 100 in base64", 100, {
    encode: json(({ key, value }) => ({ key, valueBase64: btoa(JSON.stringify(value)) })),
  }),
  login: write("Write 100 with a password", 100, { hasLogin: true, hasFloor: false }),
  idempotent: write("Write 100 with an Idempotency-Key", 100, {
    hasIdempotencyKey: true,
    hasFloor: false,
  }),
  msgpack: write("Write 100 in MessagePack", 100, {
    type: "application/msgpack",
    encode: (events) => new Packr({ useRecords: false }).pack({ records: events.map(asBytes) }),
  }),
  "grpc-1": write("Write 1 over gRPC", 1, { kind: "grpc", encode: grpc }),
  "grpc-100": write("Write 100 over gRPC", 100, { kind: "grpc", encode: grpc }),
};

export const login = { user: "admin", password: "benchmark-password" };
/** Reads start at different offsets below this one. */
export const storedCount = 10_000;

/** Different bodies, so that the processor cannot learn one by heart. */
function bodiesOf({ count, encode }: Load): Buffer[] {
  return Array.from({ length: Math.min(20, storedCount / count) }, (_, body) =>
    Buffer.from(encode?.(Array.from({ length: count }, (_, i) => eventOf(body * count + i))) ?? ""),
  );
}

function headOf(load: Load, n: number, body: Buffer): string {
  const path = `/v1/topics/${topic}/records`;
  const lines = [
    load.kind === "read"
      ? `GET ${path}?limit=${load.count}&from=0:${450 * (n % 20)} HTTP/1.1`
      : `POST ${path} HTTP/1.1\r\ncontent-type: ${load.type ?? "application/json"}\r\ncontent-length: ${body.length}`,
    "host: localhost",
  ];
  if (load.hasLogin) lines.push(`authorization: Basic ${btoa(`${login.user}:${login.password}`)}`);
  if (load.isMinimal) lines.push("prefer: return=minimal");
  if (load.hasIdempotencyKey) lines.push(`idempotency-key: ${crypto.randomUUID()}`);
  return `${lines.join("\r\n")}\r\n\r\n`;
}

interface Client {
  /** Rejects unless the request succeeds. */
  send(n: number, body: Buffer): Promise<void>;
  close(): void;
}

/** It only finds the end of each response, because `fetch` would take more CPU than the server. */
function httpClient(load: Load, port: number, index: number): Client {
  const localAddress = `127.0.0.${1 + (index % (load.addressCount ?? 1))}`;
  const socket = connect({ host: "127.0.0.1", port, localAddress, noDelay: true });
  let pending = Promise.withResolvers<void>();
  /** Infinite for a chunked body, and null between responses. */
  let bytesLeft: number | null = null;
  let tail = "";
  let partialHead: Buffer | null = null;
  socket.on("error", (error) => pending.reject(error));
  socket.on("data", (chunk: Buffer) => {
    const bytes = partialHead === null ? chunk : Buffer.concat([partialHead, chunk]);
    if (bytesLeft === null) {
      const head = bytes.toString("latin1", 0, bytes.indexOf("\r\n\r\n") + 4);
      partialHead = head.endsWith("\r\n\r\n") ? null : bytes;
      if (partialHead !== null) return;
      if (!head.startsWith("HTTP/1.1 200")) return pending.reject(new Error(bytes.toString()));
      bytesLeft = head.length + Number(/content-length: (\d+)/i.exec(head)?.[1] ?? Infinity);
    }
    bytesLeft -= bytes.length;
    tail = (tail + bytes.toString("latin1", Math.max(0, bytes.length - 7))).slice(-7);
    if (bytesLeft > 0 && tail !== "\r\n0\r\n\r\n") return;
    bytesLeft = null;
    pending.resolve();
  });
  return {
    send(n, body) {
      pending = Promise.withResolvers();
      socket.write(Buffer.concat([Buffer.from(headOf(load, n, body)), body]));
      return pending.promise;
    },
    close: () => socket.destroy(),
  };
}

/** All calls share one connection, as with a gRPC channel. */
function grpcClient(port: number): Client {
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  const headers = {
    ":method": "POST",
    ":path": "/pyralog.v1.PyralogService/Produce",
    "content-type": "application/grpc",
  };
  return {
    send: (_, body) =>
      new Promise((resolve, reject) => {
        let status: unknown;
        const stream = session.request(headers).on("error", reject);
        stream.on("trailers", (trailers) => (status = trailers["grpc-status"]));
        stream.on("end", () => (status === "0" ? resolve() : reject(new Error("a call failed"))));
        stream.resume().end(body);
      }),
    close: () => session.destroy(),
  };
}

/** Returns the records that were written or read within about `seconds`, and the exact time. */
export async function runLoad(load: Load, ports: readonly number[], seconds: number) {
  const bodies = bodiesOf(load);
  const channel = load.kind === "grpc" ? grpcClient(elementAt(ports, 0)) : null;
  // Fewer clients saturate a node if their requests are large.
  const clients = Array.from(
    { length: Math.min(connectionCount, Math.max(4, 16_000 / load.count)) },
    (_, i) => channel ?? httpClient(load, elementAt(ports, i % ports.length), i),
  );
  const start = performance.now();
  let sent = 0;
  const repeat = async (client: Client): Promise<void> => {
    while (performance.now() < start + 1000 * seconds)
      await client.send((sent += 1), elementAt(bodies, sent % bodies.length));
  };
  await Promise.all(clients.map(repeat)).finally(() => clients.forEach((each) => each.close()));
  return { records: sent * load.count, seconds: (performance.now() - start) / 1000 };
}
