// Reads the configuration of a node. Defaults, then the file (TOML), then PYRALOG_SECTION_KEY of the
// environment, then `--set section.key=value`: the later wins. What is wrong stops the start with
// the place and the way out; what changes nothing is a warning.

import { hostname } from "node:os";
import { parse, TomlError } from "smol-toml";
import {
  type Address,
  formatAddress,
  isLoopback,
  isWildcard,
  parseAddress,
} from "../../base/address.ts";
import {
  brokerConfigByName,
  kafkaSettingNames,
  kafkaSettingProblem,
  numberOf,
} from "../../core/metadata/metadata.ts";
import { configKeys, keyByPath, type Sections, sectionsOf } from "./config_keys.ts";
import { type Certificates, certificatesProblem } from "./certificates.ts";
import { nearest } from "../../base/suggestion.ts";
import { configWarning } from "../../base/ineffective_configs.ts";

export const watchHost = "127.0.0.1";

/** Settings of `[kafka]` that the server itself obeys; all others are the core's. */
const serverKafkaNames = [
  "connections_max_idle_ms",
  "log_retention_check_interval_ms",
  "socket_request_max_bytes",
] as const;

/** Those of them that hold at once when they are read again. */
export const doorLimits: ReadonlySet<string> = new Set([
  "connections.max.idle.ms",
  "max.connections",
  "max.connections.per.ip",
  "socket.request.max.bytes",
]);

export interface Config extends Sections {
  /** What the files of `[security.tls]` hold; null: the listeners speak in the clear. */
  readonly certificates: Certificates | null;
  /** What the nodes of the cluster know each other by; null: only this machine is trusted. */
  readonly clusterSecret: string | null;
  readonly kafka: { readonly [K in (typeof serverKafkaNames)[number]]: number };
  /** Everything set in `[kafka]`, as it was given, under Kafka's names ("num.partitions"). */
  readonly kafkaSettings: ReadonlyMap<string, string>;
}

export interface ConfigInput {
  /** Path of the file; null = defaults only. */
  readonly file: string | null;
  /** Arguments of `--set`, in order. */
  readonly set: readonly string[];
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly readFile: (path: string) => string;
  readonly warn: (line: string) => void;
}

/** The configuration cannot be used. The process exits with 2. */
export class ConfigError extends Error {
  override readonly name = "ConfigError";
  readonly file: string | null;
  readonly line: number | null;
  readonly column: number | null;

  constructor(message: string, place: Place = nowhere) {
    super(
      place.file === null ? message : `${place.file}:${place.line}:${place.column}: ${message}`,
    );
    this.file = place.file;
    this.line = place.line;
    this.column = place.column;
  }
}

interface Place {
  readonly file: string | null;
  readonly line: number | null;
  readonly column: number | null;
}

const nowhere: Place = { file: null, line: null, column: null };

/** Variables of ours that are no settings. */
const otherVariables = new Set([
  ...["PYRALOG_BOOTSTRAP", "PYRALOG_HTTP", "PYRALOG_PROFILE"],
  ...["PYRALOG_NATIVE_LIB", "PYRALOG_TRACE_FFI", "PYRALOG_ZIG"],
]);

/** Names of `[kafka]` that have a setting of their own here. */
export const ownSettings: ReadonlyMap<string, string> = new Map([
  ["advertised.listeners", "server.advertised_addr"],
  ["broker.id", "server.node_id"],
  ["listeners", "server.bind_addr"],
  ["log.dirs", "server.data_dir"],
  ["node.id", "server.node_id"],
  ["pyralog.copyset.strategy", "replication.copyset_strategy"],
  ["pyralog.durability", "replication.durability"],
]);

/** Names of `[kafka]` that say the same as a setting of ours, and may be used for it. */
const aliases: ReadonlyMap<string, string> = new Map([
  ["kafka.default_replication_factor", "replication.replication_factor"],
  ["kafka.min_insync_replicas", "replication.write_quorum"],
]);

/** Settings of `[kafka]` that have the value of one of ours, unless they are given. */
export const followers: ReadonlyMap<string, string> = new Map([
  ...aliases,
  ["kafka.offsets_topic_replication_factor", "replication.replication_factor"],
]);

/** The default in words where it depends on whether there are other nodes; null: it does not. */
export function defaultWords(path: string): string | null {
  const key = keyByPath.get(followers.get(path) ?? path);
  if (key === undefined || key.clusterDefault === null) return null;
  return `${key.clusterDefault} in a cluster, ${String(key.default)} alone`;
}

/** Path in the file -> Kafka's name. */
export const kafkaPaths: ReadonlyMap<string, string> = new Map(
  kafkaSettingNames.map((name) => [`kafka.${name.replaceAll(".", "_")}`, name]),
);

function settablePaths(): readonly string[] {
  const kafka = [...kafkaPaths].filter(([, name]) => !ownSettings.has(name)).map(([path]) => path);
  return [...keyByPath.keys(), ...kafka];
}

const paths = settablePaths();
const sections = new Set(paths.map((path) => path.slice(0, path.lastIndexOf("."))));

function variableOf(path: string): string {
  return `PYRALOG_${path.replaceAll(".", "_").toUpperCase()}`;
}

const pathByVariable: ReadonlyMap<string, string> = new Map([
  ...paths.map((path): readonly [string, string] => [variableOf(path), path]),
  ["PYRALOG_NODE_ID", "server.node_id"],
]);

/** Who gave a value: a file, a variable or "--set", and under which path. */
export interface Origin {
  readonly where: string;
  readonly given: string;
}

/** What has been given so far, and where; a later source overwrites an earlier one. */
class Given {
  readonly values = new Map<string, unknown>();
  readonly kafka = new Map<string, string>();
  /** By path, `[kafka]` included. */
  readonly origins = new Map<string, Origin>();
  readonly #warn: (line: string) => void;

  constructor(warn: (line: string) => void) {
    this.#warn = warn;
  }

  /** `where` reads as "node.toml", "--set"; `place` is known for values of a file. */
  set(given: string, raw: unknown, fromText: boolean, where: string, place: Place): void {
    const path = aliases.get(given) ?? given;
    const kafkaName = kafkaPaths.get(path);
    if (kafkaName !== undefined) {
      this.#setKafka(given, kafkaName, raw, place);
      this.origins.set(path, { where, given });
      return;
    }
    const key = keyByPath.get(path);
    if (key === undefined) throw new ConfigError(`unknown setting "${given}"${hint(given)}`, place);
    const read = key.read(fromText && typeof raw === "string" ? key.ofText(raw) : raw);
    if (read.kind === "wrong") {
      throw new ConfigError(`${given} must be ${read.wanted}, not ${shown(raw)}`, place);
    }
    if (key.inert !== null) this.#warn(`${given} (${where}) changes nothing: ${key.inert}`);
    this.values.set(path, read.value);
    this.origins.set(path, { where, given });
  }

  /** How many copies there are, and how many acknowledge, where nobody has said it. */
  defaultCopies(): void {
    const peers = this.values.get("cluster.bootstrap_servers");
    const isClustered = Array.isArray(peers) && peers.length > 0;
    const [factor, quorum] = ["replication.replication_factor", "replication.write_quorum"];
    const { default: alone, clusterDefault } = configKeys.replication.replication_factor;
    const copies = Number(this.values.get(factor) ?? (isClustered ? clusterDefault : alone));
    this.values.set(factor, copies);
    if (!this.values.has(quorum)) this.values.set(quorum, Math.floor(copies / 2) + 1);
    if (isClustered && copies === 1)
      this.#warn(
        `${factor} = 1: there are other nodes, and none has a copy of what this one loses; leave it out for ${clusterDefault} copies`,
      );
  }

  #setKafka(given: string, name: string, raw: unknown, place: Place): void {
    const own = ownSettings.get(name);
    if (own !== undefined) throw new ConfigError(`${given} is set by ${own} here`, place);
    const text = kafkaText(raw);
    if (text === null) throw new ConfigError(`${given} must be a text, a number or a list`, place);
    const problem = kafkaSettingProblem(name, text);
    if (problem !== null) throw new ConfigError(`${given}: ${problem}`, place);
    const warning = configWarning(name, text);
    if (warning !== null) this.#warn(warning);
    this.kafka.set(name, text);
  }
}

/** Kafka's settings are text; a number keeps every digit that was given. */
function kafkaText(raw: unknown): string | null {
  switch (typeof raw) {
    case "string":
      return raw;
    case "number":
    case "bigint":
    case "boolean":
      return String(raw);
    default:
      return Array.isArray(raw) && raw.every((each) => typeof each === "string")
        ? raw.join(",")
        : null;
  }
}

function shown(raw: unknown): string {
  return typeof raw === "bigint" ? raw.toString() : (JSON.stringify(raw) ?? String(raw));
}

function hint(given: string): string {
  const dotted = given.replace(
    /^kafka\.(.*)$/s,
    (_, name: string) => `kafka.${name.replaceAll(".", "_")}`,
  );
  const last = given.slice(given.lastIndexOf(".") + 1);
  // Where a listener has a section of its own elsewhere, here it is a setting of the server.
  const listener = `server.${given.slice(0, given.indexOf("."))}_addr`;
  const isListener = /addr|port|listen/.test(last) && paths.includes(listener);
  const moved = paths.find((path) => path.endsWith(`.${last}`));
  const near = nearest(given, paths) ?? nearest(given, sections);
  const other = isListener ? listener : (near ?? moved ?? null);
  const best = paths.includes(dotted) ? dotted : other;
  return best === null ? "; pyralog config init - prints all" : `; did you mean "${best}"?`;
}

function isTable(value: unknown): value is Readonly<Record<string, unknown>> {
  return (
    typeof value === "object" && value !== null && !Array.isArray(value) && !(value instanceof Date)
  );
}

type Leaf = readonly [path: readonly string[], value: unknown];

/** Every value of the file, depth first; of an unknown section without any, the section. */
function leaves(table: Readonly<Record<string, unknown>>, prefix: readonly string[]): Leaf[] {
  return Object.entries(table).flatMap(([name, value]): Leaf[] => {
    const path = [...prefix, name];
    if (!isTable(value) || keyByPath.has(path.join("."))) return [[path, value]];
    if (Object.keys(value).length > 0) return leaves(value, path);
    return sections.has(path.join(".")) ? [] : [[path, value]];
  });
}

function parseToml(text: string): Readonly<Record<string, unknown>> {
  return parse(text, { integersAsBigInt: "asNeeded" });
}

function holds(table: unknown, path: readonly string[]): boolean {
  let at = table;
  for (const name of path) {
    if (!isTable(at) || !Object.hasOwn(at, name)) return false;
    at = at[name];
  }
  return true;
}

/**
 * Where a value stands. The parser does not say, so it is asked about ever longer beginnings of the
 * file: the statement that ends the first one to hold the value is the one.
 */
export function locate(file: string, text: string, path: readonly string[]): Place {
  const lines = text.split("\n");
  let start = 0;
  for (let end = 1; end <= lines.length; end += 1) {
    try {
      const found = holds(parseToml(lines.slice(0, end).join("\n")), path);
      if (found) break;
      start = end;
    } catch (error) {
      // A beginning that stops inside a statement does not parse; the next line may end it.
      if (!(error instanceof TomlError)) throw error;
    }
  }
  while (/^\s*(#.*)?$/.test(lines[start] ?? "x")) start += 1;
  const line = lines[start] ?? "";
  const name = path.at(-1) ?? "";
  return { file, line: start + 1, column: Math.max(line.indexOf(name), 0) + 1 };
}

/** smol-toml knows the place, Bun's parser has the better words. */
function syntaxError(file: string, text: string, error: TomlError): ConfigError {
  let words = error.message.split("\n")[0]?.replace("Invalid TOML document: ", "") ?? "";
  try {
    Bun.TOML.parse(text);
  } catch (other) {
    if (other instanceof Error) words = other.message.replace("TOML Parse error: ", "");
  }
  const place = { file, line: error.line, column: error.column };
  const next = `Correct it, then: pyralog config check ${file}`;
  return new ConfigError(`${words}\n\n${error.codeblock.trimEnd()}\n\n${next}`, place);
}

function readToml(file: string, input: ConfigInput, given: Given): void {
  let text: string;
  try {
    text = input.readFile(file);
  } catch (error) {
    throw new ConfigError(`cannot read the configuration ${file}: ${readProblem(error)}`);
  }
  let table: Readonly<Record<string, unknown>>;
  try {
    table = parseToml(text);
  } catch (error) {
    if (error instanceof TomlError) throw syntaxError(file, text, error);
    throw error;
  }
  for (const [path, raw] of leaves(table, [])) {
    try {
      given.set(path.join("."), raw, false, file, nowhere);
    } catch (error) {
      // Only a value that is wrong needs its place.
      if (error instanceof ConfigError)
        throw new ConfigError(error.message, locate(file, text, path));
      throw error;
    }
  }
}

function readEnvironment(input: ConfigInput, given: Given): void {
  for (const [name, text] of Object.entries(input.env)) {
    if (!name.startsWith("PYRALOG_") || otherVariables.has(name)) continue;
    if (text === undefined || text === "") continue;
    const path = pathByVariable.get(name);
    if (path === undefined) {
      const best = nearest(name, pathByVariable.keys());
      input.warn(`${name} is no setting${best === null ? "" : `; did you mean ${best}?`}`);
      continue;
    }
    try {
      given.set(path, text, true, name, nowhere);
    } catch (error) {
      if (error instanceof ConfigError) throw new ConfigError(`${name}: ${error.message}`);
      throw error;
    }
  }
}

function readArguments(input: ConfigInput, given: Given): void {
  for (const argument of input.set) {
    const at = argument.indexOf("=");
    if (at <= 0) throw new ConfigError(`--set ${argument}: say section.key=value`);
    try {
      given.set(
        argument.slice(0, at).trim(),
        argument.slice(at + 1).trim(),
        true,
        "--set",
        nowhere,
      );
    } catch (error) {
      if (error instanceof ConfigError) throw new ConfigError(`--set: ${error.message}`);
      throw error;
    }
  }
}

function port(address: string): number {
  return parseAddress(address).port;
}

/**
 * The Kafka address that other nodes and the HTTP API report for this node. Clients cannot connect to
 * a wildcard, so it is replaced by the peer listener's host or, as in Kafka, by the host name.
 */
export function advertisedAddress({
  advertised_addr,
  bind_addr,
  peer_addr,
}: Sections["server"]): Address {
  const { host, port } = parseAddress(advertised_addr ?? bind_addr);
  if (!isWildcard(host)) return { host, port };
  const peerHost = parseAddress(peer_addr ?? bind_addr).host;
  return { host: !isWildcard(peerHost) && covers(host, peerHost) ? peerHost : hostname(), port };
}

/** Relations between settings; each names what to change. */
function check(given: Sections, kafka: ReadonlyMap<string, string>): void {
  const { cluster, replication, raft, security } = given;
  const copies: readonly (readonly [string, number])[] = [
    ["replication.replication_factor", replication.replication_factor],
    [
      "kafka.offsets_topic_replication_factor",
      numberOf(kafka.get("offsets.topic.replication.factor") ?? "1"),
    ],
  ];
  for (const [name, count] of copies) {
    if (count > 1 && cluster.bootstrap_servers.length === 0)
      throw new ConfigError(
        `${name} = ${count} needs ${count} nodes, and this is one; set it to 1, or name the others in cluster.bootstrap_servers`,
      );
  }
  if (raft.heartbeat_interval_ms * 2 > raft.election_timeout_ms)
    throw new ConfigError(
      `raft.election_timeout_ms = ${raft.election_timeout_ms} has to be at least twice raft.heartbeat_interval_ms = ${raft.heartbeat_interval_ms}`,
    );
  const { replication_factor: factor, write_quorum: quorum } = replication;
  if (quorum > factor) {
    throw new ConfigError(
      `replication.write_quorum = ${quorum} can never be met with replication.replication_factor = ${factor}`,
    );
  }
  const derived = factor - quorum + 1;
  if (replication.read_quorum !== null && replication.read_quorum !== derived) {
    throw new ConfigError(
      `replication.read_quorum follows from the other two and is ${derived}, not ${replication.read_quorum}; leave it out`,
    );
  }
  refuseShared(given);
  if (security.tls.cert === null) refuseOpen(given);
}

/** Where copies of records come in: beside the other nodes' own port unless it is said. */
export function replicationAddress({
  peer_addr,
  replication_addr,
}: Pick<Sections["server"], "peer_addr" | "replication_addr">): string | null {
  if (peer_addr === null || replication_addr !== null) return replication_addr;
  const { host, port } = parseAddress(peer_addr);
  return formatAddress({ host, port: port === 0 ? 0 : port + 1 });
}

/** A start would blame another process for a port that this node itself has taken. */
function refuseShared({ server, observability }: Sections): void {
  const { metrics_port } = observability;
  const listeners = [
    ["server.bind_addr", server.bind_addr],
    ["server.http_addr", server.http_addr],
    ["server.grpc_addr", server.grpc_addr],
    ["server.peer_addr", server.peer_addr],
    ["server.replication_addr", replicationAddress(server)],
    ["observability.metrics_port", metrics_port === null ? null : `${watchHost}:${metrics_port}`],
  ] as const;
  const taken: (readonly [name: string, address: string])[] = [];
  for (const [name, address] of listeners) {
    if (address === null || port(address) === 0) continue;
    const other = taken.find(([, each]) => overlaps(parseAddress(each), parseAddress(address)));
    if (other !== undefined)
      throw new ConfigError(
        `${name} (${address}) is where ${other[0]} (${other[1]}) listens already; give it another port`,
      );
    taken.push([name, address]);
  }
}

function overlaps(a: Address, b: Address): boolean {
  return a.port === b.port && (covers(a.host, b.host) || covers(b.host, a.host));
}

/** True if a listener bound to `bound` accepts connections to `host`. `::` includes IPv4. */
function covers(bound: string, host: string): boolean {
  return bound === host || (isWildcard(bound) && (bound.includes(":") || !host.includes(":")));
}

/** What the nodes of the cluster know each other by; null: only this machine is trusted. */
function clusterSecretOf({ server, cluster }: Sections, input: ConfigInput): string | null {
  const { bootstrap_servers, secret, secret_file } = cluster;
  if (bootstrap_servers.length > 0 && server.peer_addr === null)
    throw new ConfigError(
      'cluster.bootstrap_servers names other nodes, which cannot reach this one: set server.peer_addr, such as "127.0.0.1:7070"',
    );
  if (bootstrap_servers.length > 0 && port(server.advertised_addr ?? server.bind_addr) === 0)
    throw new ConfigError(
      `server.bind_addr = "${server.bind_addr}" takes a free port, and the other nodes have to tell clients which: name one`,
    );
  if (secret !== null && secret_file !== null)
    throw new ConfigError("cluster.secret and cluster.secret_file are two answers; leave out one");
  const found = secret_file === null ? secret : readSecret(secret_file, input);
  if (found === "") throw new ConfigError("the secret of the cluster is empty");
  for (const name of ["peer_addr", "replication_addr"] as const) {
    const address = server[name];
    if (found !== null || address === null || isLoopback(parseAddress(address).host)) continue;
    throw new ConfigError(
      `server.${name} = "${address}" is open to the network, and nodes know each other by a secret: set the same cluster.secret (or secret_file) on all of them`,
    );
  }
  return found;
}

function readSecret(path: string, input: ConfigInput): string {
  try {
    return input.readFile(path).trim();
  } catch (error) {
    throw new ConfigError(`cluster.secret_file: cannot read ${path}: ${readProblem(error)}`);
  }
}

/** Beyond this machine a listener without TLS has to be wanted by name. */
function refuseOpen({ server, security }: Sections): void {
  const listeners = [
    ["kafka", "bind_addr", server.bind_addr],
    ["http", "http_addr", server.http_addr],
    ["grpc", "grpc_addr", server.grpc_addr],
  ] as const;
  const open = listeners.flatMap(([listener, name, address]) => {
    if (address === null || isLoopback(parseAddress(address).host)) return [];
    return security.insecure_listeners.includes(listener) ? [] : [{ listener, name, address }];
  });
  const [first] = open;
  if (first === undefined) return;
  const local = open.map(({ name, address }) => `  ${name} = "127.0.0.1:${port(address)}"\n`);
  const named = [...security.insecure_listeners, ...open.map(({ listener }) => listener)];
  throw new ConfigError(
    `server.${first.name} = "${first.address}" lets everybody on the network in and read along: this listener has no TLS.\n` +
      'With a certificate:\n  [security]\n  tls = { cert = "node.pem", key = "node.key" }\n' +
      `For this machine only:\n  [server]\n${local.join("")}` +
      "To open it all the same:\n" +
      `  [security]\n  insecure_listeners = ${JSON.stringify(named).replaceAll(",", ", ")}`,
  );
}

function certificatesOf({ security }: Sections, input: ConfigInput): Certificates | null {
  const { cert, key, client_ca } = security.tls;
  if (cert === null && key === null && client_ca === null) return null;
  if (cert === null || key === null) {
    const missing = cert === null ? "cert" : "key";
    throw new ConfigError(
      `security.tls.${missing} is missing: TLS needs the files of both a certificate and its key`,
    );
  }
  const read = (name: string, path: string): string => {
    try {
      return input.readFile(path);
    } catch (error) {
      throw new ConfigError(
        `security.tls.${name}: cannot read ${path}: ${readProblem(error)}. A pair to try with:\n` +
          `  openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=localhost -addext subjectAltName=DNS:localhost,IP:127.0.0.1 -out ${cert} -keyout ${key}`,
      );
    }
  };
  const certificates = {
    cert: read("cert", cert),
    key: read("key", key),
    clientCa: client_ca === null ? null : read("client_ca", client_ca),
  };
  const problem = certificatesProblem(certificates);
  if (problem === null) return certificates;
  const files = [cert, key, ...(client_ca === null ? [] : [client_ca])].join(", ");
  throw new ConfigError(`security.tls: ${problem}. Correct the files (${files})`);
}

function readProblem(error: unknown): string {
  const code = error instanceof Error && "code" in error ? error.code : null;
  return code === "ENOENT" ? "there is no such file" : String(error);
}

/** What Kafka's tools want to see, though it is set elsewhere here. */
function derivedKafka(given: Sections): readonly (readonly [string, string])[] {
  const { bind_addr, data_dir } = given.server;
  const protocol = given.security.tls.cert === null ? "PLAINTEXT" : "SSL";
  return [
    ["listeners", `${protocol}://${bind_addr}`],
    ["advertised.listeners", `${protocol}://${formatAddress(advertisedAddress(given.server))}`],
    ["log.dirs", data_dir],
  ];
}

export function loadConfig(input: ConfigInput): Config {
  return explainConfig(input).config;
}

/** The configuration, and who gave what of it; a path without an origin has its default. */
export function explainConfig(input: ConfigInput): {
  readonly config: Config;
  readonly origins: ReadonlyMap<string, Origin>;
} {
  const given = new Given(input.warn);
  if (input.file !== null) readToml(input.file, input, given);
  readEnvironment(input, given);
  readArguments(input, given);
  given.defaultCopies();
  const values = sectionsOf(given.values);
  check(values, given.kafka);
  for (const [name, text] of derivedKafka(values)) given.kafka.set(name, text);
  const number = (snake: string): number => {
    const name = kafkaPaths.get(`kafka.${snake}`) ?? "";
    return numberOf(given.kafka.get(name) ?? brokerConfigByName.get(name)?.default ?? "");
  };
  const config = {
    ...values,
    certificates: certificatesOf(values, input),
    clusterSecret: clusterSecretOf(values, input),
    kafka: {
      connections_max_idle_ms: number("connections_max_idle_ms"),
      log_retention_check_interval_ms: number("log_retention_check_interval_ms"),
      socket_request_max_bytes: number("socket_request_max_bytes"),
    },
    kafkaSettings: given.kafka,
  };
  return { config, origins: given.origins };
}
