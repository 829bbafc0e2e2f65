// Opens the listening sockets of the Kafka and peer listeners, and limits mutual TLS handshakes.
//
// BoringSSL verifies up to 100 KB of untrusted certificates, in quadratic time if they have name
// constraints, and Bun cannot lower that limit. So a mutual TLS connection is accepted as plaintext
// and then upgraded, which shows each read to this module before BoringSSL gets it (ADR 108).

import type { Socket, SocketHandler, TCPSocketListener } from "bun";
import { unmapAddress } from "../../base/address.ts";
import { freeBuffer, viewOf } from "../../base/arrays.ts";
import type { Budget, Claim } from "../../limits/budget.ts";
import { tlsHandshakeBytesMax } from "../../limits/limits.ts";
import type { ServerTls } from "../config/certificates.ts";
import { countAccept } from "../runtime/accept_limit.ts";
import { memoryOfHandshake } from "./handshake_memory.ts";
import { type Verification, VerificationTime } from "./verification_time.ts";

export interface ListenOptions<Data> {
  readonly hostname: string;
  readonly port: number;
  /** Null for plaintext. With TLS, a second listener can share the port, to replace the certificates. */
  readonly tls: ServerTls | null;
  readonly handshakes: HandshakeLimits<Data>;
  readonly socket: SocketHandler<Data>;
}

/** These apply only to mutual TLS. */
interface HandshakeLimits<Data> {
  /** Charged by address. */
  readonly memory: Budget;
  /** Null if clients wait for a response before they send a large request. */
  readonly largeReads: LargeReads | null;
  /** Called before the connection is reset. */
  onExceeded(socket: Socket<Data>, reason: string): void;
  /** Called before the `handshake` handler. `bytes` can include the start of a request. */
  onTrusted?(socket: Socket<Data>, bytes: number): void;
}

interface Handshake<Data> {
  readonly socket: Socket<Data>;
  readonly verification: Verification;
  readonly claim: Claim;
  bytes: number;
  /** Of the first TLS record. BoringSSL rejects one that has another message after the ClientHello. */
  helloBytes: number;
}

/** Its data is null once the client's certificate is trusted. */
type RawSocket<Data> = Socket<Handshake<Data> | null | undefined>;

/** Type, version and a 16-bit length. Source: RFC 8446, section 5.1. */
const recordHeaderBytes = 5;
const suspectsMax = 4;
const suspectMs = 3_600_000;

/**
 * In TLS 1.3, a large request can arrive in the same read as the end of the handshake, and both are
 * encrypted. An address gets no further such read for an hour unless the handshake then succeeds.
 */
export class LargeReads {
  /** By address, the monotonic ms at which the suspicion ends. */
  readonly #suspects = new Map<string, number>();

  tryStart(address: string, now: number): boolean {
    for (const [suspect, until] of this.#suspects) if (until <= now) this.#suspects.delete(suspect);
    if (this.#suspects.has(address) || this.#suspects.size >= suspectsMax) return false;
    this.#suspects.set(address, now + suspectMs);
    return true;
  }

  onTrusted(address: string): void {
    this.#suspects.delete(address);
  }
}

/** Throws the system's error if the address cannot be bound. */
export function listen<Data>(options: ListenOptions<Data>): TCPSocketListener<unknown> {
  const { hostname, port, tls, socket: handlers } = options;
  if (tls?.requestCert === true) return listenWithMutualTls(options, tls);
  const open = (socket: Socket<Data>) => {
    countAccept(socket.listener);
    return handlers.open?.(socket);
  };
  return Bun.listen<Data>({
    hostname,
    port,
    ...(tls !== null && { tls, reusePort: true }),
    socket: { ...handlers, open },
  });
}

function listenWithMutualTls<Data>(
  { hostname, port, handshakes, socket: handlers }: ListenOptions<Data>,
  tls: ServerTls,
): TCPSocketListener<unknown> {
  const { memory, largeReads } = handshakes;
  const time = new VerificationTime();
  const reject = (socket: Socket<Data>, reason: string): void => {
    handshakes.onExceeded(socket, reason);
    socket.terminate();
  };
  const open = (accepted: RawSocket<Data>): void => {
    time.endRead();
    countAccept(accepted.listener);
    // A connection that was reset in the backlog has no address.
    if (!accepted.remoteAddress) return accepted.terminate();
    const address = unmapAddress(accepted.remoteAddress);
    const handshake: SocketHandler<Data>["handshake"] = (secure, success, error) => {
      time.endRead();
      // Bun reports success even for an untrusted certificate, together with an error.
      if (success && error === null && secure.authorized && raw.data) {
        if (raw.data.bytes > tlsHandshakeBytesMax) largeReads?.onTrusted(address);
        handshakes.onTrusted?.(secure, raw.data.bytes);
        raw.data.claim.resize(0);
        time.refund(raw.data.verification);
        raw.data = null;
      }
      handlers.handshake?.(secure, success, error);
    };
    const upgrade = { isServer: true, tls, socket: { ...handlers, handshake } };
    const [tap, socket] = accepted.upgradeTLS<Data>(upgrade);
    const raw = tap as RawSocket<Data>; // proof: it keeps the listener's handlers
    const claim = memory.claim(address, () => reject(socket, "TLS handshake memory exhausted"));
    raw.data = { socket, verification: { address, charge: null }, claim, bytes: 0, helloBytes: 0 };
  };
  const data = ({ data: handshake }: RawSocket<Data>, chunk: Uint8Array): void => {
    time.endRead();
    if (!handshake) return freeBuffer(chunk);
    const { socket, verification } = handshake;
    if (handshake.bytes === 0 && chunk.length >= recordHeaderBytes)
      handshake.helloBytes = recordHeaderBytes + viewOf(chunk).getUint16(recordHeaderBytes - 2);
    const wasWithinLimit = handshake.bytes <= tlsHandshakeBytesMax;
    handshake.bytes += chunk.length;
    const isWithinLimit = handshake.bytes <= tlsHandshakeBytesMax;
    // This can evict another handshake, whose failure would end the read before it has begun.
    if (isWithinLimit) handshake.claim.resize(memoryOfHandshake(handshake.bytes));
    if (!time.tryStartRead(verification, handshake.bytes - handshake.helloBytes))
      return reject(socket, "too many untrusted TLS certificates");
    if (isWithinLimit) return;
    // `LargeReads` bounds the number of these, so they need no further charge.
    if (wasWithinLimit && largeReads?.tryStart(verification.address, performance.now())) return;
    reject(socket, "TLS handshake too large");
  };
  // The charge outlasts `closeSocket`, because a lingering socket keeps its certificates.
  const close = (raw: RawSocket<Data>): void => raw.data?.claim.resize(0);
  const error = (raw: RawSocket<Data>): void => raw.terminate();
  const options = { hostname, port, reusePort: true, socket: { open, data, close, error } };
  return Bun.listen(options);
}
