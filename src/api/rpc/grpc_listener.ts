// The gRPC listener. gRPC needs HTTP/2 trailers, which Bun's server cannot send, so it uses
// node:http2 on a separate port. Loaded only if server.grpc_addr is set.

import {
  createServer as createHttp2Server,
  type Http2ServerRequest,
  type Http2ServerResponse,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from "node:http2";
import { createServer, type Server, type Socket } from "node:net";
import {
  createServer as createTlsServer,
  type Server as TlsServer,
  type TLSSocket,
} from "node:tls";
import { Code, ConnectError } from "@connectrpc/connect";
import type { UniversalHandler, UniversalServerRequest } from "@connectrpc/connect/protocol";
import {
  rejectInvalidNodeRequest,
  universalRequestFromNodeRequest,
  universalResponseToNodeResponse,
} from "@connectrpc/connect-node";
import { formatAddress, unmapAddress } from "../../base/address.ts";
import { assert } from "../../base/assert.ts";
import { receiveTimeoutMs, gatewayRequestBytes, grpcCallsMax } from "../../limits/limits.ts";
import { abbreviate, stackOf } from "../../text/abbreviate.ts";
import type { ServerTls } from "../../server/config/certificates.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Session } from "../gateway/session.ts";
import { Rpc } from "./rpc.ts";
import type { SaslOptions } from "../../server/access/auth/sasl_session.ts";
import { anonymousIdentity } from "../../server/access/auth/identity.ts";
import { loginEnded, Problem, shuttingDown } from "../gateway/problems.ts";
import { authenticate } from "../gateway/login.ts";
import { errorOf } from "./errors.ts";
import { FrameRelay, type RelayHost } from "./frame_relay.ts";
import { healthCheckPath, standardHandlers } from "./standard_services.ts";
import type { GrpcListenerOptions } from "../../server/listeners/api_contract.ts";
import { unreadResponseReason } from "../gateway/scope.ts";

interface Options extends GrpcListenerOptions {
  readonly gateway: Gateway;
}

/** Estimated memory of a call in node:http2 and Connect, without its headers. */
const callOverheadBytes = 48 * 1024;
/** node:http2, the request and Connect each keep the headers, which HTTP/2 can repeat in a few bytes. */
const headerCopies = 3;
/** About one time slice of parsing. A light load stays below it, and never waits. */
const freePiecesPerTurn = 32;
/**
 * A connection's settings and the headers of its first call never wait, within this many pieces. They
 * have its login, without which the messages of a burst of new connections would overflow `logins`.
 */
const openingPiecesMax = 4;
/** A call may send this many DATA frames, and one more for each `bytesPerDataFrame` of its message. */
const freeDataFrames = 128;
const bytesPerDataFrame = 256;
const contentTypeCharsMax = 64;
const messageCharsMax = 4096;

export class GrpcListener {
  readonly #hostname: string;
  readonly #server: Server | TlsServer;
  readonly #gateway: Gateway;
  readonly #rpc: Rpc;
  readonly #standard: ReadonlyMap<string, UniversalHandler>;
  readonly #sasl: SaslOptions | null;
  readonly #sessions = new Set<ServerHttp2Session>();
  /** When the client certificate of each connection that has one expires, in Unix ms. */
  readonly #expiries = new Map<TLSSocket, number>();
  /** Calls whose response has not ended. */
  #active = 0;
  /** Of all connections, in this turn of the event loop. */
  #piecesInTurn = 0;

  private constructor({ hostname, gateway, idleMsMax, tls, sasl, monitoring }: Options) {
    this.#sasl = sasl;
    this.#hostname = hostname;
    this.#gateway = gateway;
    this.#rpc = new Rpc(true);
    this.#standard = standardHandlers(() => monitoring.notReadyReasons().length === 0);
    const settings = { maxConcurrentStreams: grpcCallsMax };
    const handler = (request: Http2ServerRequest, response: Http2ServerResponse): void => {
      void this.#handle(request, response);
    };
    const http2 = createHttp2Server({ settings }, handler);
    const accept = (socket: Socket): void => {
      const relay = new FrameRelay(socket.setNoDelay(true), this.#relayHostOf(socket));
      http2.emit("connection", relay);
    };
    const acceptTls = (socket: TLSSocket): void => {
      if (tls?.requestCert === true) {
        const expiresAt = Date.parse(socket.getPeerCertificate().valid_to);
        // A resumed TLS session does not verify the certificate again.
        if (!(Date.now() < expiresAt)) return void socket.destroy();
        this.#expiries.set(socket, expiresAt);
        socket.once("close", () => this.#expiries.delete(socket));
      }
      accept(socket);
    };
    this.#server =
      tls === null
        ? createServer(accept)
        : createTlsServer(
            { ALPNProtocols: ["h2"], handshakeTimeout: receiveTimeoutMs, ...tls },
            acceptTls,
          ).on("tlsClientError", (_, socket) => socket.destroy());
    http2.on("session", (session: ServerHttp2Session) => {
      this.#sessions.add(session);
      session.setTimeout(idleMsMax, () => session.destroy());
      session.on("close", () => this.#sessions.delete(session));
      // Follows `handler`, and includes the requests that node:http2 responds to itself.
      session.on("stream", (stream) => {
        // The default listener would keep a copy of the trailers, which no call reads.
        stream.removeAllListeners("trailers");
        limitDataFrames(stream, () => gateway.countRejection("gRPC message in tiny frames", ""));
      });
    });
    http2.on("sessionError", (error: Error) =>
      gateway.countRejection(`gRPC connection error: ${error.name}`, ""),
    );
  }

  #relayHostOf(socket: Socket): RelayHost {
    const gateway = this.#gateway;
    const { logins } = gateway.budgets;
    const { localPort = 0, remoteAddress = "", remotePort: port = 0 } = socket;
    const address = unmapAddress(remoteAddress);
    const entry = gateway.sockets.identify(localPort, { address, port }, null);
    let openingPieces = openingPiecesMax;
    return {
      nextSlice: () => {
        if (this.#piecesInTurn === 0) void gateway.endOfTurn.then(() => (this.#piecesInTurn = 0));
        this.#piecesInTurn += 1;
        openingPieces -= 1;
        if (this.#piecesInTurn <= freePiecesPerTurn || openingPieces >= 0) return null;
        // A proxy sends the calls of many users, which must not wait behind those of the last one.
        const queue = `frames of ${entry?.owner ?? logins.addressGroupOf(address)}`;
        return gateway.nextSlice(queue);
      },
      hold: (pool, onClose) => {
        const close = (reason: string) => (): void => {
          entry?.close(reason);
          onClose();
        };
        const owner = entry?.owner ?? null;
        if (owner === null) return logins.claim(address, close("login memory exhausted"));
        if (pool === "requests") return gateway.readAhead.hold(owner);
        return gateway.holdOutput(owner, close(unreadResponseReason));
      },
      onHeaders() {
        openingPieces = 0;
        gateway.checkMemory();
      },
      onFlood: () => gateway.countRejection("too many gRPC frames at once", ""),
    };
  }

  /** Resolves once listening. Rejects with the system's error, such as EADDRINUSE. */
  static listen(options: Options): Promise<GrpcListener> {
    const listener = new GrpcListener(options);
    const { promise, resolve, reject } = Promise.withResolvers<GrpcListener>();
    const server = listener.#server;
    server.once("error", reject);
    server.listen(options.port, options.hostname, () => resolve(listener));
    return promise;
  }

  get address(): string {
    const address = this.#server.address();
    const port = typeof address === "object" && address !== null ? address.port : 0;
    return formatAddress({ host: this.#hostname, port });
  }

  /** Uses these certificates for new connections. */
  renew(tls: ServerTls): void {
    if ("setSecureContext" in this.#server) this.#server.setSecureContext(tls);
  }

  /** Times out slow bodies and expired client certificates. Called about once a second. */
  sweep(now: number): void {
    for (const [socket, expiresAt] of this.#expiries) {
      if (Date.now() < expiresAt) continue;
      this.#gateway.countRejection("session expired", socket.remoteAddress ?? "");
      this.#expiries.delete(socket);
      socket.destroy();
    }
    this.#gateway.sweep(now, Infinity);
  }

  /** Rejects new connections and calls, and ends streams. */
  stopAccepting(): void {
    this.#server.close();
    for (const session of this.#sessions) session.close();
    this.#gateway.endStreams();
  }

  /** Returns true once all accepted calls have completed. */
  finish(): boolean {
    return this.#active === 0 && this.#gateway.isIdle;
  }

  closeAll(): void {
    this.#gateway.stop();
    for (const session of this.#sessions) session.destroy();
  }

  async #handle(request: Http2ServerRequest, response: Http2ServerResponse): Promise<void> {
    this.#active += 1;
    // Bun does not emit the event that Connect's write promise waits for.
    response.once("close", () => {
      this.#active -= 1;
    });
    try {
      const call = callOf(request, response);
      if (call === null) {
        this.#gateway.countRejection("gRPC call with an invalid URL or header", "");
        return request.stream.session?.destroy();
      }
      const address = request.socket.remoteAddress ?? "";
      const { localPort = 0, remotePort: port = 0 } = request.socket;
      const { addOutput, onLogin } = request.socket as Partial<RelayMethods>; // proof: a proxy of the relay while the session is open
      const socket = this.#gateway.sockets.identify(localPort, { address, port }, null);
      if (socket?.isClosed === true) return void response.stream.destroy();
      const headerChars = request.rawHeaders.reduce((sum, text) => sum + text.length, 0);
      const callBytes = callOverheadBytes + headerCopies * headerChars;
      const standard = this.#standard.get(request.url);
      // Before the login, because the default health check of an AWS load balancer expects this status.
      if (standard === undefined && !this.#rpc.hasMethod(call.url))
        return rejectCall(request, response, unknownMethod(), Code.Unimplemented);
      // The client enforces its deadline. Connect's timer would outlive a call that is reset.
      if (standard !== undefined) call.header.delete("grpc-timeout");
      const isProbe = request.url === healthCheckPath && !call.header.has("authorization");
      if (standard !== undefined && isProbe && this.#sasl !== null)
        return await this.#serveProbe(standard, call, response, address, callBytes);
      const identity =
        this.#sasl === null
          ? anonymousIdentity
          : await authenticate(this.#sasl, call.header, address, callBytes);
      if (identity instanceof Problem) return rejectCall(request, response, identity);
      const session = new Session(
        this.#gateway,
        { principal: identity.principal, clientAddress: address },
        identity,
      );
      const isFirstLogin = socket?.owner === null;
      const current = this.#gateway.sockets.identify(localPort, { address, port }, session);
      if (isFirstLogin) onLogin?.();
      if (response.stream.destroyed) return;
      if (current?.isClosed === true) return void response.stream.destroy();
      session.attach(current);
      session.headBytes = callBytes;
      const unsent = session.holdOutput(() => response.stream.destroy());
      let messageBytes = 0;
      // The call's charge includes one copy of its message, which may be in the relay.
      const chargeMessage = (bytes: number): void => {
        const previousBytes = messageBytes;
        messageBytes = bytes;
        if (bytes === 0) unsent.resize(0);
        addOutput?.(previousBytes - bytes);
        if (messageBytes > 0) unsent.resize(gatewayRequestBytes + 2 * messageBytes);
      };
      let result: ReturnType<Rpc["call"]> = null;
      response.once("close", () => {
        chargeMessage(0);
        // A reset does not end the method, which keeps the call and its message while it waits.
        void Promise.allSettled([result]).then(() => session.release());
      });
      try {
        await session.admit(call);
      } catch (error) {
        if (!(error instanceof Problem)) throw error;
        return rejectCall(request, response, error);
      }
      await this.#gateway.nextSlice(session.owner);
      if (response.stream.destroyed) return;
      result =
        standard?.({ ...call, signal: watchCall(session, call.signal, response) }) ??
        this.#rpc.call(call, { session, disableTimeout() {} });
      assert(result !== null, "the method is known");
      const { body = [], ...head } = await result;
      async function* charged(): AsyncGenerator<Uint8Array> {
        for await (const chunk of body) {
          if (!response.stream.destroyed) chargeMessage(chunk.length);
          yield chunk;
          chargeMessage(0);
        }
        // Connect repeats the value of an invalid header.
        const message = head.trailer?.get("grpc-message") ?? "";
        if (message.length > messageCharsMax)
          head.trailer?.set(
            "grpc-message",
            encodeURIComponent(abbreviate(decodeURIComponent(message), messageCharsMax / 4)),
          );
      }
      await universalResponseToNodeResponse({ ...head, body: charged() }, response);
    } catch (error) {
      // Otherwise the call would stay open, and may not be charged.
      response.stream.destroy();
      // The client disconnected.
      if (ConnectError.from(error).code === Code.Aborted) return;
      this.#gateway.log.error("grpc-bug", { path: request.url, stack: stackOf(error) });
    }
  }

  /** A health check without a login is charged to its address, and is not decompressed. */
  async #serveProbe(
    handler: UniversalHandler,
    call: UniversalServerRequest,
    response: Http2ServerResponse,
    address: string,
    callBytes: number,
  ): Promise<void> {
    const memory = this.#gateway.budgets.logins.claim(unmapAddress(address), () =>
      response.stream.destroy(),
    );
    response.once("close", () => memory.resize(0));
    memory.resize(callBytes);
    call.header.delete("grpc-encoding");
    if (!response.stream.destroyed)
      await universalResponseToNodeResponse(await handler(call), response);
  }
}

/** A stream of a standard service has no end of its own. The signal fires when it must end. */
function watchCall(
  session: Session,
  client: AbortSignal,
  response: Http2ServerResponse,
): AbortSignal {
  const { gateway, owner, identity } = session;
  const ended = new AbortController();
  const stream = {
    lastActive: null,
    end: () => ended.abort(errorOf(shuttingDown())),
    checkLogin: () => identity.isValid() || ended.abort(errorOf(loginEnded())),
  };
  // The call has been charged, and needs no more.
  gateway.addStream(owner, stream, 0);
  session.park();
  response.once("close", () => gateway.removeStream(stream));
  return AbortSignal.any([client, ended.signal]);
}

type RelayMethods = Pick<FrameRelay, "addOutput" | "onLogin">;

/**
 * Resets a call that sends its message in tiny frames. A stream keeps a buffer for each frame until the
 * method reads it, which it may never do, and flow control limits only their bytes.
 */
function limitDataFrames(stream: ServerHttp2Stream, onExceeded: () => void): void {
  const push = stream.push.bind(stream);
  let framesLeft = freeDataFrames;
  stream.push = (chunk: Buffer | null): boolean => {
    if (chunk === null) return push(chunk);
    if (stream.destroyed) return false;
    framesLeft += chunk.length / bytesPerDataFrame - 1;
    if (framesLeft >= 0) return push(chunk);
    onExceeded();
    stream.destroy();
    return false;
  };
}

/** Null if the authority, the path or a header is invalid. */
function callOf(request: Http2ServerRequest, response: Http2ServerResponse) {
  if (rejectInvalidNodeRequest(request) !== undefined) return null;
  try {
    return universalRequestFromNodeRequest(request, response, undefined, undefined);
  } catch {
    return null;
  }
}

function unknownMethod(): Problem {
  return new Problem("not-found", "unknown method. List the methods with server reflection.");
}

/** Responds without reading the message. gRPC calls this a Trailers-Only response. */
function rejectCall(
  request: Http2ServerRequest,
  response: Http2ServerResponse,
  problem: Problem,
  code = ConnectError.from(errorOf(problem)).code,
): void {
  if (response.stream.destroyed) return;
  const type = (request.headers["content-type"] ?? "").slice(0, contentTypeCharsMax);
  const grpcHeaders = {
    "content-type": type,
    "grpc-status": code,
    "grpc-message": encodeURIComponent(problem.message),
  };
  const headers = type.startsWith("application/grpc") ? grpcHeaders : { ":status": problem.status };
  response.stream.respond(headers, { endStream: true });
  response.stream.close();
}
