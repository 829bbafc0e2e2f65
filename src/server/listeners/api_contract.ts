// What the server needs from the HTTP and RPC API. `src/api` builds on the server and implements this
// contract, and `main.ts` connects the two, so the server never imports the API.

import type { SupervisorRequest } from "../../contracts/operations/supervision.ts";
import type { Links } from "../access/auth/links.ts";
import type { SaslOptions } from "../access/auth/sasl_session.ts";
import type { ServerTls } from "../config/certificates.ts";
import type { HostRule } from "../config/host_names.ts";
import type { Host } from "../host/host.ts";
import type { Log } from "../observability/log.ts";
import type { LoadedRegistry } from "../observability/metric_sources.ts";
import type { Dispatcher } from "../requests/dispatcher.ts";
import type { ForwardedRequests } from "../requests/forwarded_requests.ts";
import type { SchemaSource } from "../validation/schema_validation.ts";
import type { BoundEndpoint } from "./kafka/listener.ts";

/** The parts of a started node that the API works with. */
export interface ApiHost {
  readonly host: Host;
  readonly dispatcher: Dispatcher;
  /** Null if the node has no peer listener. */
  readonly peers: ForwardedRequests | null;
  readonly log: Log;
}

/** Called on first use, so that a node without these listeners never loads the API. */
export type LoadApi = () => Promise<{
  createApi(node: ApiHost): Api;
  /** Loads the HTTP routes, which takes long enough to overlap it with other work. */
  preloadHttp(): Promise<unknown>;
}>;

export interface Api {
  listenHttp(options: HttpListenerOptions): Promise<ApiListener & { idleMsMax: number }>;
  listenGrpc(options: GrpcListenerOptions): Promise<ApiListener>;
  listenMetrics(options: MetricsListenerOptions): Promise<MetricsListener>;
  /** Undefined until the schema registry is first used. */
  readonly loadedRegistry: LoadedRegistry | undefined;
  readonly currentSchemas: SchemaSource["current"];
  readonly serveDeadJobs: NonNullable<Host["serveInApi"]>;
  /** Runs a request of `pyralog dev` or a test cluster. Rejects with a message for the user. */
  runSupervisorRequest(request: SupervisorRequest): Promise<unknown>;
  /** Rejects all further requests. */
  stop(): void;
}

export interface ApiListener extends BoundEndpoint {
  /** Times out slow bodies and idle connections. Called about once a second. */
  sweep(now: number): void;
  stopAccepting(): void;
  /** Returns true once every accepted request has received its response. */
  finish(): boolean;
  closeAll(): void;
}

export interface MetricsListener extends BoundEndpoint {
  stop(): void;
}

interface ListenerOptions {
  readonly hostname: string;
  readonly port: number;
  /** Null for plaintext. */
  readonly tls: ServerTls | null;
  /** Null if clients need no credentials. */
  readonly sasl: SaslOptions | null;
  readonly monitoring: Monitoring;
}

export interface MetricsListenerOptions extends ListenerOptions {
  /** Null accepts any name in the `Host` header. */
  readonly hostRule: HostRule | null;
}

export interface HttpListenerOptions extends MetricsListenerOptions {
  /** server.cors_origins */
  readonly corsOrigins: readonly string[];
  readonly http2: boolean;
  /** server.http_idle_timeout_ms. Long polls and streams disable it for their request. */
  readonly idleTimeoutMs: number;
  readonly isRegistry: boolean;
  /** The listener with the same options on the other loopback address, if it was started first. */
  readonly sibling?: BoundEndpoint | undefined;
  readonly links: Links;
  /** A streaming produce is closed after this long without client activity. */
  readonly idleMsMax: number;
}

export interface GrpcListenerOptions extends ListenerOptions {
  /** Idle connections are closed after this many ms. */
  readonly idleMsMax: number;
}

/** What the probes and /metrics report. */
export interface Monitoring {
  /** In the text exposition format. */
  readonly metrics: () => Promise<string>;
  /** Empty when all nodes of this machine are ready. */
  readonly notReadyReasons: () => readonly string[];
  /** Whether this machine is safe to stop. */
  readonly checkRestart: () => Promise<{ safe: boolean; reasons: string[]; warnings: string[] }>;
  /** Whether DNS says that this node's advertised peer host does not exist. */
  readonly isDetached: () => Promise<boolean>;
  /** The number of machines with a lower ID than this one. */
  readonly machineRank: () => number;
}
