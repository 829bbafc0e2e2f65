// Loads the node configuration. In increasing precedence: defaults, the TOML file,
// PYRALOG_SECTION_KEY variables, and `--set section.key=value`. Invalid settings stop the
// startup, and are reported together, each with its location and a remedy. A setting without effect
// causes a warning.

import { hostname } from "node:os";
import { parse, TomlError } from "smol-toml";
import { type Address, formatAddress, isWildcard, parseAddress } from "../../base/address.ts";
import { elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import {
  brokerConfigByName,
  brokerConfigNames,
  validateStaticBrokerConfig,
  numberOf,
} from "../../core/metadata/metadata.ts";
import { peerAddressOf, validateBootstrapServers, withPeerAddresses } from "./bootstrap_servers.ts";
import { ConfigError, type Location, Problems, readProblem } from "./config_error.ts";
import { rejectOpenPorts, trustsAnyPeer } from "./exposure.ts";
import {
  configKeys,
  keyByPath,
  keyOf,
  listenerKeys,
  type ListenerSection,
  listenerSectionsOf,
  type Sections,
  sectionsOf,
} from "./config_keys.ts";
import {
  type ListenerConfig,
  resolveListeners,
  securityProtocolOf,
  superUsersWarningOf,
  validateListeners,
} from "./listeners.ts";
import {
  type MachineNode,
  machineNodesOf,
  positionOf,
  positionVariable,
  settingsOfNode,
} from "./machine.ts";
import { memoryPlanOf, memoryWarningOf } from "./memory.ts";
import { type MemoryPlan } from "../../limits/memory_plan.ts";
import { counterpartOf, replacedKafkaConfigs, settingFor } from "./kafka_properties.ts";
import { withoutUnit } from "../../text/units.ts";
import { resolvePaths } from "./relative_paths.ts";
import { readSecurity, type SecurityConfig } from "./security.ts";
import { hasFullFsync, whyUnavailable } from "../../platform/platform.ts";
import { nearest } from "../../text/suggestion.ts";
import { configWarning, sizeWarning } from "../../contracts/operations/ineffective_configs.ts";

/** The `[kafka]` settings that the server applies. The core applies the rest. */
const serverKafkaNames = [
  "connections_max_idle_ms",
  "log_retention_check_interval_ms",
  "socket_request_max_bytes",
] as const;

/** The listener limits, which take effect on reload. */
export const listenerLimits: ReadonlySet<string> = new Set([
  "connections.max.idle.ms",
  "max.connections",
  "max.connections.per.ip",
  "socket.request.max.bytes",
]);

export interface Config extends Sections, SecurityConfig {
  /** Of one node. */
  readonly memory: MemoryPlan;
  /** The nodes that this machine runs. The ID of the first also identifies the machine. */
  readonly machineNodes: readonly MachineNode[];
  /** The peer addresses that `cluster.bootstrap_servers` stands for. */
  readonly bootstrapPeers: readonly Address[];
  /** The `[listeners.NAME]` sections as written. */
  readonly listeners: Readonly<Record<string, ListenerSection>>;
  /** Every enabled client listener, with the defaults applied. */
  readonly clientListeners: readonly ListenerConfig[];
  readonly kafka: { readonly [K in (typeof serverKafkaNames)[number]]: number };
  /** The explicit `[kafka]` settings as text, by Kafka name ("num.partitions"). */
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

/** PYRALOG_ variables that are not settings. */
const otherVariables = new Set([
  ...["PYRALOG_BOOTSTRAP", "PYRALOG_HTTP", "PYRALOG_PROFILE", "PYRALOG_URL"],
  ...["PYRALOG_USER", "PYRALOG_PASSWORD", "PYRALOG_TOKEN"],
  ...[
    "PYRALOG_NATIVE_LIB",
    "PYRALOG_TRACE_FFI",
    "PYRALOG_TEST_MIXED_IO",
    "PYRALOG_ZIG",
    positionVariable,
  ],
]);

/** Kafka configs that are accepted as aliases of a Pyralog setting. */
const aliases: ReadonlyMap<string, string> = new Map([
  ["kafka.default_replication_factor", "replication.replication_factor"],
  ["kafka.min_insync_replicas", "replication.write_quorum"],
]);

/** Kafka configs that default to the value of a Pyralog setting. */
export const inheritedDefaults: ReadonlyMap<string, string> = new Map([
  ...aliases,
  ["kafka.offsets_topic_replication_factor", "replication.replication_factor"],
  ["kafka.transaction_state_log_replication_factor", "replication.replication_factor"],
]);

/** Describes a default that differs between a cluster and a single node; otherwise null. */
export function describeDefault(path: string): string | null {
  const key = keyByPath.get(inheritedDefaults.get(path) ?? path);
  if (key === undefined || key.clusterDefault === null) return null;
  return `${key.clusterDefault} in a cluster, ${String(key.default)} on a single node`;
}

function kafkaPathOf(name: string): string {
  return `kafka.${name.replaceAll(".", "_")}`;
}

/** `--set` also takes Kafka's own names, such as num.partitions. */
function isKafkaName(name: string): boolean {
  const counterpart = counterpartOf(name);
  return counterpart === null ? brokerConfigByName.has(name) : counterpart.kind === "unneeded";
}

/** Path in the file -> Kafka's name. */
export const kafkaPaths: ReadonlyMap<string, string> = new Map(
  brokerConfigNames.map((name) => [kafkaPathOf(name), name]),
);

function settablePaths(): readonly string[] {
  const kafka = [...kafkaPaths]
    .filter(([, name]) => !replacedKafkaConfigs.has(name))
    .map(([path]) => path);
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

/** PYRALOG_LISTENERS_EXTERNAL_BIND_ADDR sets listeners.external.bind_addr. */
function listenerPathOf(variable: string): string | undefined {
  const pattern = new RegExp(`^pyralog_listeners_(.+)_(${Object.keys(listenerKeys).join("|")})$`);
  const match = pattern.exec(variable.toLowerCase());
  return match === null ? undefined : `listeners.${match[1]}.${match[2]}`;
}

/** The source of a value (a file, a variable or "--set") and the key as it was written. */
export interface Origin {
  readonly source: string;
  readonly key: string;
}

/** Collects values and their origins. A later source overrides an earlier one. */
class ConfigBuilder {
  readonly values = new Map<string, unknown>();
  readonly kafka = new Map<string, string>();
  /** By path, `[kafka]` included. */
  readonly origins = new Map<string, Origin>();
  readonly problems = new Problems();
  /** The settings whose value was invalid, and which therefore have their default. */
  readonly #invalidPaths: string[] = [];
  readonly #warn: (line: string) => void;

  constructor(warn: (line: string) => void) {
    this.#warn = warn;
  }

  /** A check of these settings would otherwise complain about values that the user did not write. */
  areValid(paths: RegExp): boolean {
    return !this.#invalidPaths.some((path) => paths.test(path));
  }

  /** Returns the problem, or null. `source` is a name such as "node.toml" or "--set". */
  set(rawPath: string, raw: unknown, fromText: boolean, source: string): string | null {
    const ownPath = fromText && isKafkaName(rawPath) ? kafkaPathOf(rawPath) : rawPath;
    const path = aliases.get(ownPath) ?? ownPath;
    const plain = typeof raw === "string" ? withoutUnit(path, raw) : raw;
    const kafkaName = kafkaPaths.get(path);
    if (kafkaName !== undefined) {
      this.origins.set(path, { source, key: rawPath });
      return this.#setKafka(rawPath, kafkaName, plain);
    }
    const key = keyOf(path);
    if (key === undefined) {
      const counterpart = /^kafka\./.test(path) ? counterpartOf(kafkaNameOf(path)) : null;
      if (counterpart?.kind !== "unneeded") return `unknown setting "${rawPath}"${hint(rawPath)}`;
      this.#warn(`${rawPath} (${source}) has no effect: ${counterpart.reason}`);
      return null;
    }
    const isText = typeof plain === "string" && (fromText || plain !== raw);
    const read = key.read(isText ? key.fromText(plain) : raw);
    if (read.kind === "invalid") {
      const actual = read.actual === undefined ? "" : `, which is ${read.actual}`;
      this.#invalidPaths.push(path);
      return `${rawPath} must be ${read.expected}${key.isSecret ? "" : `, not ${formatValue(raw)}${actual}`}`;
    }
    if (key.noEffectReason !== null)
      this.#warn(`${rawPath} (${source}) has no effect: ${key.noEffectReason}`);
    for (const [name, reason] of Object.entries(read.ignored ?? {}))
      this.#warn(`${rawPath}.${name} (${source}) has no effect: ${reason}`);
    this.values.set(path, read.value);
    this.origins.set(path, { source, key: rawPath });
    return null;
  }

  /** Fills in the replication factor and write quorum if they are unset. */
  applyReplicationDefaults(): void {
    const peers = this.values.get("cluster.bootstrap_servers");
    const isClustered = Array.isArray(peers) && peers.length > 0;
    const factor = "replication.replication_factor";
    const quorum = "replication.write_quorum";
    const { default: singleNodeDefault, clusterDefault } =
      configKeys.replication.replication_factor;
    const replicas = Number(
      this.values.get(factor) ?? (isClustered ? clusterDefault : singleNodeDefault),
    );
    this.values.set(factor, replicas);
    if (!this.values.has(quorum)) this.values.set(quorum, Math.floor(replicas / 2) + 1);
    if (isClustered && replicas === 1)
      this.#warn(
        `${factor} = 1: records are not replicated, so losing one node loses data; remove the setting to use ${clusterDefault}`,
      );
  }

  #setKafka(rawPath: string, name: string, raw: unknown): string | null {
    const replacement = replacedKafkaConfigs.get(name);
    if (replacement !== undefined) return `${rawPath} must be set through ${replacement}`;
    const text = kafkaText(raw);
    if (text === null) return `${rawPath} must be a string, a number or a list`;
    const problem = validateStaticBrokerConfig(name, text);
    if (problem !== null) return `${rawPath}: ${problem}`;
    const warning = configWarning(name, text);
    if (warning !== null) this.#warn(warning);
    this.kafka.set(name, text);
    return null;
  }
}

/** Kafka configs are strings. A 64-bit integer keeps its full precision. */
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

/** Hides the user information and query of a URL, which may be credentials. Keeps other values. */
export function redactUrl(raw: unknown): unknown {
  if (typeof raw !== "string" || !raw.includes("://")) return raw;
  return raw.replace(/(?<=:\/\/).*(?=@)|(?<=\?).*/g, "***");
}

function formatValue(raw: unknown): string {
  return typeof raw === "bigint" ? raw.toString() : (JSON.stringify(redactUrl(raw)) ?? String(raw));
}

/** "kafka.log_dirs", "KAFKA_CFG_LOG_DIRS" and "log.dirs" -> "log.dirs". */
function kafkaNameOf(text: string): string {
  return text
    .toLowerCase()
    .replaceAll("_", ".")
    .replace(/^kafka\.(cfg\.)?/, "");
}

function hint(rawPath: string): string {
  const setting = settingFor(kafkaNameOf(rawPath));
  if (setting !== null) return `; did you mean "${setting}"?`;
  if (rawPath.startsWith("listeners."))
    return `; [listeners.NAME] takes ${Object.keys(listenerKeys).join(", ")}, and NAME has lowercase letters, digits and "_"`;
  const last = rawPath.slice(rawPath.lastIndexOf(".") + 1);
  // Other systems have a section per listener, such as [http]. Here they are in [server].
  const listener = `server.${rawPath.slice(0, rawPath.indexOf("."))}_addr`;
  const isListener = /addr|port|listen/.test(last) && paths.includes(listener);
  const moved = paths.find((path) => path.endsWith(`.${last}`));
  const near = nearest(rawPath, paths) ?? nearest(rawPath, sections);
  const best = isListener ? listener : (near ?? moved ?? null);
  return best === null
    ? "; `pyralog config init -` lists all settings"
    : `; did you mean "${best}"?`;
}

function isTable(value: unknown): value is Readonly<Record<string, unknown>> {
  return (
    typeof value === "object" && value !== null && !Array.isArray(value) && !(value instanceof Date)
  );
}

type Leaf = readonly [path: readonly string[], value: unknown];

/** Returns all values, depth first. An empty unknown section counts as a value. */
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

function hasPath(table: unknown, path: readonly string[]): boolean {
  let at = table;
  for (const name of path) {
    if (!isTable(at) || !Object.hasOwn(at, name)) return false;
    at = at[name];
  }
  return true;
}

/**
 * Finds a key's line and column. The parser does not report positions, so this parses longer and
 * longer prefixes of the file until one contains the key.
 */
export function locate(file: string, text: string, path: readonly string[]): Location {
  const lines = text.split("\n");
  let start = 0;
  for (let end = 1; end <= lines.length; end += 1) {
    try {
      const found = hasPath(parseToml(lines.slice(0, end).join("\n")), path);
      if (found) break;
      start = end;
    } catch (error) {
      // A prefix that ends inside a statement does not parse.
      if (!(error instanceof TomlError)) throw error;
    }
  }
  while (/^\s*(#.*)?$/.test(lines[start] ?? "x")) start += 1;
  const line = lines[start] ?? "";
  const name = path.at(-1) ?? "";
  return { file, line: start + 1, column: Math.max(line.indexOf(name), 0) + 1 };
}

function syntaxError(file: string, text: string, error: TomlError): ConfigError {
  const message = error.message.split("\n")[0]?.replace("Invalid TOML document: ", "") ?? "";
  const location = { file, line: error.line, column: error.column };
  const next = `Correct it, then: pyralog config check ${file}`;
  // The excerpt quotes the file.
  if (/^[^#\n]*(secret|password|token)(?!_file)/im.test(text))
    return new ConfigError(`${message}. ${next}`, location);
  return new ConfigError(`${message}\n\n${error.codeblock.trimEnd()}\n\n${next}`, location);
}

function readToml(file: string, input: ConfigInput, builder: ConfigBuilder): void {
  let text: string;
  try {
    text = input.readFile(file);
  } catch (error) {
    throw new ConfigError(`cannot read the configuration ${file}: ${readProblem(error)}`);
  }
  if (file.endsWith(".properties"))
    throw new ConfigError(
      `${file} is in Kafka's format, not TOML. Convert it: pyralog config convert ${file} > node.toml`,
    );
  let table: Readonly<Record<string, unknown>>;
  try {
    table = parseToml(text);
  } catch (error) {
    if (error instanceof TomlError) throw syntaxError(file, text, error);
    throw error;
  }
  for (const [path, raw] of leaves(table, [])) {
    const problem = builder.set(path.join("."), raw, false, file);
    // Locating a key is slow, so do it only for errors.
    if (problem !== null) builder.problems.add(problem, locate(file, text, path));
  }
}

function readEnvironment(input: ConfigInput, builder: ConfigBuilder): void {
  for (const [name, text] of Object.entries(input.env)) {
    const setting = name.startsWith("KAFKA_") ? settingFor(kafkaNameOf(name)) : null;
    if (setting !== null)
      input.warn(
        `${name} is ignored; use ${setting.startsWith("[") ? setting : variableOf(setting)}`,
      );
    if (!name.startsWith("PYRALOG_") || otherVariables.has(name)) continue;
    if (text === undefined || text === "") continue;
    const path = pathByVariable.get(name) ?? listenerPathOf(name);
    if (path === undefined) {
      const best = nearest(name, pathByVariable.keys());
      input.warn(`${name} is not a known setting${best === null ? "" : `; did you mean ${best}?`}`);
      continue;
    }
    const problem = builder.set(path, text, true, name);
    if (problem !== null) builder.problems.add(`${name}: ${problem}`);
  }
}

function readArguments(input: ConfigInput, builder: ConfigBuilder): void {
  for (const argument of input.set) {
    const at = argument.indexOf("=");
    if (at <= 0) {
      builder.problems.add(`--set ${argument}: expected section.key=value`);
      continue;
    }
    const path = argument.slice(0, at).trim();
    const text = argument.slice(at + 1).trim();
    const problem = builder.set(path, text, true, "--set");
    if (problem !== null) builder.problems.add(`--set: ${problem}`);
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
}: Pick<Sections["server"], "advertised_addr" | "bind_addr" | "peer_addr">): Address {
  const { host, port } = parseAddress(advertised_addr ?? bind_addr);
  if (!isWildcard(host)) return { host, port };
  const peerHost = parseAddress(peer_addr ?? bind_addr).host;
  return { host: !isWildcard(peerHost) && covers(host, peerHost) ? peerHost : hostname(), port };
}

/** Like `advertisedAddress`, for any Kafka listener. */
export function advertisedAddressOf({ server }: Sections, listener: ListenerConfig): Address {
  return advertisedAddress({
    ...server,
    bind_addr: listener.address,
    advertised_addr: listener.advertised,
  });
}

function validateRaft({ raft }: Sections, reject: (problem: string) => void): void {
  if (raft.heartbeat_interval_ms * 2 > raft.election_timeout_ms)
    reject(
      `raft.election_timeout_ms = ${raft.election_timeout_ms} must be at least twice raft.heartbeat_interval_ms = ${raft.heartbeat_interval_ms}`,
    );
}

function validateReplication(
  { cluster, replication }: Sections,
  kafka: ReadonlyMap<string, string>,
  reject: (problem: string) => void,
): void {
  const replicas: readonly (readonly [string, number])[] = [
    ["replication.replication_factor", replication.replication_factor],
    [
      "kafka.offsets_topic_replication_factor",
      numberOf(kafka.get("offsets.topic.replication.factor") ?? "1"),
    ],
    [
      "kafka.transaction_state_log_replication_factor",
      numberOf(kafka.get("transaction.state.log.replication.factor") ?? "1"),
    ],
  ];
  for (const [name, count] of replicas) {
    if (count > 1 && cluster.bootstrap_servers.length === 0)
      reject(
        `${name} = ${count} needs ${count} nodes, but this is a single node; set it to 1, or list the nodes in cluster.bootstrap_servers`,
      );
  }
  const { replication_factor: factor, write_quorum: quorum } = replication;
  if (quorum > factor) {
    return reject(
      `replication.write_quorum = ${quorum} can never be met with replication.replication_factor = ${factor}`,
    );
  }
  const derived = factor - quorum + 1;
  if (replication.read_quorum !== null && replication.read_quorum !== derived) {
    reject(
      `replication.read_quorum must be replication_factor - write_quorum + 1, which is ${derived}, not ${replication.read_quorum}; remove it`,
    );
  }
}

/** Returns the replication listener's address. With a configured peer port, it defaults to the next. */
export function replicationAddress({
  peer_addr,
  replication_addr,
}: Pick<Sections["server"], "peer_addr" | "replication_addr">): string | null {
  if (peer_addr === null || replication_addr !== null) return replication_addr;
  const { host, port } = parseAddress(peer_addr);
  return formatAddress({ host, port: port === 0 ? 0 : port + 1 });
}

type NodeSettings = ReturnType<typeof settingsOfNode>;

/** Without this check, the bind error would blame another process. */
function rejectPortConflicts(
  nodes: readonly NodeSettings[],
  reject: (problem: string) => void,
): void {
  const listeners = nodes.flatMap(({ values, listeners: named }, index) => {
    const { server } = values;
    const owner = index === 0 ? "" : ` of node ${server.node_id}`;
    return [
      ...resolveListeners(values, named, () => {}).map(
        ({ setting, address }) => [setting + owner, address] as const,
      ),
      [`server.peer_addr${owner}`, server.peer_addr] as const,
      [`server.replication_addr${owner}`, replicationAddress(server)] as const,
    ];
  });
  const bound: (readonly [name: string, address: string])[] = [];
  for (const [name, address] of listeners) {
    if (address === null || port(address) === 0) continue;
    const other = bound.find(([, each]) => overlaps(parseAddress(each), parseAddress(address)));
    if (other !== undefined)
      reject(`${name} (${address}) conflicts with ${other[0]} (${other[1]}); use a different port`);
    bound.push([name, address]);
  }
}

function overlaps(a: Address, b: Address): boolean {
  return a.port === b.port && (covers(a.host, b.host) || covers(b.host, a.host));
}

/** True if a listener bound to `bound` accepts connections to `host`. `::` includes IPv4. */
function covers(bound: string, host: string): boolean {
  return bound === host || (isWildcard(bound) && (bound.includes(":") || !host.includes(":")));
}

/** Kafka configs that are derived from Pyralog settings, so that Kafka's tools can show them. */
function derivedKafka(
  values: Sections,
  listeners: readonly ListenerConfig[],
): readonly (readonly [string, string])[] {
  const kafka = listeners.filter(({ protocol }) => protocol === "kafka");
  const nameOf = (each: ListenerConfig): string =>
    each.name === "kafka" ? securityProtocolOf(each) : each.name.toUpperCase();
  const list = (addressOf: (each: ListenerConfig) => string): string =>
    kafka.map((each) => `${nameOf(each)}://${addressOf(each)}`).join(",");
  return [
    ["listeners", list(({ address }) => address)],
    ["advertised.listeners", list((each) => formatAddress(advertisedAddressOf(values, each)))],
    ["log.dirs", values.server.data_dir],
  ];
}

export function isFirstOnMachine({ machineNodes, server }: Config): boolean {
  return machineNodes[0]?.id === server.node_id;
}

export function loadConfig(input: ConfigInput): Config {
  return explainConfig(input).config;
}

/** Checks the settings against each other, and reads the files that they name. */
function validate(
  builder: ConfigBuilder,
  written: Sections,
  machine: NodeSettings,
  nodes: readonly NodeSettings[],
  { readFile, warn }: ConfigInput,
): SecurityConfig | null {
  const { problems } = builder;
  const { values } = machine;
  const reject = problems.add;
  if (builder.areValid(/^raft\./)) validateRaft(values, reject);
  if (builder.areValid(/_(factor|quorum)$|bootstrap_servers$/))
    validateReplication(values, builder.kafka, reject);
  const hasValidSecurity = builder.areValid(/^(security|listeners)\.|^cluster\.secret/);
  const listeners = resolveListeners(
    values,
    machine.listeners,
    hasValidSecurity ? reject : () => {},
  );
  if (builder.areValid(/_addr$|\.metrics_/)) {
    rejectPortConflicts(nodes, reject);
    validateBootstrapServers(written, listeners, reject, warn);
  }
  if (!hasValidSecurity) return null;
  const security = readSecurity(values, readFile, problems);
  validateListeners(values, listeners, reject, warn);
  rejectOpenPorts(values, machine.listeners, listeners, reject);
  const warning = superUsersWarningOf(values, machine.listeners, listeners);
  if (warning !== null) warn(warning);
  const { peerCredentials } = security;
  return {
    ...security,
    peerCredentials: {
      ...peerCredentials,
      trustsAnyPeer: trustsAnyPeer(values, machine.listeners, listeners),
    },
  };
}

/**
 * Returns the configuration and the origin of each value. Defaults have no origin. In a process that
 * a supervisor has started, it is the configuration of that node, and otherwise of the machine.
 */
export function explainConfig(input: ConfigInput): {
  readonly config: Config;
  readonly origins: ReadonlyMap<string, Origin>;
} {
  const builder = new ConfigBuilder(input.warn);
  const { problems } = builder;
  if (input.file !== null) readToml(input.file, input, builder);
  readEnvironment(input, builder);
  readArguments(input, builder);
  if (input.file !== null) resolvePaths(input.file, builder, problems.add);
  builder.applyReplicationDefaults();
  const written = sectionsOf(builder.values);
  const machine = {
    values: withPeerAddresses(written),
    listeners: listenerSectionsOf(builder.values),
  };
  const position = positionOf(input.env[positionVariable]);
  const machineNodes =
    problems.attempt(() => machineNodesOf(machine.values.server, position, input.warn)) ?? [];
  const count = Math.max(machineNodes.length, 1);
  const settingsOfNodes = (): NodeSettings[] =>
    machineNodes.map((_, index) =>
      settingsOfNode(machine.values, machine.listeners, { index, count }),
    );
  const nodes = (count === 1 ? null : problems.attempt(settingsOfNodes)) ?? [machine];
  const security = validate(builder, written, machine, nodes, input);
  const noMmap = written.storage.enable_mmap ? whyUnavailable("storage.enable_mmap") : null;
  if (noMmap !== null) problems.add(noMmap);
  const memory = problems.attempt(() => memoryPlanOf(machine.values, count));
  problems.throwIfAny();
  assert(security !== null && memory !== null, "a step that has no result reports a problem");
  const { values, listeners } = position === null ? machine : elementAt(nodes, position.index);
  const clientListeners = resolveListeners(values, listeners, () => {});
  for (const [name, text] of derivedKafka(values, clientListeners)) builder.kafka.set(name, text);
  const number = (snake: string): number => {
    const name = kafkaPaths.get(`kafka.${snake}`) ?? "";
    return numberOf(builder.kafka.get(name) ?? brokerConfigByName.get(name)?.default ?? "");
  };
  for (const warning of [
    memoryWarningOf(values, count, memory),
    values.storage.full_fsync || hasFullFsync
      ? null
      : "storage.full_fsync has no effect, because only macOS can sync without flushing the drive",
    builder.origins.has("kafka.message_max_bytes")
      ? sizeWarning("kafka.message_max_bytes", number("message_max_bytes"), "a node", memory)
      : null,
  ])
    if (warning !== null) input.warn(warning);
  const config = {
    ...values,
    ...security,
    memory,
    machineNodes,
    bootstrapPeers: values.cluster.bootstrap_servers.map((entry) => peerAddressOf(written, entry)),
    listeners,
    clientListeners,
    kafka: {
      connections_max_idle_ms: number("connections_max_idle_ms"),
      log_retention_check_interval_ms: number("log_retention_check_interval_ms"),
      socket_request_max_bytes: number("socket_request_max_bytes"),
    },
    kafkaSettings: builder.kafka,
  };
  return { config, origins: builder.origins };
}

/** Where the Kafka and peer listeners bind. */
export function kafkaAndPeerAddresses({ clientListeners, server }: Config): Address[] {
  const kafka = clientListeners.filter(({ protocol }) => protocol === "kafka");
  return [
    ...kafka.map(({ address }) => address),
    server.peer_addr,
    replicationAddress(server),
  ].flatMap((address) => (address === null ? [] : parseAddress(address)));
}
