// The settings of a node, declared once: section, name, type, default, range and meaning. Reading,
// the type `Sections` and every message about a setting come from this table. The section `[kafka]`
// is not here: its names are Kafka's and are declared in core/cluster.

import { isWildcard, parseAddress } from "../../base/address.ts";
import { copysetStrategies, type CopysetStrategy } from "../../base/copyset.ts";
import { requestBytesMax, segmentBytesMin, stagingBytes } from "../../base/limits.ts";

/** A value that came from TOML or, as text, from the environment or the command line. */
export type Read<T> =
  | { readonly kind: "value"; readonly value: T }
  /** What the setting takes instead, to be read after "must be". */
  | { readonly kind: "wrong"; readonly wanted: string };

export interface Key<T> {
  readonly default: T;
  /** What it is in a cluster; null: the same. */
  readonly clusterDefault: number | null;
  readonly documentation: string;
  /** May change while the node runs. */
  readonly reloadable: boolean;
  /** Why setting it changes nothing; null for a setting that works. */
  readonly inert: string | null;
  /** The value is told to nobody. */
  readonly isSecret: boolean;
  /** JSON schema of its value in the file, for editors. */
  readonly schema: Readonly<Record<string, unknown>>;
  read(value: unknown): Read<T>;
  /** The TOML value that a text stands for. */
  ofText(text: string): unknown;
}

interface About {
  readonly clusterDefault?: number;
  readonly reloadable?: boolean;
  readonly inert?: string;
  readonly isSecret?: boolean;
  readonly schema?: Readonly<Record<string, unknown>>;
}

function key<T>(
  fallback: T,
  documentation: string,
  about: About,
  read: (value: unknown) => Read<T>,
  ofText: (text: string) => unknown = (text) => text,
): Key<T> {
  const { clusterDefault = null, reloadable = false, inert = null, isSecret = false } = about;
  const { schema = { type: "string" } } = about;
  const flags = { reloadable, inert, isSecret };
  return { default: fallback, clusterDefault, documentation, ...flags, schema, read, ofText };
}

function value<T>(it: T): Read<T> {
  return { kind: "value", value: it };
}

function wrong(wanted: string): { readonly kind: "wrong"; readonly wanted: string } {
  return { kind: "wrong", wanted };
}

interface Range {
  readonly min: number;
  readonly max: number;
  /** The value is a multiple of this. */
  readonly step?: number;
}

function readInteger(range: Range, given: unknown): Read<number> {
  const { min, max, step = 1 } = range;
  const multiple = step === 1 ? "" : `, a multiple of ${step}`;
  const wanted = wrong(`a whole number from ${min} to ${max}${multiple}`);
  if (typeof given !== "number" || !Number.isSafeInteger(given)) return wanted;
  return given < min || given > max || given % step !== 0 ? wanted : value(given);
}

function integerSchema({ min, max, step }: Range): Readonly<Record<string, unknown>> {
  const multiple = step === undefined ? {} : { multipleOf: step };
  return { type: "integer", minimum: min, maximum: max, ...multiple };
}

function integerOfText(text: string): unknown {
  return /^[+-]?[0-9]+(_[0-9]+)*$/.test(text) ? Number(text.replaceAll("_", "")) : text;
}

function integer(
  fallback: number,
  range: Range,
  documentation: string,
  about: About = {},
): Key<number> {
  const read = (given: unknown): Read<number> => readInteger(range, given);
  const schema = integerSchema(range);
  return key(fallback, documentation, { ...about, schema }, read, integerOfText);
}

/** Null until it is set. */
function optionalInteger(
  range: Range,
  documentation: string,
  about: About = {},
): Key<number | null> {
  const read = (given: unknown): Read<number | null> => readInteger(range, given);
  const schema = integerSchema(range);
  return key<number | null>(null, documentation, { ...about, schema }, read, integerOfText);
}

function boolean(fallback: boolean, documentation: string, about: About = {}): Key<boolean> {
  return key(
    fallback,
    documentation,
    { ...about, schema: { type: "boolean" } },
    (given) => (typeof given === "boolean" ? value(given) : wrong("true or false")),
    (text) => (text === "true" ? true : text === "false" ? false : text),
  );
}

function choice<const T extends string>(
  fallback: T,
  values: readonly T[],
  documentation: string,
  about: About = {},
): Key<T> {
  return key(fallback, documentation, { ...about, schema: { enum: values } }, (given) => {
    const found = values.find((each) => each === given);
    return found === undefined
      ? wrong(values.map((each) => `"${each}"`).join(" or "))
      : value(found);
  });
}

/** `host:port`, an IPv6 host in brackets. */
function isAddress(text: string): boolean {
  const match = /^(\[[0-9a-fA-F:.]+\]|[^\s:[\]]+):([0-9]{1,5})$/.exec(text);
  return match !== null && Number(match[2]) <= 65_535;
}

function readAddress(given: unknown): Read<string> {
  if (typeof given === "string" && isAddress(given)) return value(given);
  return wrong('an address such as "127.0.0.1:9092" or "[::1]:9092"');
}

function address(fallback: string, documentation: string, about: About = {}): Key<string> {
  return key(fallback, documentation, about, readAddress);
}

/** The address, or null where nothing shall listen. */
function addressOrOff(fallback: string, documentation: string): Key<string | null> {
  const read = (given: unknown): Read<string | null> => {
    if (given === "off") return value(null);
    const found = readAddress(given);
    return found.kind === "value" ? found : wrong(`${found.wanted}, or "off"`);
  };
  return key<string | null>(fallback, documentation, {}, read);
}

function optionalAddress(documentation: string, about: About = {}): Key<string | null> {
  return key<string | null>(null, documentation, about, readAddress);
}

/** Null until it is set. Clients come back to it, so it names a machine and a port. */
function advertisedAddress(documentation: string): Key<string | null> {
  return key<string | null>(null, documentation, {}, (given) => {
    const read = readAddress(given);
    if (read.kind === "wrong") return read;
    const { host, port } = parseAddress(read.value);
    if (!isWildcard(host) && port !== 0) return read;
    return wrong("an address that clients can reach, which neither 0.0.0.0 nor port 0 is");
  });
}

function path(fallback: string, documentation: string): Key<string> {
  return key(fallback, documentation, {}, (given) => {
    const usable = typeof given === "string" && given !== "" && !given.includes("\0");
    return usable ? value(given) : wrong("the path of a directory");
  });
}

/** Null until it is set. */
function optionalFile(documentation: string, about: About = {}): Key<string | null> {
  return key<string | null>(null, documentation, { reloadable: true, ...about }, (given) => {
    const usable = typeof given === "string" && given !== "" && !given.includes("\0");
    return usable ? value(given) : wrong("the path of a file");
  });
}

function optionalText(documentation: string, about: About = {}): Key<string | null> {
  return key<string | null>(null, documentation, about, (given) =>
    typeof given === "string" ? value(given) : wrong("a text"),
  );
}

/** In the environment and on the command line the elements stand between commas. */
function list(
  documentation: string,
  isElement: (text: string) => boolean,
  wanted: string,
  about: About = {},
): Key<readonly string[]> {
  return key<readonly string[]>(
    [],
    documentation,
    { ...about, schema: { type: "array", items: { type: "string" } } },
    (given) => {
      if (!Array.isArray(given)) return wrong(wanted);
      const texts = given.filter((each) => typeof each === "string");
      const usable = texts.length === given.length && texts.every(isElement);
      return usable ? value(texts) : wrong(wanted);
    },
    (text) => {
      const inside = text.trim().replace(/^\[(.*)\]$/s, "$1");
      if (inside.trim() === "") return [];
      return inside.split(",").map((each) => each.trim().replace(/^"(.*)"$/, "$1"));
    },
  );
}

/** Also as the names of types: "PerPartition". */
function readStrategy(given: unknown): Read<CopysetStrategy> {
  const found = copysetStrategies.find(
    (each) =>
      typeof given === "string" && each === given.replace(/(?<!^)([A-Z])/g, "_$1").toLowerCase(),
  );
  const names = copysetStrategies.map((each) => `"${each}"`).join(" or ");
  return found === undefined ? wrong(names) : value(found);
}

/**
 * A strategy, or a table with its `type`: "PerRecord" with `leader_stores_data` is the hybrid one.
 * Rows are dealt out without chance, so a `seed` is read and means nothing.
 */
function strategy(documentation: string): Key<CopysetStrategy> {
  const names = { enum: copysetStrategies };
  const table = {
    type: "object",
    additionalProperties: false,
    required: ["type"],
    properties: {
      type: { type: "string" },
      seed: { type: "integer" },
      leader_stores_data: { type: "boolean" },
    },
  };
  const schema = { anyOf: [names, table] };
  return key<CopysetStrategy>("per_partition", documentation, { schema }, (given) => {
    if (typeof given !== "object" || given === null) return readStrategy(given);
    const { type, seed = 0, leader_stores_data: stores = true, ...rest } = { type: null, ...given };
    const unknown = Object.keys(rest)[0];
    if (unknown !== undefined || !Number.isSafeInteger(seed) || typeof stores !== "boolean")
      return wrong("a strategy, or a table with type, seed and leader_stores_data");
    const perRecord = stores ? "per_record_hybrid" : "per_record_coordinator";
    return type === "PerRecord" || type === "per_record" ? value(perRecord) : readStrategy(type);
  });
}

const port: Range = { min: 0, max: 65_535 };
const listeners = ["kafka", "http", "grpc", "peer", "metrics"];

export const configKeys = {
  server: {
    node_id: integer(
      1,
      { min: 0, max: 2_147_483_647 },
      "Number of this node, unique in its cluster.",
    ),
    bind_addr: address("127.0.0.1:9092", "Where Kafka clients connect; port 0 takes a free one."),
    http_addr: addressOrOff(
      "127.0.0.1:8080",
      'Where HTTP clients connect; port 0 takes a free one, "off" serves no HTTP.',
    ),
    grpc_addr: optionalAddress(
      "Where gRPC clients connect. Connect and gRPC-Web are spoken on http_addr.",
    ),
    http2: boolean(true, "Speak HTTP/2 beside HTTP/1.1 on the same port."),
    peer_addr: optionalAddress(
      "Where other nodes connect for the metadata; needed where there are others.",
    ),
    replication_addr: optionalAddress(
      "Where other nodes connect for records; by default the port behind that of peer_addr.",
    ),
    data_dir: path("./pyralog-data", "Directory of everything that the node keeps."),
    advertised_addr: advertisedAddress(
      "Address that clients are told to come back to; by default the one that they used.",
    ),
  },
  cluster: {
    name: optionalText("Name of the cluster, for people.", { inert: "nothing shows it yet" }),
    bootstrap_servers: list(
      "Peer addresses of the nodes that found the cluster, this one among them, the same on all; or of some to join. Empty for a single node.",
      isAddress,
      'a list of addresses such as ["node1:7070"]',
    ),
    secret: optionalText(
      "What the nodes of a cluster know each other by; needed beyond this machine.",
      { isSecret: true },
    ),
    secret_file: optionalFile("File with the secret, instead of it.", { reloadable: false }),
  },
  storage: {
    segment_max_size: integer(
      268_435_456,
      { min: segmentBytesMin, max: 2_147_483_648, step: 4096 },
      "Bytes of one segment of the log that all partitions share.",
    ),
    index_interval: integer(
      4096,
      { min: 512, max: 1_048_576 },
      "Bytes of neighbouring frames of one partition that share an entry of the directory.",
    ),
    enable_mmap: boolean(
      false,
      "Read sealed segments through mmap: an I/O error is then a signal, not an error code.",
    ),
    io: choice(
      "buffered",
      ["buffered", "direct"],
      "How segments are written: through the page cache, or past it (O_DIRECT), which is less proven.",
    ),
    scrub_rate: integer(
      8_388_608,
      { min: 0, max: 4_294_967_295 },
      "Bytes per second at which sealed segments are read again to find rot; 0 = never.",
    ),
    scrub_interval_ms: integer(
      86_400_000,
      { min: 1000, max: 31_536_000_000 },
      "Time from the start of one reading of all sealed segments to the start of the next.",
    ),
    cache: {
      max_size: integer(
        stagingBytes,
        { min: 2 * requestBytesMax, max: 4_294_967_296, step: 4096 },
        "Bytes of the staging ring: what waits for the disk, and the newest records for readers.",
      ),
      max_records: optionalInteger({ min: 0, max: Number.MAX_SAFE_INTEGER }, "Bounds nothing.", {
        inert: "storage.cache.max_size bounds the cache",
      }),
      flush_interval_ms: integer(
        1000,
        { min: 1, max: 3_600_000 },
        'Longest time until records of topics at durability "os" are synced.',
      ),
    },
  },
  replication: {
    replication_factor: integer(1, { min: 1, max: 9 }, "Copies of each record.", {
      clusterDefault: 3,
    }),
    write_quorum: integer(
      1,
      { min: 1, max: 9 },
      "Durable copies that acks=all waits for; Kafka's min.insync.replicas. Unless it is set, more than half of replication_factor.",
      { clusterDefault: 2 },
    ),
    read_quorum: optionalInteger(
      { min: 1, max: 9 },
      "Follows from the other two: replication_factor - write_quorum + 1.",
    ),
    copyset_strategy: strategy(
      "How the nodes that hold a record are chosen: per_partition, per_record_hybrid or per_record_coordinator.",
    ),
    durability: choice(
      "fsync",
      ["fsync", "os"],
      'What an acknowledgement promises: "fsync" = on stable storage, "os" = in the page cache.',
    ),
    rebuild_delay_ms: integer(
      600_000,
      { min: 1000, max: 31_536_000_000 },
      "Silence after which a node counts as gone for good: others make new copies of what it had.",
    ),
  },
  raft: {
    election_timeout_ms: integer(
      500,
      { min: 50, max: 600_000 },
      "Silence after which another node stands for election as leader of the metadata.",
    ),
    heartbeat_interval_ms: integer(
      50,
      { min: 10, max: 600_000 },
      "Pause between two signs of life of a node.",
    ),
  },
  observability: {
    metrics_port: optionalInteger(
      port,
      "Port on loopback for /metrics (Prometheus), /healthz and /readyz; 0 takes a free one.",
    ),
    tracing_endpoint: optionalText("Where traces are sent (OTLP over HTTP).", {
      inert: "this version sends no traces",
    }),
    log_level: choice("info", ["debug", "info", "warn", "error"], "Least level that is logged.", {
      reloadable: true,
    }),
  },
  security: {
    tls: {
      cert: optionalFile(
        "PEM file with the certificate of this node and what leads to its authority. With it all listeners speak TLS, but metrics_port, which is for this machine.",
      ),
      key: optionalFile("PEM file with the private key of the certificate, without a passphrase."),
      client_ca: optionalFile(
        "PEM file with authorities: only clients with a certificate of one of them get in.",
      ),
    },
    insecure_listeners: list(
      "Listeners that may be bound beyond loopback without TLS.",
      (text) => listeners.includes(text),
      `a list of ${listeners.map((each) => `"${each}"`).join(", ")}`,
    ),
  },
} as const;

type Values<T> = { readonly [K in keyof T]: T[K] extends Key<infer V> ? V : Values<T[K]> };
/** Every setting with its value, in the shape of the file. */
export type Sections = Values<typeof configKeys>;

interface Table {
  readonly [name: string]: Key<unknown> | Table;
}

function isKey(it: Key<unknown> | Table): it is Key<unknown> {
  return typeof it["read"] === "function";
}

function collect(table: Table, prefix: string, into: Map<string, Key<unknown>>): void {
  for (const [name, it] of Object.entries(table)) {
    if (isKey(it)) into.set(prefix + name, it);
    else collect(it, `${prefix}${name}.`, into);
  }
}

function flatten(): ReadonlyMap<string, Key<unknown>> {
  const flat = new Map<string, Key<unknown>>();
  collect(configKeys, "", flat);
  return flat;
}

/** "storage.cache.max_size" and so on, in the order of the table. */
export const keyByPath: ReadonlyMap<string, Key<unknown>> = flatten();

function build(table: Table, prefix: string, given: ReadonlyMap<string, unknown>): object {
  const entries = Object.entries(table).map(([name, it]): [string, unknown] => {
    if (!isKey(it)) return [name, build(it, `${prefix}${name}.`, given)];
    const path = prefix + name;
    return [name, given.has(path) ? given.get(path) : it.default];
  });
  return Object.freeze(Object.fromEntries<unknown>(entries));
}

/** `given` holds values that the `read` of their key returned. */
export function sectionsOf(given: ReadonlyMap<string, unknown>): Sections {
  return build(configKeys, "", given) as Sections; // proof: same table, values read by its keys
}
