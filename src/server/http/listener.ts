// The HTTP listener: HTTP/1.1 and HTTP/2 in the clear on one port. Elysia finds the route; what a
// route takes is judged here, and every no becomes a problem document.

import { Elysia } from "elysia";
import { formatAddress } from "../../base/address.ts";
import type { ServerTls } from "../config/certificates.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { clusterRoutes } from "./routes/cluster.ts";
import { consumeRoutes } from "./routes/consume.ts";
import { Gate } from "./origin_check.ts";
import { groupRoutes } from "./routes/groups.ts";
import { pageRoutes } from "./openapi/pages.ts";
import { Problem, stopped } from "../gateway/problems.ts";
import { produceRoutes } from "./routes/produce.ts";
import { proxyRoutes } from "./routes/rest_proxy.ts";
import type { Exchange, Route, SocketHandlers } from "./routes.ts";
import { rpcRoutes } from "./routes/rpc.ts";
import { queryOf } from "./shape.ts";
import { socketRoutes } from "./routes/websocket.ts";
import { topicRoutes } from "./routes/topics.ts";
import type { Watched } from "./monitoring.ts";
import { watchRoutes } from "./routes/monitoring.ts";

export interface HttpListenerOptions {
  readonly hostname: string;
  readonly port: number;
  /** What it is called beside `localhost`; null: anything. */
  readonly names: readonly string[] | null;
  readonly http2: boolean;
  readonly gateway: Gateway;
  /** A client that keeps a stream open and shows no sign of life is given up after so long. */
  readonly idleMsMax: number;
  readonly watched: Watched;
  /** Null: in the clear. */
  readonly tls: ServerTls | null;
}

/** A connection that sends nothing, and a handler that is silent, are given up after so long. */
const idleSeconds = 60;

type Server = NonNullable<Elysia["server"]>;

export class HttpListener {
  readonly #gateway: Gateway;
  readonly #hostname: string;
  readonly #gate: Gate;
  readonly #routes: readonly Route[];
  readonly #http2: boolean;
  #server: Server;
  /** Their requests go on after their certificates were renewed. */
  #retired: Server[] = [];
  /** Requests without an answer; a stream that has begun is answered. */
  #active = 0;
  #draining = false;
  /** May change while the node runs. */
  idleMsMax: number;

  constructor(options: HttpListenerOptions) {
    const { gateway, hostname, port, http2, watched } = options;
    this.#gateway = gateway;
    this.idleMsMax = options.idleMsMax;
    this.#hostname = hostname;
    this.#gate = new Gate(options.names);
    const session = gateway.session("http");
    this.#routes = [
      ...produceRoutes(session),
      ...consumeRoutes(session),
      ...socketRoutes(session),
      ...topicRoutes(session),
      ...groupRoutes(session),
      ...clusterRoutes(session),
      ...rpcRoutes(session),
      ...proxyRoutes(session),
      ...watchRoutes(watched),
      ...pageRoutes(() => this.#routes, gateway.version),
    ];
    this.#http2 = http2;
    this.#server = this.#listen(port, options.tls);
  }

  #listen(port: number, tls: ServerTls | null): Server {
    const app = new Elysia({ normalize: false, serve: { http2: this.#http2 } });
    for (const route of this.#routes) {
      app.route(
        route.method,
        route.path,
        ({ request, params }) => this.#run(route, request, params, app),
        { parse: "none" },
      );
    }
    app.onError(({ code, error, request }) => this.#failed(code, error, request));
    app.listen({
      hostname: this.#hostname,
      port,
      idleTimeout: idleSeconds,
      // Every route bounds its body by itself.
      maxRequestBodySize: Number.MAX_SAFE_INTEGER,
      // In the clear a second node would share the port in silence, and either could answer. With TLS
      // the next listener of this one has to; there the probe of the start finds the second node.
      reusePort: tls !== null,
      ...(tls !== null && { tls }),
    });
    if (app.server === null) throw new Error("the server did not start");
    return app.server;
  }

  /** Newcomers are shown these certificates; requests and sockets that are there go on. */
  renew(tls: ServerTls): void {
    const old = this.#server;
    this.#server = this.#listen(old.port ?? 0, tls);
    this.#retired.push(old);
    void old.stop(false).then(() => {
      this.#retired = this.#retired.filter((each) => each !== old);
    });
  }

  get address(): string {
    return formatAddress({ host: this.#hostname, port: this.#server.port ?? 0 });
  }

  /** Called about once a second. */
  sweep(now: number): void {
    this.#gateway.sweep(now, this.idleMsMax);
  }

  /** No new connections and no new requests. */
  stopAccepting(): void {
    this.#draining = true;
    this.#gateway.endStreams();
  }

  /** True once every request that was taken is answered. */
  finish(): boolean {
    return this.#active === 0 && this.#gateway.isIdle;
  }

  closeAll(): void {
    this.#gateway.stop();
    for (const each of [this.#server, ...this.#retired]) void each.stop(true);
  }

  /** Not `async`: that costs as much as finding the route. */
  #run(
    route: Route,
    request: Request,
    params: Readonly<Record<string, string>>,
    app: Pick<Elysia, "server">,
  ): Response | Promise<Response> {
    this.#active += 1;
    try {
      if (this.#draining) throw stopped();
      this.#gate.check(request);
      const query = queryOf(route.query, request.url);
      const answer = route.answer(new Asked(request, params, query, app));
      if (!(answer instanceof Response)) {
        return answer.then(this.#answered, (error: unknown) => this.#refused(error, request));
      }
      return this.#answered(answer);
    } catch (error) {
      return this.#refused(error, request);
    }
  }

  readonly #answered = (response: Response): Response => {
    this.#active -= 1;
    return response;
  };

  #refused(error: unknown, request: Request): Response {
    this.#active -= 1;
    return this.#refusal(error, request);
  }

  #refusal(error: unknown, request: Request): Response {
    const path = pathOf(request.url);
    if (error instanceof Problem) return error.response(path);
    // The client went away while it sent its body: nobody reads this.
    if (error instanceof Error && error.name === "AbortError")
      return new Problem("bad-parameter", "the request ended early. Send it again.").response(path);
    const words = error instanceof Error ? (error.stack ?? error.message) : String(error);
    this.#gateway.log.error("http-bug", { path, words });
    return new Problem(
      "internal-error",
      "the node met a bug. Its log has the place; please report it.",
    ).response(path);
  }

  #failed(code: string | number, error: unknown, request: Request): Response {
    if (code !== "NOT_FOUND") return this.#refusal(error, request);
    const path = pathOf(request.url);
    const methods = this.#routes.filter((each) => matches(each.path, path));
    if (methods.length === 0)
      return new Problem(
        "not-found",
        "nothing is at this path. See /docs for what there is.",
      ).response(path);
    const allow = methods.map(({ method }) => method).join(", ");
    return new Problem(
      "method-not-allowed",
      `${path} does not take ${request.method}. Use ${allow}.`,
      {},
      { allow },
    ).response(path);
  }
}

/** A class, so that a request makes no closures. */
class Asked implements Exchange {
  readonly request: Request;
  readonly params: Readonly<Record<string, string>>;
  readonly query: unknown;
  readonly #app: Pick<Elysia, "server">;

  constructor(
    request: Request,
    params: Readonly<Record<string, string>>,
    query: unknown,
    app: Pick<Elysia, "server">,
  ) {
    this.request = request;
    this.params = params;
    this.query = query;
    this.#app = app;
  }

  patient(): void {
    this.#app.server?.timeout(this.request, 0);
  }

  upgrade(handlers: SocketHandlers): Response | null {
    const isSocket = this.#app.server?.upgrade(this.request, { data: handlers }) === true;
    return isSocket ? switched() : null;
  }
}

/** What Bun makes of a request that became a socket; it never leaves. */
function switched(): Response {
  return new Response(null);
}

function pathOf(url: string): string {
  const from = url.indexOf("/", url.indexOf("://") + 3);
  const to = url.indexOf("?", from);
  return from < 0 ? "/" : url.slice(from, to < 0 ? undefined : to);
}

function matches(pattern: string, path: string): boolean {
  const wanted = pattern.split("/");
  const given = path.split("/");
  return (
    wanted.length === given.length &&
    wanted.every((part, at) => (part.startsWith(":") ? given[at] !== "" : part === given[at]))
  );
}
