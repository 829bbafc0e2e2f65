// Resolves the address, TLS and authentication of every client listener.

import { formatAddress, isLoopback, parseAddress } from "../../base/address.ts";
import { type SaslMechanism, saslMechanisms } from "../../contracts/access/sasl.ts";
import type { ListenerSection, Sections } from "./config_keys.ts";

export interface ListenerConfig {
  /** The protocol's name for a built-in listener, or the NAME of `[listeners.NAME]`. */
  readonly name: string;
  readonly protocol: "kafka" | "http" | "grpc" | "metrics";
  /** The setting that holds the address, for error messages. */
  readonly setting: string;
  readonly address: string;
  readonly advertised: string | null;
  readonly tls: "off" | "on" | "mutual";
  /** Empty if clients need no password or token. */
  readonly mechanisms: readonly SaslMechanism[];
}

type Binding = Omit<ListenerConfig, "tls" | "mechanisms">;
type Named = Readonly<Record<string, ListenerSection>>;
type Reject = (problem: string) => void;

const builtInSettings = {
  kafka: "server.bind_addr",
  http: "server.http_addr",
  grpc: "server.grpc_addr",
  registry: "server.registry_addr",
  metrics: "observability.metrics_port",
} as const;

/** Returns the enabled listeners. The default Kafka listener comes first. */
export function resolveListeners(
  sections: Sections,
  named: Named,
  reject: Reject,
): readonly ListenerConfig[] {
  return bindings(sections, named, reject).map((each) =>
    secure(each, sections, named[each.name], reject),
  );
}

/** Rejects listeners that are less protected than the settings suggest. */
export function validateListeners(
  sections: Sections,
  listeners: readonly ListenerConfig[],
  reject: Reject,
  warn: (line: string) => void,
): void {
  const { tls, oidc, insecure_listeners } = sections.security;
  // A missing certificate has its own message.
  if (
    tls.cert !== null &&
    tls.client_ca !== null &&
    listeners.every((each) => each.tls !== "mutual")
  )
    reject(
      'security.tls.client_ca is set, but no listener requires a certificate; add "mTLS" to security.authentication',
    );
  const names = new Set([
    ...Object.keys(builtInSettings),
    "peer",
    ...listeners.map(({ name }) => name),
  ]);
  const unknown = insecure_listeners.find((name) => !names.has(name));
  if (unknown !== undefined)
    reject(`security.insecure_listeners must be a list of ${quote([...names])}, not "${unknown}"`);
  if (
    oidc.issuer !== null &&
    !listeners.some(({ mechanisms }) => mechanisms.includes("OAUTHBEARER"))
  )
    warn('security.oidc has no effect: add "OAUTHBEARER" to security.authentication');
}

/** Whether `security.authorization = "auto"` enforces ACLs. */
export function isAuthenticationEnabled({ security }: Sections, named: Named): boolean {
  return [security, ...Object.values(named)].some(
    ({ authentication }) => authentication !== null && authentication.length > 0,
  );
}

/** Returns a warning if users log in and ACLs apply, but no user is exempt from them. */
export function superUsersWarningOf(
  sections: Sections,
  named: Named,
  listeners: readonly ListenerConfig[],
): string | null {
  const { authorization: mode, super_users: superUsers, bootstrap_user: user } = sections.security;
  const hasAcls = mode === "auto" ? isAuthenticationEnabled(sections, named) : mode === "on";
  const hasLogins = listeners.some(
    ({ tls, mechanisms }) => tls === "mutual" || mechanisms.length > 0,
  );
  if (!hasAcls || !hasLogins || superUsers.length > 0) return null;
  return `security.super_users is empty, so ACLs can lock out every administrator, and none can use the reserved connections and memory of an overloaded node; add one, such as "User:${user}"`;
}

function bindings(
  { server, observability, security }: Sections,
  named: Named,
  reject: Reject,
): readonly Binding[] {
  const { metrics_host, metrics_port: port } = observability;
  const host =
    metrics_host ?? (security.trusted_network ? parseAddress(server.bind_addr).host : "127.0.0.1");
  const builtIn = [
    ["kafka", server.bind_addr, server.advertised_addr],
    ["http", server.http_addr, server.advertised_http_addr],
    ["grpc", server.grpc_addr, null],
    ["registry", server.registry_addr, null],
    ["metrics", port === null ? null : formatAddress({ host, port }), null],
  ] as const;
  const all: Binding[] = [];
  for (const [name, address, advertised] of builtIn) {
    const setting = builtInSettings[name];
    if (named[name]?.bind_addr ?? named[name]?.advertised_addr)
      reject(`[listeners.${name}] takes only tls and authentication; its address is ${setting}`);
    if (address !== null)
      all.push({
        name,
        protocol: name === "registry" ? "http" : name,
        setting,
        address,
        advertised,
      });
  }
  for (const [name, { bind_addr: address, advertised_addr: advertised }] of Object.entries(named)) {
    if (Object.hasOwn(builtInSettings, name)) continue;
    const setting = `listeners.${name}.bind_addr`;
    if (name === "peer")
      reject("[listeners.peer] is reserved; use server.peer_addr and security.tls.peer_ca");
    else if (address === null) reject(`${setting} is missing`);
    else all.push({ name, protocol: "kafka", setting, address, advertised });
  }
  return all;
}

/** Whether the listener is beyond loopback and not in `exempt`, which is security.insecure_listeners. */
export function isExposed({ name, address }: Binding, exempt: readonly string[]): boolean {
  return !isLoopback(parseAddress(address).host) && !exempt.includes(name);
}

function secure(
  binding: Binding,
  { security }: Sections,
  own: ListenerSection | undefined,
  report: Reject,
): ListenerConfig {
  const { name, protocol } = binding;
  const { cert, client_ca } = security.tls;
  // The metrics port exists for scrapers and probes without credentials, so it stays open if it may.
  const inherits = protocol !== "metrics" || isExposed(binding, security.insecure_listeners);
  const hasTls = own?.tls ?? (inherits && cert !== null);
  const methods = own?.authentication ?? (inherits ? security.authentication : []);
  const reject = (problem: string): void => report(`listener "${name}": ${problem}`);
  if (hasTls && cert === null) reject("TLS needs security.tls.cert and security.tls.key");
  for (const method of protocol === "kafka" ? ["PLAIN", "mTLS"] : ["mTLS"])
    if (methods.includes(method) && !hasTls)
      reject(
        `${method} needs TLS; enable it, or set listeners.${name}.authentication without ${method}`,
      );
  if (methods.includes("mTLS") && client_ca === null) reject("mTLS needs security.tls.client_ca");
  if (methods.includes("OAUTHBEARER") && security.oidc.issuer === null)
    reject("OAUTHBEARER needs security.oidc.issuer and security.oidc.audience");
  const mechanisms = saslMechanisms.filter((each) => methods.includes(each));
  // Bun's HTTP server does not expose the client's certificate, so a password must name the user.
  if (protocol !== "kafka" && methods.length > 0 && mechanisms.length === 0)
    mechanisms.push("PLAIN");
  const isMutual =
    methods.includes("mTLS") ||
    (client_ca !== null && methods.length === 0 && !own?.authentication);
  return { ...binding, mechanisms, tls: hasTls ? (isMutual ? "mutual" : "on") : "off" };
}

function quote(names: readonly string[]): string {
  return names.map((name) => `"${name}"`).join(", ");
}

/** The `security.protocol` that Kafka clients of this listener need. */
export function securityProtocolOf({ tls, mechanisms }: ListenerConfig): string {
  return (mechanisms.length > 0 ? "SASL_" : "") + (tls === "off" ? "PLAINTEXT" : "SSL");
}
