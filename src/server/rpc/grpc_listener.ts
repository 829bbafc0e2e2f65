// gRPC itself, on a port of its own: its answers end with trailers, which Bun's server cannot send and
// node:http2 can. Loaded only where the configuration names the port.

import {
  createSecureServer,
  createServer,
  type Http2SecureServer,
  type Http2Server,
  type Http2ServerRequest,
  type Http2ServerResponse,
  type ServerHttp2Session,
} from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import {
  universalRequestFromNodeRequest,
  universalResponseToNodeResponse,
} from "@connectrpc/connect-node";
import { formatAddress } from "../../base/address.ts";
import { frameMsMax, grpcCallsMax, grpcConnectionsMax } from "../../base/limits.ts";
import type { ServerTls } from "../config/certificates.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Rpc } from "./rpc.ts";

export interface GrpcListenerOptions {
  readonly hostname: string;
  readonly port: number;
  readonly gateway: Gateway;
  /** A connection on which nothing moves is closed after so long. */
  readonly idleMsMax: number;
  /** Null: in the clear. */
  readonly tls: ServerTls | null;
}

export class GrpcListener {
  readonly #hostname: string;
  readonly #server: Http2Server | Http2SecureServer;
  readonly #gateway: Gateway;
  readonly #rpc: Rpc;
  readonly #sessions = new Set<ServerHttp2Session>();
  /** Calls without the end of their answer. */
  #active = 0;

  private constructor({ hostname, gateway, idleMsMax, tls }: GrpcListenerOptions) {
    this.#hostname = hostname;
    this.#gateway = gateway;
    this.#rpc = new Rpc(gateway, true);
    const settings = { maxConcurrentStreams: grpcCallsMax };
    const answer = (request: Http2ServerRequest, response: Http2ServerResponse): void =>
      void this.#answer(request, response);
    this.#server =
      tls === null
        ? createServer({ settings }, answer)
        : createSecureServer({ settings, handshakeTimeout: frameMsMax, ...tls }, answer);
    this.#server.on("session", (session: ServerHttp2Session) => {
      if (this.#sessions.size >= grpcConnectionsMax) {
        gateway.countRejection("too many gRPC connections", session.socket.remoteAddress ?? "");
        session.destroy();
        return;
      }
      this.#sessions.add(session);
      session.setTimeout(idleMsMax, () => session.destroy());
      session.on("close", () => this.#sessions.delete(session));
    });
    this.#server.on("sessionError", (error: Error) =>
      gateway.countRejection(`gRPC connection error: ${error.name}`, ""),
    );
  }

  /** Resolves when it listens; the error of a port that is taken has its code. */
  static listen(options: GrpcListenerOptions): Promise<GrpcListener> {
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

  /** Newcomers are shown these certificates. */
  renew(tls: ServerTls): void {
    if ("setSecureContext" in this.#server) this.#server.setSecureContext(tls);
  }

  /** No new connections and no new calls; streams end. */
  stopAccepting(): void {
    this.#server.close();
    for (const session of this.#sessions) session.close();
    this.#gateway.endStreams();
  }

  /** True once every call that was taken is answered. */
  finish(): boolean {
    return this.#active === 0 && this.#gateway.isIdle;
  }

  closeAll(): void {
    this.#gateway.stop();
    for (const session of this.#sessions) session.destroy();
  }

  async #answer(request: Http2ServerRequest, response: Http2ServerResponse): Promise<void> {
    this.#active += 1;
    // Bun does not emit the event on which the library's promise of a written answer waits.
    response.once("close", () => {
      this.#active -= 1;
    });
    try {
      const answer = this.#rpc.call(
        universalRequestFromNodeRequest(request, response, undefined, undefined),
        { session: this.#gateway.session(request.socket.remoteAddress ?? ""), disableTimeout() {} },
      );
      if (answer === null) {
        response.writeHead(404);
        response.end();
        return;
      }
      await universalResponseToNodeResponse(await answer, response);
    } catch (error) {
      // Aborted: the client is gone.
      if (ConnectError.from(error).code === Code.Aborted) return;
      const words = error instanceof Error ? (error.stack ?? error.message) : String(error);
      this.#gateway.log.error("grpc-bug", { path: request.url, words });
    }
  }
}
