// Bun cannot lower BoringSSL's limit of 100 KB for a client's certificates, which take 40 times their
// size in memory before the client has proved anything. So the Kafka and peer listeners accept a mutual
// TLS connection as plaintext and then upgrade it, which shows them each read before BoringSSL gets it.
// That costs one more copy of every read. The HTTP and gRPC listeners have no such hook.

import type { Socket, SocketHandler, TCPSocketListener } from "bun";
import { freeBuffer } from "../../base/arrays.ts";
import { tlsHandshakeBytesMax } from "../../limits/limits.ts";

export interface ListenOptions<Data> {
  readonly hostname: string;
  readonly port: number;
  /** Null for plaintext. With TLS, a second listener can share the port, to replace the certificates. */
  readonly tls: Bun.TLSOptions | null;
  /** Called before the connection is reset. Only with mutual TLS. */
  onHandshakeTooLarge(socket: Socket<Data>): void;
  /** Receives ArrayBuffers, because Bun takes longer to find that of a Buffer than to read a request. */
  readonly socket: SocketHandler<Data, "arraybuffer">;
}

interface Handshake<Data> {
  readonly socket: Socket<Data>;
  bytes: number;
}

/** Its data is null once the client's certificate is trusted, or the connection has ended. */
type RawSocket<Data> = Socket<Handshake<Data> | null | undefined>;

/** Throws the system's error if the address cannot be bound. */
export function listen<Data>(options: ListenOptions<Data>): TCPSocketListener<unknown> {
  const { hostname, port, tls } = options;
  const socket = handlersOf(options);
  if (tls?.requestCert === true) return listenWithMutualTls(options, tls);
  return Bun.listen<Data>({
    hostname,
    port,
    ...(tls !== null && { tls, reusePort: true }),
    socket,
  });
}

function handlersOf<Data>({ socket }: ListenOptions<Data>): SocketHandler<Data> {
  const handlers: unknown = { ...socket, binaryType: "arraybuffer" };
  return handlers as SocketHandler<Data>; // proof: Bun's types for listeners ignore `binaryType`
}

function listenWithMutualTls<Data>(
  options: ListenOptions<Data>,
  tls: Bun.TLSOptions,
): TCPSocketListener<unknown> {
  const { hostname, port } = options;
  const handlers = handlersOf(options);
  const open = (accepted: RawSocket<Data>): void => {
    // A connection that was reset in the backlog has no address.
    if (!accepted.remoteAddress) return accepted.terminate();
    const handshake: SocketHandler<Data>["handshake"] = (secure, success, error) => {
      // Bun reports success even for an untrusted certificate, together with an error.
      if (success && error === null && secure.authorized) raw.data = null;
      handlers.handshake?.(secure, success, error);
    };
    const upgrade = { isServer: true, tls, socket: { ...handlers, handshake } };
    const [tap, socket] = accepted.upgradeTLS<Data>(upgrade);
    const raw = tap as RawSocket<Data>; // proof: it keeps the listener's handlers
    raw.data = { socket, bytes: 0 };
  };
  const rejectUnlessTrusted = (raw: RawSocket<Data>): void => {
    if (!raw.data) return;
    const { socket } = raw.data;
    raw.data = null;
    options.onHandshakeTooLarge(socket);
    socket.terminate();
  };
  const data = (raw: RawSocket<Data>, chunk: Uint8Array): void => {
    if (!raw.data) return freeBuffer(chunk);
    if (raw.data.bytes > tlsHandshakeBytesMax) return rejectUnlessTrusted(raw);
    raw.data.bytes += chunk.length;
    // In TLS 1.3, a large request can arrive in the same read as the end of the handshake.
    if (raw.data.bytes > tlsHandshakeBytesMax) setImmediate(rejectUnlessTrusted, raw);
  };
  const close = (raw: RawSocket<Data>): void => void (raw.data = null);
  const error = (raw: RawSocket<Data>): void => raw.terminate();
  // Bun's types lack `reusePort`, so the options cannot be a literal in the call.
  const plain = { hostname, port, reusePort: true, socket: { open, data, close, error } };
  return Bun.listen(plain);
}
