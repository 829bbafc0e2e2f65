// Opens hostile connections, prints `ready` once all are connected, and runs until killed. It
// reopens any connection that the node closes.
//
//   bun bench/endurance/hostile_clients.ts ADDRESS TOPIC '{"idle":100,...}'

import type { Socket } from "bun";
import { BodyWriter, parseAddress } from "../../test/harness/kafka/connection.ts";

/** Connections of each kind. */
export interface HostileCounts {
  /** Send nothing. */
  readonly idle: number;
  /** Announce a 1 MB request and send one byte per second. */
  readonly slow: number;
  /** Send one request and half-close the connection. */
  readonly half: number;
  /** Send many large fetches and never read the responses. */
  readonly unread: number;
  /** Request all metadata as fast as the node responds. */
  readonly floods: number;
  /** Send an invalid frame length and reconnect. */
  readonly malformed: number;
}

const byteMs = 1000;
const reconnectMs = 200;
/** Requests that a flood has in flight. */
const depth = 16;
const unreadRequests = 64;
/** Concurrent connection attempts, limited to fit the listen backlog. */
const connectBatch = 128;

function framed(key: number, version: number, body: Uint8Array): Uint8Array {
  const head = new BodyWriter().int16(key).int16(version).int32(1).string("hostile").done();
  return new BodyWriter()
    .int32(head.length + body.length)
    .raw(head)
    .raw(body)
    .done();
}

const apiVersions = framed(18, 0, new Uint8Array(0));
const allMetadata = framed(3, 1, new BodyWriter().int32(-1).done());

function fetchOf(topic: string): Uint8Array {
  const body = new BodyWriter().int32(-1).int32(0).int32(0).int32(50_000_000).int8(0);
  body.int32(1).string(topic).int32(1).int32(0).int64(0).int64(-1).int32(50_000_000);
  return framed(1, 5, body.done());
}

/** How one kind of connection reacts to opening and to receiving data. */
interface Behavior {
  open(socket: Socket<undefined>): void;
  data?(socket: Socket<undefined>, chunk: Uint8Array): void;
  readonly halfOpen?: boolean;
}

function times(bytes: Uint8Array, count: number): Uint8Array {
  return Buffer.concat(Array.from({ length: count }, () => bytes));
}

const prefix = (length: number): Uint8Array => new BodyWriter().int32(length).done();
const slowHead = Buffer.concat([prefix(1 << 20), Uint8Array.from([0, 3, 0, 1])]);

function behaviors(topic: string): Readonly<Record<keyof HostileCounts, Behavior>> {
  const requests = times(fetchOf(topic), unreadRequests);
  return {
    idle: { open: () => {} },
    slow: {
      open: (socket) => {
        socket.write(slowHead);
        const timer = setInterval(() => {
          if (socket.write(Uint8Array.from([0])) < 0) clearInterval(timer);
        }, byteMs);
      },
    },
    half: {
      halfOpen: true,
      open: (socket) => {
        socket.write(apiVersions);
        socket.shutdown();
      },
    },
    unread: {
      open: (socket) => {
        socket.pause();
        socket.write(requests);
      },
    },
    floods: {
      open: (socket) => void socket.write(times(allMetadata, depth)),
      // Send roughly one new request per response.
      data: (socket, chunk) => void socket.write(times(allMetadata, 1 + (chunk.length >> 12))),
    },
    malformed: {
      open: (socket) => {
        const lengths = [0x7fffffff, -1, 0, 0x7f000000];
        socket.write(prefix(lengths[Math.floor(Math.random() * lengths.length)] ?? 0));
      },
    },
  };
}

async function main([address = "", topic = "", counts = "{}"]: readonly string[]): Promise<void> {
  const { hostname, port } = parseAddress(address);
  const byKind = behaviors(topic);
  const connect = async (behavior: Behavior): Promise<void> => {
    const reconnect = (): void => void setTimeout(() => void connect(behavior), reconnectMs);
    try {
      await Bun.connect<undefined>({
        hostname,
        port,
        allowHalfOpen: behavior.halfOpen === true,
        socket: {
          open: (socket) => behavior.open(socket),
          data: (socket, chunk) => behavior.data?.(socket, chunk),
          close: reconnect,
          error: () => {},
        },
      });
    } catch {
      reconnect();
    }
  };
  const hostileCounts: HostileCounts = JSON.parse(counts);
  const all = Object.entries(byKind).flatMap(
    ([kind, behavior]) =>
      Array.from({ length: hostileCounts[kind as keyof HostileCounts] }, () => behavior), // proof: its own keys
  );
  for (let at = 0; at < all.length; at += connectBatch) {
    await Promise.all(all.slice(at, at + connectBatch).map(connect));
  }
  console.log("ready");
}

if (import.meta.main) await main(process.argv.slice(2));
