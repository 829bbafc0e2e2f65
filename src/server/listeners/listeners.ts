// The node's client listeners: starts them with their TLS and authentication, renews their
// certificates, and drains them at shutdown. Optional parts are imported lazily to keep startup fast.

import { formatAddress, isLoopback, parseAddress } from "../../base/address.ts";
import { bytesPerConnection } from "../admission/connection_table.ts";
import { trackedKeysMaxOf } from "../../limits/memory_plan.ts";
import { loopbackAddressesOf, whyUnavailable } from "../../platform/platform.ts";
import { anonymous } from "../../base/principals.ts";
import { Authenticator, type LoginAttempt } from "../access/auth/authenticator.ts";
import { CertificateLogins } from "../access/auth/certificate_principal.ts";
import type { Login } from "../access/auth/identity.ts";
import { Links } from "../access/auth/links.ts";
import { type SaslOptions, SaslSession } from "../access/auth/sasl_session.ts";
import { tlsOptions } from "../config/certificates.ts";
import { type Config, kafkaAndPeerAddresses } from "../config/config.ts";
import { describeOpenPorts } from "../config/exposure.ts";
import { hostRuleOf } from "../config/host_names.ts";
import { isExposed, type ListenerConfig, securityProtocolOf } from "../config/listeners.ts";
import type { Host } from "../host/host.ts";
import { type BoundEndpoint, type KafkaLimits, KafkaListener } from "./kafka/listener.ts";
import { connectionLimit, reserveForPeers } from "../admission/fd_limit.ts";
import { bindFailure, portSetting } from "../process/ports.ts";
import type { Log } from "../observability/log.ts";
import { followStateRejections } from "../observability/state_rejections.ts";
import type { Api, ApiListener, MetricsListener, Monitoring } from "./api_contract.ts";
import { httpEndpointOf } from "../config/http_endpoint.ts";

/** `sibling` is given when `listener` is the second loopback address of a listener. */
type Bind = (listener: ListenerConfig, sibling?: BoundEndpoint) => Promise<BoundEndpoint>;

export class Listeners {
  readonly kafka: KafkaListener;
  readonly #config: Config;
  readonly #host: Host;
  readonly #log: Log;
  readonly #authenticator: Authenticator;
  /** The configured address comes first, and then its other loopback addresses. */
  readonly #bound = new Map<ListenerConfig, [BoundEndpoint, ...BoundEndpoint[]]>();
  readonly #http: Awaited<ReturnType<Api["listenHttp"]>>[] = [];
  readonly #grpc: ApiListener[] = [];
  readonly #metrics: MetricsListener[] = [];
  readonly #descriptorLimit = connectionLimit();
  readonly #takeStateRejections: ReturnType<typeof followStateRejections>;
  #clusterSecrets: readonly string[];

  constructor(config: Config, host: Host, diskId: string, log: Log) {
    this.#config = config;
    this.#host = host;
    this.#log = log;
    this.#takeStateRejections = followStateRejections(host.budgets);
    this.#clusterSecrets = config.peerCredentials.secrets;
    this.kafka = new KafkaListener(host, limitsOf(config));
    this.#updateDescriptorLimit();
    this.#authenticator = new Authenticator({
      users: host.node.broker.image.users,
      clusterSecrets: () => this.#clusterSecrets,
      mechanisms: config.clientListeners.flatMap(({ mechanisms }) => mechanisms),
      oidc: config.oidc,
      decoySecret: () => lowestNode(host)?.memberId ?? diskId,
      memory: host.budgets.logins,
      cachedMax: Math.floor(trackedKeysMaxOf(host.node.broker.image.settings.memory) / 10),
      log,
      onLogin: (attempt, login) => this.#recordLogin(attempt, login),
    });
  }

  #recordLogin({ clientAddress, mechanism, user }: LoginAttempt, login: Login): void {
    const { logins } = this.#host.counters;
    logins.set(login.kind, (logins.get(login.kind) ?? 0) + 1);
    if (login.kind === "accepted") return;
    const caller = { principal: user === "" ? anonymous : `User:${user}`, clientAddress };
    this.#host.audit.record("authentication-failed", caller, { mechanism, reason: login.reason });
  }

  #saslOf({ mechanisms }: ListenerConfig): SaslOptions | null {
    if (mechanisms.length === 0) return null;
    const sessionMsMax = this.#host.node.broker.image.configs.brokerNumber(
      "connections.max.reauth.ms",
    );
    return { authenticator: this.#authenticator, mechanisms, sessionMsMax };
  }

  /** Bun decodes about 1,000 HTTP/2 requests of a connection before any limit can apply. */
  #hasHttp2(listener: ListenerConfig): boolean {
    const { server, security } = this.#config;
    return (
      server.http2 ??
      (security.trusted_network || !isExposed(listener, security.insecure_listeners))
    );
  }

  async #bindAll(protocol: ListenerConfig["protocol"], bind: Bind): Promise<void> {
    for (const listener of this.#config.clientListeners) {
      if (listener.protocol !== protocol) continue;
      try {
        const bound = await bind(listener);
        const { port } = parseAddress(bound.address);
        this.#bound.set(listener, [bound, ...(await this.#bindLocalhost(listener, bound, bind))]);
        if (protocol === "kafka") continue;
        this.#host.sockets.watch(port, {
          otherHosts: kafkaAndPeerAddresses(this.#config).flatMap((other) =>
            other.port === port ? other.host : [],
          ),
          requiresLogin: listener.mechanisms.length > 0,
          requiresCertificate: listener.tls === "mutual",
          connectionBytes: bytesPerConnection(
            protocol === "grpc" ? "grpc" : "http",
            listener.tls !== "off",
          ),
        });
      } catch (error) {
        throw bindFailure(listener.address, error, portSetting(listener));
      }
    }
  }

  /** A client may resolve `localhost` to either loopback address, so a listener on it takes both. */
  async #bindLocalhost(
    listener: ListenerConfig,
    first: BoundEndpoint,
    bind: Bind,
  ): Promise<readonly BoundEndpoint[]> {
    const configured = parseAddress(listener.address).host;
    const bound: BoundEndpoint[] = [];
    for (const host of isLoopback(configured) ? loopbackAddressesOf(configured) : []) {
      if (host === configured) continue;
      const address = formatAddress({ ...parseAddress(first.address), host });
      try {
        bound.push(await bind({ ...listener, address }, first));
      } catch (error) {
        // The machine has no IPv6, or the name `localhost` has already taken this address.
        this.#host.log("debug", "loopback-not-bound", { address, because: String(error) });
      }
    }
    return bound;
  }

  startKafka(): Promise<void> {
    const { certificates, security } = this.#config;
    this.#host.node.broker.http = httpEndpointOf(this.#config);
    return this.#bindAll("kafka", async (listener) => {
      const { name, address, advertised } = listener;
      const sasl = this.#saslOf(listener);
      const { authorizer } = this.#host.node.broker.image;
      // With SASL, the certificate does not name the principal.
      const acls = sasl === null && authorizer.isEnabled ? authorizer : null;
      return this.kafka.bind(
        {
          ...parseAddress(address),
          name: name === "kafka" ? undefined : name,
          advertised: advertised === null ? null : parseAddress(advertised),
          certificateLogins: new CertificateLogins(security.tls.principal, acls, this.#log),
          startSasl: (clientAddress) => sasl && new SaslSession(sasl, clientAddress),
          onCertificateRejected: (clientAddress, reason) =>
            void this.#authenticator.record(
              { clientAddress, mechanism: "mTLS", user: "" },
              { kind: "rejected", reason },
            ),
        },
        tlsOptions(certificates, listener.tls),
      );
    });
  }

  /** Starts the HTTP and gRPC listeners. */
  async startApi(api: Api, monitoring: Monitoring): Promise<void> {
    const { kafka, certificates } = this.#config;
    const optionsOf = (listener: ListenerConfig) => ({
      hostname: parseAddress(listener.address).host,
      port: parseAddress(listener.address).port,
      monitoring,
      idleMsMax: kafka.connections_max_idle_ms,
      tls: tlsOptions(certificates, listener.tls),
      sasl: this.#saslOf(listener),
    });
    await this.#bindAll("http", async (listener, sibling) => {
      const http = await api.listenHttp({
        ...optionsOf(listener),
        hostRule: hostRuleOf(this.#config, listener),
        corsOrigins: this.#config.server.cors_origins,
        http2: this.#hasHttp2(listener),
        idleTimeoutMs: this.#config.server.http_idle_timeout_ms,
        links: new Links(this.#host.node.broker.image, () => this.#clusterSecrets),
        isRegistry: listener.name === "registry",
        sibling,
      });
      this.#http.push(http);
      if (listener.name === "http")
        this.#host.node.broker.http = httpEndpointOf(this.#config, parseAddress(http.address).port);
      return http;
    });
    await this.#bindAll("grpc", async (listener) => {
      const grpc = await api.listenGrpc(optionsOf(listener));
      this.#grpc.push(grpc);
      return grpc;
    });
  }

  startMetrics(monitoring: Monitoring, loadApi: () => Promise<Api>): Promise<void> {
    return this.#bindAll("metrics", async (listener) => {
      const { host, port } = parseAddress(listener.address);
      const metrics = await (await loadApi()).listenMetrics({
        hostname: host,
        port,
        monitoring,
        tls: tlsOptions(this.#config.certificates, listener.tls),
        sasl: this.#saslOf(listener),
        hostRule: hostRuleOf(this.#config, listener),
      });
      this.#metrics.push(metrics);
      return metrics;
    });
  }

  /** The bound address of the default Kafka listener. */
  get address(): string {
    const [first] = this.#bound.values();
    return first?.[0].address ?? "";
  }

  /** One line per listener, and one if the node is open, for the startup banner. */
  describe(): string {
    const open = describeOpenPorts(this.#config, this.#config.clientListeners);
    const lines = [...this.#bound].map(([listener, [{ address }]]) => describe(listener, address));
    return [...lines, ...(open === null ? [] : [`This node is ${open}.`])]
      .map((line) => `  ${line}\n`)
      .join("");
  }

  renewSecrets({ peerCredentials }: Config): void {
    this.#clusterSecrets = peerCredentials.secrets;
  }

  renewCertificates({ certificates }: Config): void {
    const unavailable = whyUnavailable("renewing certificates");
    if (unavailable !== null) throw new Error(unavailable);
    for (const [listener, bound] of this.#bound) {
      const tls = tlsOptions(certificates, listener.tls);
      if (tls !== null) for (const each of bound) each.renew(tls);
    }
    this.#host.sockets.findListeners();
  }

  setLimits(config: Config): void {
    this.kafka.limits = limitsOf(config);
    for (const http of this.#http) http.idleMsMax = config.kafka.connections_max_idle_ms;
  }

  /** Closes idle and slow connections, and logs rejections. Call about once a second. */
  sweep(now: number): void {
    this.#updateDescriptorLimit();
    this.#host.connectionTable.sweep(now);
    for (const each of [this.kafka, ...this.#http, ...this.#grpc]) each.sweep(now);
    this.#host.closedConnections.sweep(now);
    for (const each of this.#takeStateRejections()) this.#host.log("warn", "state-rejected", each);
  }

  #updateDescriptorLimit(): void {
    const { nodeCount } = this.#host.node.broker.image;
    this.#host.connectionTable.setDescriptorLimit(
      reserveForPeers(this.#descriptorLimit, nodeCount),
    );
  }

  get #apiListeners() {
    return [this.kafka, ...this.#http, ...this.#grpc];
  }

  stopAccepting(): void {
    for (const each of this.#apiListeners) each.stopAccepting();
  }

  /** Stops starting requests. Returns true once the accepted ones have their responses. */
  finish(): boolean {
    return !this.#apiListeners.map((each) => each.finish()).includes(false);
  }

  closeAll(): void {
    for (const each of this.#apiListeners) each.closeAll();
    for (const each of this.#metrics) each.stop();
  }
}

/** Its disk ID is random, the same on all nodes, and shown only to callers that may list the users. */
function lowestNode(host: Host) {
  return [...host.node.broker.image.nodes()].sort((a, b) => a.node - b.node)[0];
}

function limitsOf({ kafka, memory }: Config): KafkaLimits {
  return {
    idleMsMax: kafka.connections_max_idle_ms,
    bytesMax: kafka.socket_request_max_bytes,
    memory,
  };
}

function describe(listener: ListenerConfig, address: string): string {
  const { name, protocol, tls, mechanisms } = listener;
  const url = `${tls === "off" ? "http" : "https"}://${address}`;
  switch (protocol) {
    case "http":
      if (name === "registry") return `Registry  ${url}`;
      return `HTTP      ${url}   /console and /docs`;
    case "grpc":
      return `gRPC      ${address}`;
    case "metrics":
      return `Metrics   ${url}/metrics`;
    case "kafka": {
      const security = securityProtocolOf(listener);
      const methods = [...(tls === "mutual" ? ["client certificate required"] : []), ...mechanisms];
      const clients = security === "PLAINTEXT" ? "any Kafka client" : security;
      return `Kafka     ${address}        ${name === "kafka" ? "" : `${name}: `}${clients}, ${methods.join(", ") || "no auth"}`;
    }
  }
}
