// The HTTP listener: serves the API over HTTP/1.1 and HTTP/2 on one port, reloads certificates, and
// drains requests on shutdown.

import { formatAddress } from "../../base/address.ts";
import type { ServerTls } from "../../server/config/certificates.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { shuttingDown } from "../gateway/problems.ts";
import { createApi, createRegistryApi } from "./app.ts";
import { isLinkRequest, linkPreflight } from "./link_path.ts";
import { listen, type Server } from "./listen.ts";
import { addCors, OriginCheck } from "./origin_check.ts";
import type { LoadConsole } from "./routes/console.ts";
import type { HttpListenerOptions } from "../../server/listeners/api_contract.ts";

interface Options extends HttpListenerOptions {
  readonly gateway: Gateway;
  readonly loadConsole: LoadConsole;
}

export class HttpListener {
  readonly #options: Options;
  #app: Parameters<typeof listen>[0];
  #server: Server;
  /** The current server, plus replaced ones that are still finishing requests. */
  readonly #servers = new Set<Server>();
  #isDraining = false;
  /** Changes when the configuration is reloaded. */
  idleMsMax: number;

  constructor(options: Options) {
    this.#options = options;
    this.idleMsMax = options.idleMsMax;
    this.#app = this.#createApp();
    this.#server = this.#listen(options.port, options.tls);
  }

  #createApp(): Parameters<typeof listen>[0] {
    const { gateway, monitoring, hostRule, corsOrigins, sibling } = this.#options;
    // A second app would delay the start by 30 ms.
    if (sibling instanceof HttpListener) return sibling.#app;
    const origins = new OriginCheck(hostRule, corsOrigins);
    const admit = (request: Request): Response | undefined => {
      // A browser would hide the 503 of a request whose preflight has failed.
      const preflight = isLinkRequest(request) ? linkPreflight(request) : origins.check(request);
      if (preflight === undefined && this.#isDraining) throw shuttingDown();
      return preflight;
    };
    const { isRegistry, sasl } = this.#options;
    const app = isRegistry
      ? createRegistryApi(gateway, admit, sasl)
      : createApi(gateway, monitoring, this.#options.links, admit, sasl, this.#options.loadConsole);
    if (corsOrigins.length > 0) addCors(app, origins);
    return app;
  }

  #listen(port: number, tls: ServerTls | null): Server {
    const { hostname, http2 } = this.#options;
    const server = listen(this.#app, {
      hostname,
      port,
      http2,
      idleTimeout: Math.ceil(this.#options.idleTimeoutMs / 1000),
      // Each route limits its own body, and NDJSON streams have no limit.
      maxRequestBodySize: Number.MAX_SAFE_INTEGER,
      // A certificate reload binds the port a second time. Without TLS, reuse stays off so that two
      // nodes cannot silently share a port; with TLS, the port probe at startup detects that.
      reusePort: tls !== null,
      ...(tls !== null && { tls }),
    });
    this.#servers.add(server);
    return server;
  }

  /** Uses these certificates for new connections. Existing requests continue. */
  renew(tls: ServerTls): void {
    const old = this.#server;
    this.#app = this.#createApp();
    this.#server = this.#listen(old.port ?? 0, tls);
    void old.stop(false).then(() => this.#servers.delete(old));
  }

  get address(): string {
    return formatAddress({ host: this.#options.hostname, port: this.#server.port ?? 0 });
  }

  /** Times out slow bodies and idle streams. Called about once a second. */
  sweep(now: number): void {
    this.#options.gateway.sweep(now, this.idleMsMax);
  }

  /** Rejects new requests with 503, and ends long polls and streams. */
  stopAccepting(): void {
    this.#isDraining = true;
    this.#options.gateway.endStreams();
  }

  /** Returns true once every accepted request has received its response. */
  finish(): boolean {
    const isIdle = this.#servers.values().every((server) => server.pendingRequests === 0);
    return isIdle && this.#options.gateway.isIdle;
  }

  closeAll(): void {
    this.#options.gateway.stop();
    for (const server of this.#servers) void server.stop(true);
  }
}
