// Declares every node setting: section, name, type, default, range and description. Parsing, the
// `Sections` type, error messages and the reference page derive from this table. The `[kafka]`
// settings are declared in core/metadata.

import { isWildcard, parseAddress } from "../../base/address.ts";
import { copysetStrategies, type CopysetStrategy } from "../../contracts/log/copyset.ts";
import {
  dataThreadHangMs,
  erasureIntervalMs,
  machineNodesMax,
  pausedTimeoutMsMax,
  stagingBytesMin,
  segmentBytesMin,
} from "../../limits/limits.ts";
import { memoryLimitMin } from "../../limits/memory_plan.ts";
import { saslMechanisms } from "../../contracts/access/sasl.ts";
import { bytesOf } from "../../text/units.ts";

/** The result of validating one value. */
export type Parsed<T> =
  /** `ignored` has the keys of a table that have no effect, each with the reason. */
  | {
      readonly kind: "value";
      readonly value: T;
      readonly ignored?: Readonly<Record<string, string>>;
    }
  /** `expected` completes the sentence "... must be". `actual` is what the text was read as. */
  | { readonly kind: "invalid"; readonly expected: string; readonly actual?: string };

export interface Key<T> {
  readonly default: T;
  /** The default in a cluster, if it differs. */
  readonly clusterDefault: number | null;
  readonly documentation: string;
  /** Takes effect on SIGHUP. */
  readonly reloadable: boolean;
  /** Why the setting has no effect, or null if it has one. */
  readonly noEffectReason: string | null;
  /** The value is never printed. */
  readonly isSecret: boolean;
  /** The value is the path of a file. */
  readonly isFile: boolean;
  /** JSON schema of its value in the file, for editors. */
  readonly schema: Readonly<Record<string, unknown>>;
  read(value: unknown): Parsed<T>;
  /** Converts text from the environment or the command line to its TOML value. */
  fromText(text: string): unknown;
}

interface KeyOptions {
  readonly clusterDefault?: number;
  readonly reloadable?: boolean;
  readonly noEffectReason?: string;
  readonly isSecret?: boolean;
  readonly isFile?: boolean;
  readonly schema?: Readonly<Record<string, unknown>>;
}

function key<T>(
  fallback: T,
  documentation: string,
  options: KeyOptions,
  read: (value: unknown) => Parsed<T>,
  fromText: (text: string) => unknown = (text) => text,
): Key<T> {
  const {
    clusterDefault = null,
    reloadable = false,
    noEffectReason = null,
    isSecret = false,
    isFile = false,
  } = options;
  const { schema = { type: "string" } } = options;
  const flags = { reloadable, noEffectReason, isSecret, isFile };
  return { default: fallback, clusterDefault, documentation, ...flags, schema, read, fromText };
}

function value<T>(entry: T): Parsed<T> {
  return { kind: "value", value: entry };
}

function invalid(expected: string): { readonly kind: "invalid"; readonly expected: string } {
  return { kind: "invalid", expected };
}

interface Range {
  readonly min: number;
  readonly max: number;
}

interface SizeRange {
  readonly min: number;
  readonly max?: number;
  /** The value is rounded down to a multiple of this. */
  readonly step?: number;
}

function readInteger({ min, max }: Range, raw: unknown): Parsed<number> {
  const expected = invalid(`an integer from ${min} to ${max}`);
  if (typeof raw !== "number" || !Number.isSafeInteger(raw)) return expected;
  return raw < min || raw > max ? expected : value(raw);
}

function integerSchema({ min, max }: Range): Readonly<Record<string, unknown>> {
  return { type: "integer", minimum: min, maximum: max };
}

function integerOfText(text: string): unknown {
  return /^[+-]?[0-9]+(_[0-9]+)*$/.test(text) ? Number(text.replaceAll("_", "")) : text;
}

function integer(
  fallback: number,
  range: Range,
  documentation: string,
  options: KeyOptions = {},
): Key<number> {
  const read = (raw: unknown): Parsed<number> => readInteger(range, raw);
  const schema = integerSchema(range);
  return key(fallback, documentation, { ...options, schema }, read, integerOfText);
}

/** Null until it is set. */
function optionalInteger(
  range: Range,
  documentation: string,
  options: KeyOptions = {},
): Key<number | null> {
  const read = (raw: unknown): Parsed<number | null> => readInteger(range, raw);
  const schema = integerSchema(range);
  return key<number | null>(null, documentation, { ...options, schema }, read, integerOfText);
}

/** Exact, such as "16MiB" or "512MB". */
export function sizeText(bytes: number): string {
  const texts = ["GiB", "MiB", "MB"].map((unit) => `${bytes / (bytesOf(`1${unit}`) ?? 1)}${unit}`);
  return texts.find((text) => /^[1-9]\d*[GM]/.test(text)) ?? String(bytes);
}

/** Accepts bytes, or text with a unit. */
function byteSize(
  fallback: number,
  { min, max = Number.MAX_SAFE_INTEGER, step = 1 }: SizeRange,
  documentation: string,
): Key<number> {
  const bounds =
    max === Number.MAX_SAFE_INTEGER
      ? `of at least ${sizeText(min)}`
      : `from ${sizeText(min)} to ${sizeText(max)}`;
  const read = (raw: unknown): Parsed<number> => {
    const bytes = typeof raw === "string" ? bytesOf(raw) : raw;
    const size = readInteger({ min, max }, bytes);
    if (size.kind === "value") return value(size.value - (size.value % step));
    const error = invalid(
      `a size ${bounds}, in bytes or as a string with a unit such as KiB, MB or GiB`,
    );
    if (typeof bytes !== "number" || sizeText(bytes) === String(raw)) return error;
    return { ...error, actual: sizeText(bytes).replace(/\d$/, "$& bytes") };
  };
  const schema = { ...integerSchema({ min, max }), type: ["integer", "string"] };
  const note = step === 1 ? "" : ` Rounded down to a multiple of ${step}.`;
  return key(fallback, documentation + note, { schema }, read, integerOfText);
}

/** Null until it is set. */
function optionalByteSize(range: SizeRange, documentation: string): Key<number | null> {
  return optional(byteSize(0, range, documentation));
}

/** As text, it also accepts the name of a StatefulSet's pod, which ends in the pod's index. */
function nodeId(documentation: string): Key<number> {
  const fromText = (text: string): unknown =>
    integerOfText(/^[a-z][a-z0-9.-]*-(\d+)$/.exec(text)?.[1] ?? text);
  return { ...integer(1, { min: 0, max: 2_147_483_647 }, documentation), fromText };
}

function nodeCount(documentation: string): Key<number | "auto"> {
  const range = { min: 1, max: machineNodesMax };
  const read = (raw: unknown): Parsed<number | "auto"> => {
    const count = raw === "auto" ? value<"auto">(raw) : readInteger(range, raw);
    return count.kind === "value" ? count : invalid(`${count.expected}, or "auto"`);
  };
  const schema = { anyOf: [integerSchema(range), { enum: ["auto"] }] };
  return key<number | "auto">(1, documentation, { schema }, read, integerOfText);
}

function boolean(fallback: boolean, documentation: string, options: KeyOptions = {}): Key<boolean> {
  return key(
    fallback,
    documentation,
    { ...options, schema: { type: "boolean" } },
    (raw) => (typeof raw === "boolean" ? value(raw) : invalid("true or false")),
    (text) => (text === "true" ? true : text === "false" ? false : text),
  );
}

function choice<const T extends string>(
  fallback: T,
  values: readonly T[],
  documentation: string,
  options: KeyOptions = {},
): Key<T> {
  return key(fallback, documentation, { ...options, schema: { enum: values } }, (raw) => {
    const found = values.find((each) => each === raw);
    return found === undefined
      ? invalid(values.map((each) => `"${each}"`).join(" or "))
      : value(found);
  });
}

/** `host:port`, an IPv6 host in brackets. */
function isAddress(text: string): boolean {
  const match = /^(\[[0-9a-fA-F:.]+\]|[^\s:[\]]+):([0-9]{1,5})$/.exec(text);
  return match !== null && Number(match[2]) <= 65_535;
}

function readAddress(raw: unknown): Parsed<string> {
  if (typeof raw === "string" && isAddress(raw)) return value(raw);
  return invalid('an address such as "127.0.0.1:9092" or "[::1]:9092"');
}

function address(fallback: string, documentation: string, options: KeyOptions = {}): Key<string> {
  return key(fallback, documentation, options, readAddress);
}

/** Null if the listener is disabled. */
function addressOrOff(fallback: string, documentation: string): Key<string | null> {
  const read = (raw: unknown): Parsed<string | null> => {
    if (raw === "off") return value(null);
    const found = readAddress(raw);
    return found.kind === "value" ? found : invalid(`${found.expected}, or "off"`);
  };
  return key<string | null>(fallback, documentation, {}, read);
}

function optionalAddress(documentation: string, options: KeyOptions = {}): Key<string | null> {
  return key<string | null>(null, documentation, options, readAddress);
}

/** Null until it is set. Clients connect to it, so it needs a concrete host and port. */
function advertisedAddress(documentation: string): Key<string | null> {
  return key<string | null>(null, documentation, {}, (raw) => {
    const read = readAddress(raw);
    if (read.kind === "invalid") return read;
    const { host, port } = parseAddress(read.value);
    if (!isWildcard(host) && port !== 0) return read;
    return invalid("an address that clients can reach (no wildcard host or port 0)");
  });
}

function path(fallback: string, documentation: string): Key<string> {
  return key(fallback, documentation, {}, (raw) => {
    const isValid = typeof raw === "string" && raw !== "" && !raw.includes("\0");
    return isValid ? value(raw) : invalid("the path of a directory");
  });
}

/** Null until it is set. */
function optionalFile(documentation: string, options: KeyOptions = {}): Key<string | null> {
  return key<string | null>(
    null,
    documentation,
    { reloadable: true, isFile: true, ...options },
    (raw) => {
      const isValid = typeof raw === "string" && raw !== "" && !raw.includes("\0");
      return isValid ? value(raw) : invalid("the path of a file");
    },
  );
}

function optionalText(documentation: string, options: KeyOptions = {}): Key<string | null> {
  return key<string | null>(null, documentation, options, (raw) =>
    typeof raw === "string" ? value(raw) : invalid("a string"),
  );
}

/** Null until it is set. */
function optionalUrl(pattern: RegExp, expected: string, documentation: string): Key<string | null> {
  return key<string | null>(null, documentation, {}, (raw) =>
    typeof raw === "string" && pattern.test(raw) && URL.canParse(raw)
      ? value(raw)
      : invalid(`${expected}, without credentials or a query`),
  );
}

/** A JSON array, whose elements can contain commas, or else elements that commas separate. */
function listOfText(text: string): unknown {
  const inside = text.trim().replace(/^\[(.*)\]$/s, "$1");
  try {
    const elements: unknown = JSON.parse(`[${inside}]`);
    if (Array.isArray(elements) && elements.every((each) => typeof each === "string"))
      return elements;
  } catch {
    // The elements have no quotes.
  }
  return inside.split(",").map((each) => each.trim().replace(/^"(.*)"$/, "$1"));
}

function list(
  documentation: string,
  isElement: (text: string) => boolean,
  expected: string,
  options: KeyOptions = {},
): Key<readonly string[]> {
  return key<readonly string[]>(
    [],
    documentation,
    { ...options, schema: { type: "array", items: { type: "string" } } },
    (raw) => {
      if (!Array.isArray(raw)) return invalid(expected);
      const texts = raw.filter((each) => typeof each === "string");
      const isValid = texts.length === raw.length && texts.every(isElement);
      return isValid ? value(texts) : invalid(expected);
    },
    listOfText,
  );
}

/** Also accepts PascalCase, such as "PerPartition". */
function readStrategy(raw: unknown): Parsed<CopysetStrategy> {
  const found = copysetStrategies.find(
    (each) =>
      typeof raw === "string" && each === raw.replace(/(?<!^)([A-Z])/g, "_$1").toLowerCase(),
  );
  const names = copysetStrategies.map((each) => `"${each}"`).join(" or ");
  return found === undefined ? invalid(names) : value(found);
}

/**
 * Accepts a strategy name or a table with a `type`. "PerRecord" with `leader_stores_data` selects
 * the hybrid strategy, and without it the coordinator strategy.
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
  return key<CopysetStrategy>("per_partition", documentation, { schema }, (raw) => {
    if (typeof raw !== "object" || raw === null) return readStrategy(raw);
    const { type, seed = 0, leader_stores_data: stores = true, ...rest } = { type: null, ...raw };
    const unknown = Object.keys(rest)[0];
    if (unknown !== undefined || !Number.isSafeInteger(seed) || typeof stores !== "boolean")
      return invalid("a strategy, or a table with type, seed and leader_stores_data");
    const isPerRecord = type === "PerRecord" || type === "per_record";
    const perRecord = stores ? "per_record_hybrid" : "per_record_coordinator";
    const read = readStrategy(isPerRecord ? perRecord : type);
    if (read.kind === "invalid")
      return invalid('a table whose type is "PerPartition" or "PerRecord"');
    const ignored = {
      ...("seed" in raw && {
        seed: "each partition keeps its own salt, because a new seed could change the copysets of stored records",
      }),
      ...("leader_stores_data" in raw &&
        !isPerRecord && { leader_stores_data: 'it applies only to type = "PerRecord"' }),
    };
    return { ...read, ignored };
  });
}

const interval: Range = { min: 10, max: 31_536_000_000 };
const port: Range = { min: 0, max: 65_535 };

function nonEmptyText(fallback: string, documentation: string): Key<string> {
  return key(fallback, documentation, {}, (raw) =>
    typeof raw === "string" && raw !== "" ? value(raw) : invalid("a non-empty string"),
  );
}

function authentication(documentation: string): Key<readonly string[]> {
  const methods: readonly string[] = [...saslMechanisms, "mTLS"];
  const expected = `a list of ${methods.map((each) => `"${each}"`).join(", ")}`;
  return list(documentation, (text) => methods.includes(text), expected);
}

/** Null until it is set. */
function optional<T>(base: Key<T>): Key<T | null> {
  return { ...base, default: null };
}

/** The keys of a `[listeners.NAME]` section. */
export const listenerKeys = {
  bind_addr: optionalAddress(
    "Address of an additional Kafka listener. The sections kafka, http, grpc, registry and metrics configure the built-in listeners and take no addresses.",
  ),
  advertised_addr: advertisedAddress("Address that clients of this listener receive in metadata."),
  tls: optional(
    boolean(false, "Whether the listener uses TLS. By default it does if there is a certificate."),
  ),
  authentication: optional(authentication("Replaces security.authentication for this listener.")),
} as const;
export type ListenerSection = Values<typeof listenerKeys>;

export const configKeys = {
  server: {
    node_id: nodeId(
      "ID of this node, unique in its cluster. The variable PYRALOG_NODE_ID sets it too, and may hold the name of a StatefulSet's pod: pyralog-0 is node 0.",
    ),
    nodes: nodeCount(
      'Number of nodes to run on this machine, so that it uses more cores. "auto" runs one for every two cores and 1 GiB of memory_limit. Each further node adds 1000 to node_id, and 10 to the Kafka and peer ports.',
    ),
    bind_addr: address(
      "127.0.0.1:9092",
      "Address of the Kafka listener. Port 0 picks a free port. Write an IPv6 host in brackets.",
    ),
    http_addr: addressOrOff(
      "127.0.0.1:8080",
      'Address of the HTTP listener. Port 0 picks a free port; "off" disables HTTP.',
    ),
    grpc_addr: optionalAddress("Address of the gRPC listener. Connect and gRPC-Web use http_addr."),
    registry_addr: optionalAddress(
      "Address that serves only the schema registry, at the root path. It is always at /registry of http_addr.",
    ),
    coordinator_only: boolean(
      false,
      "Dedicate this node to leading per_record_coordinator partitions. It stores no records. Drain a node that has replicas before you set this.",
    ),
    http2: optional(
      boolean(
        true,
        "Serve HTTP/2 as well as HTTP/1.1 on http_addr and registry_addr. By default, only on loopback, on a trusted network and on listeners in security.insecure_listeners, because HTTP/2 lets a client without a login delay other users.",
      ),
    ),
    http_idle_timeout_ms: integer(
      250_000,
      { min: 0, max: 255_000 },
      "Time after which an idle HTTP connection is closed, or up to 4 s earlier. Keep it above the idle timeout of your load balancer. 0 keeps idle connections open.",
    ),
    cors_origins: list(
      'Origins whose web pages may call the HTTP API, such as ["https://app.example.com"]. By default, only pages that the node serves may.',
      (text) => !text.includes("*") && URL.parse(text)?.origin === text,
      'a list of exact origins such as ["http://localhost:5173"], in lowercase and without a wildcard, a path or a default port',
    ),
    allowed_hosts: list(
      'Further host names under which clients may reach the HTTP, registry and metrics ports, such as that of a proxy. It applies to loopback listeners, and to those without TLS and logins. "*.example.com" allows every name in a domain, and "*" turns the check off.',
      (text) => /^(\*|(\*\.)?[\w.-]+)$/.test(text),
      'a list of host names such as ["logs.example.com"], without a scheme or a port',
    ),
    peer_addr: optionalAddress(
      "Address for metadata traffic between nodes. In a cluster, it defaults to bind_addr with the port plus 1000. If you set it, set it on all nodes, and list peer addresses in cluster.bootstrap_servers.",
    ),
    advertised_peer_host: optional(
      nonEmptyText(
        "",
        "Host that other nodes connect to, and that the peer certificate must name. Defaults to the host of peer_addr; if that is a wildcard, to the node's entry in bootstrap_servers once it has found it, or else its host name.",
      ),
    ),
    replication_addr: optionalAddress(
      "Address for replication and forwarded requests. Defaults to the port of bind_addr plus 2000, or to the port of peer_addr plus 1 if that is set.",
    ),
    data_dir: path(
      "./pyralog-data",
      "Directory for all of the node's data. With a configuration file, the default is beside that file.",
    ),
    extra_data_dirs: list(
      "Data directories of the second and later nodes of this machine, in order, such as one on each disk. A node without an entry uses node-ID in data_dir.",
      (text) => text !== "" && !text.includes("\0"),
      "a list of directories",
    ),
    memory_limit: optionalByteSize(
      { min: memoryLimitMin },
      "Memory that the node may use, in bytes or as text such as \"2GiB\". MB and GB are decimal, while MiB, GiB and the single letters M and G, in either case, are binary. The nodes of a machine divide it equally. Every pool and cache takes its size from it. Defaults to 75% of the container's limit, or half of the machine's memory, and is at least 512 MB per node.",
    ),
    advertised_addr: advertisedAddress(
      "Kafka address that clients receive in metadata. Defaults to bind_addr. If that is a wildcard, it defaults to the node's own Kafka address in cluster.bootstrap_servers. Without such an entry, the node reports the address that the client connected to, and other nodes report the host of its peer_addr or its host name.",
    ),
    advertised_http_addr: advertisedAddress(
      "HTTP address that the CLI and the TypeScript client receive. Set it if a container or a firewall maps the port. Defaults to http_addr, with the advertised Kafka host in place of a wildcard or of the host of bind_addr.",
    ),
  },
  cluster: {
    name: optionalText(
      "Keeps a new node from joining the wrong cluster: a node with an empty data directory connects only to nodes that have the same name, or none. Give each cluster its own name. Members do not compare their names, so you can change it with a rolling restart.",
    ),
    bootstrap_servers: list(
      "Kafka addresses of the initial nodes, including this one; use the same list on all of them. If server.peer_addr is set, list their peer addresses instead. A node that joins later can list any members. Empty for a single node.",
      isAddress,
      'a list of addresses such as ["node1:9092"]',
    ),
    replace_node: boolean(
      false,
      "Lets an empty data directory replace the lost disk of a stopped node with this node_id. The old disk can then never rejoin.",
    ),
    upgrade_to_level: optionalInteger(
      { min: 1, max: 32_767 },
      "Allows this version to raise a cluster from before the previous release to this feature level, which ends the rollback. A node that needs the setting exits and names the value.",
    ),
    secret: optionalText(
      "Shared secret that authenticates the nodes: at least 32 random characters. Required unless all peers use loopback, or the cluster is on a trusted network and has neither logins nor ACLs.",
      { isSecret: true, reloadable: true },
    ),
    secret_file: optionalFile(
      "File that contains the cluster secret. During a rotation it has two lines, and nodes connect if they share either secret.",
    ),
  },
  storage: {
    segment_max_size: byteSize(
      268_435_456,
      { min: segmentBytesMin, max: 2_147_483_648, step: 4096 },
      "Size in bytes of a segment of the log, which all partitions share. At least 16 MiB.",
    ),
    max_spare_segments: integer(
      8,
      { min: 0, max: 1024 },
      "Most freed segment files kept for reuse, which makes syncs faster. A node keeps enough for 30 seconds of writes, and none when idle.",
    ),
    index_interval: byteSize(
      4096,
      { min: 512, max: 1_048_576 },
      "Bytes of adjacent batches of a partition per segment index entry.",
    ),
    enable_mmap: boolean(
      false,
      "Read sealed segments through mmap. An I/O error then raises SIGBUS instead of returning an error.",
    ),
    io: choice(
      "auto",
      ["auto", "buffered", "direct"],
      "How segments are written. `buffered` uses the page cache. `direct` bypasses it with O_DIRECT, which saves CPU, but consumers that lag then read from disk. `auto` bypasses it on ext4 and XFS while large batches arrive fast and no consumer lags.",
    ),
    full_fsync: boolean(
      true,
      "On macOS, each sync also flushes the drive's cache. Without that, writes are faster, but a power failure can lose or corrupt acknowledged records. Other systems always flush the cache.",
    ),
    reader_threads: integer(
      2,
      { min: 1, max: 16 },
      "Threads that read segments from disk. Raise it if many consumers read old records, especially from network volumes.",
    ),
    erasure_interval_ms: integer(
      erasureIntervalMs.default,
      { min: erasureIntervalMs.min, max: 31_536_000_000 },
      "How long deleted, expired and compacted records may stay in this node's files. A compacted topic uses its max.compaction.lag.ms if that is lower.",
    ),
    merge_rate: byteSize(
      1_073_741_824,
      { min: 0, max: 4_294_967_295 },
      "Most bytes per second that segment merges write, unless the disk is full. They also yield to clients. 0 disables merging, and with it the erasure of shared segments.",
    ),
    scrub_rate: byteSize(
      8_388_608,
      { min: 0, max: 4_294_967_295 },
      "Bytes per second at which sealed segments, and separately chunk files, are checked for corruption. 0 disables scrubbing.",
    ),
    scrub_interval_ms: integer(
      86_400_000,
      { min: 1000, max: 31_536_000_000 },
      "Time between the starts of two scrub passes.",
    ),
    cache: {
      max_size: optionalByteSize(
        { min: stagingBytesMin, max: 4_294_967_296, step: 4096 },
        "Size in bytes of the staging ring, which buffers writes and caches the newest records. Defaults to 64 MiB, 32 MiB if server.memory_limit is below 1 GiB, or 16 MiB below 768 MiB.",
      ),
      max_records: optionalInteger({ min: 0, max: Number.MAX_SAFE_INTEGER }, "Ignored.", {
        noEffectReason: "storage.cache.max_size bounds the cache",
      }),
      flush_interval_ms: integer(
        1000,
        { min: 1, max: 3_600_000 },
        'Maximum time before records of topics with durability "os" are synced.',
      ),
    },
    remote: {
      url: optionalUrl(
        /^((s3|az|gs):\/\/[\w.-]+(\/[\w./=-]*)?|file:\/\/\/[^?#]+)$/,
        "s3://BUCKET/PATH, az://CONTAINER/PATH, gs://BUCKET/PATH or file:///DIRECTORY",
        "Bucket for tiered storage, the same on all nodes: s3://BUCKET/PATH, az://CONTAINER/PATH, gs://BUCKET/PATH or file:///DIRECTORY.",
      ),
      endpoint: optionalUrl(
        /^https?:\/\/[^@?#]+$/,
        "an http:// or https:// URL",
        "URL of the object store, if it is not the cloud's public one.",
      ),
      region: optionalText(
        "Region of an S3 bucket. Defaults to AWS_REGION, AWS_DEFAULT_REGION, the region of the AWS profile, or us-east-1.",
      ),
      addressing: choice(
        "auto",
        ["auto", "path", "virtual"],
        "Whether requests to S3 name the bucket in the path or in the host name (virtual). With auto, they use the path if an endpoint is set.",
      ),
      chunk_size: byteSize(
        33_554_432,
        { min: 65_536, max: 1_073_741_824 },
        "Size in bytes of an object. An object is built in memory, so a low server.memory_limit reduces this size.",
      ),
      cache_size: optionalByteSize(
        { min: 1_048_576, max: 68_719_476_736 },
        "Bytes of memory for remote reads. Up to half is used for read-ahead. Defaults to a fraction of server.memory_limit.",
      ),
      upload_interval_ms: integer(
        3_600_000,
        interval,
        "Time after which records are uploaded even if they do not fill an object.",
      ),
      snapshot_interval_ms: integer(
        300_000,
        interval,
        "Time between uploads of the metadata, which a restore starts from.",
      ),
      snapshot_retention_ms: integer(
        3_600_000,
        { ...interval, min: 0 },
        "How long replaced metadata snapshots and the objects that they list are kept.",
      ),
      cleanup_interval_ms: integer(
        3_600_000,
        interval,
        "Time between listings of the bucket that delete expired and orphaned objects.",
      ),
      request_timeout_ms: integer(
        10_000,
        { min: 10, max: 3_600_000 },
        "How long a request to the bucket may make no progress, per 8 MiB in transit.",
      ),
      retired_clusters: list(
        "IDs of clusters that are gone for good. A cluster that was restored or recovered from one deletes its snapshots and expired objects.",
        (text) => /^[\w-]{22}$/.test(text),
        "a list of cluster IDs",
      ),
    },
  },
  replication: {
    replication_factor: integer(
      1,
      { min: 1, max: 9 },
      "Default number of replicas of each record.",
      {
        clusterDefault: 3,
      },
    ),
    write_quorum: integer(
      1,
      { min: 1, max: 9 },
      "The fewest replicas that acks=all waits for (Kafka's min.insync.replicas). Defaults to a majority of replication_factor. A lower value also needs kafka.pyralog_write_quorum_floor = none.",
      { clusterDefault: 2 },
    ),
    read_quorum: optionalInteger(
      { min: 1, max: 9 },
      "If set, must equal replication_factor - write_quorum + 1.",
    ),
    copyset_strategy: strategy(
      'How the replicas of a topic are placed by default: per_partition, per_record_hybrid or per_record_coordinator. It can also be a table whose type is "PerPartition" or "PerRecord". "PerRecord" means per_record_hybrid, or per_record_coordinator if its leader_stores_data is false. A seed in the table has no effect.',
    ),
    durability: choice(
      "fsync",
      ["fsync", "os"],
      'What an acknowledgment guarantees: "fsync" means on stable storage, "os" means in the page cache.',
    ),
    rebuild_delay_ms: integer(
      600_000,
      { min: 1000, max: 31_536_000_000 },
      "How long a node can be unreachable before its replicas are rebuilt on other nodes.",
    ),
  },
  raft: {
    election_timeout_ms: integer(
      500,
      { min: 50, max: 600_000 },
      "Time without a heartbeat from the controller before a voter starts an election.",
    ),
    heartbeat_interval_ms: integer(50, { min: 10, max: 600_000 }, "Time between heartbeats."),
    pause_grace_ms: integer(
      dataThreadHangMs,
      { min: 0, max: pausedTimeoutMsMax },
      "Time without a heartbeat before a node is fenced if its machine still acknowledges TCP packets. With 0, and on systems other than Linux, such a node is treated like an unreachable one.",
    ),
  },
  observability: {
    metrics_host: optional(
      nonEmptyText(
        "",
        "Host that metrics_port binds to, without brackets. Defaults to 127.0.0.1, or to the host of server.bind_addr on a trusted network. Beyond loopback it uses the node's TLS and authentication, unless security.insecure_listeners names it.",
      ),
    ),
    metrics_port: optionalInteger(
      port,
      "Port for /metrics (Prometheus), /healthz and /readyz. 0 picks a free port.",
    ),
    tracing_endpoint: key<string | null>(
      null,
      "URL of the OTLP collector that receives traces, such as http://jaeger:4317.",
      {},
      (raw) =>
        typeof raw === "string" && /^https?:\/\//.test(raw) && URL.canParse(raw)
          ? value(raw)
          : invalid("an http:// or https:// URL"),
    ),
    tracing_protocol: choice(
      "auto",
      ["auto", "grpc", "http/protobuf"],
      "The OTLP transport. auto is grpc for port 4317, and http/protobuf otherwise.",
    ),
    tracing_sample_ratio: key(
      0.001,
      "The fraction of requests to trace. A request with a traceparent follows its client's decision.",
      { schema: { type: "number", minimum: 0, maximum: 1 } },
      (raw) =>
        typeof raw === "number" && raw >= 0 && raw <= 1
          ? value(raw)
          : invalid("a number from 0 to 1"),
      (text) => (/^[\d.]+$/.test(text) ? Number(text) : text),
    ),
    log_level: choice(
      "info",
      ["debug", "info", "warn", "error"],
      "Minimum level of log messages.",
      {
        reloadable: true,
      },
    ),
  },
  security: {
    trusted_network: boolean(
      false,
      "Lets listeners and peers bind beyond loopback without TLS, logins or a cluster secret. Those that are configured stay in effect, and a cluster with logins or ACLs still needs a secret.",
    ),
    tls: {
      cert: optionalFile(
        "PEM file with this node's certificate chain. Enables TLS on the Kafka, HTTP and gRPC listeners. Peers also need peer_ca.",
      ),
      key: optionalFile("PEM file with the private key of the certificate, without a passphrase."),
      client_ca: optionalFile(
        "PEM file with the CAs of client certificates. Listeners with mTLS require one, and so do all TLS listeners if security.authentication is empty.",
      ),
      principal: choice(
        "subject",
        ["subject", "common_name"],
        "Which part of a client certificate is the user name: the whole subject (RFC 2253), or its CN.",
      ),
      peer_ca: optionalFile(
        "PEM file with the CAs of the nodes' certificates. Enables mutual TLS on the peer and replication ports.",
      ),
      peer_cert: optionalFile("Certificate for peer connections, if it differs from cert."),
      peer_key: optionalFile("Private key of peer_cert."),
    },
    oidc: {
      issuer: optionalText("URL of the OpenID Connect issuer, as in the iss claim of its tokens."),
      audience: optionalText("Required value of the claim that audience_claim names."),
      audience_claim: nonEmptyText(
        "aud",
        'The claim that must equal or list the audience. Amazon Cognito needs "client_id" or "scope".',
      ),
      jwks_url: optionalText("URL of the issuer's signing keys. By default it is discovered."),
      principal_claim: nonEmptyText("sub", "The claim that contains the user name."),
      console_client_id: optionalText(
        "ID of a public client at the issuer. It enables single sign-on in the web console.",
      ),
      console_scope: nonEmptyText("openid", "The scopes that the console requests."),
    },
    authorization: choice(
      "auto",
      ["auto", "on", "off"],
      'Whether ACLs are enforced. "auto" enforces them if any listener authenticates.',
    ),
    super_users: list(
      "Principals that may do anything, regardless of ACLs.",
      (text) => /^User:./.test(text),
      'a list of principals such as ["User:admin", "User:CN=alice,O=Acme"]',
    ),
    allow_everyone_if_no_acl_found: boolean(
      false,
      "Allows access to a resource that has no ACL at all, instead of denying it.",
    ),
    audit_topic_access: boolean(
      false,
      "Records in the audit log which users read and write each topic, with one line for each user, topic and kind of access per minute.",
    ),
    authentication: authentication(
      "How clients authenticate: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER or mTLS. HTTP and gRPC take the same passwords as Basic and tokens as Bearer.",
    ),
    bootstrap_user: nonEmptyText(
      "admin",
      "User that the node creates at startup if it does not exist and a bootstrap password is set.",
    ),
    bootstrap_password: optionalText("Initial password of bootstrap_user.", { isSecret: true }),
    bootstrap_password_file: optionalFile("File that contains bootstrap_password.", {
      reloadable: false,
    }),
    insecure_listeners: list(
      "Listeners that may bind beyond loopback without TLS or authentication: kafka, http, grpc, registry, metrics, peer or the NAME of [listeners.NAME].",
      (text) => text !== "",
      "a list of listener names",
    ),
  },
} as const;

type Values<T> = { readonly [K in keyof T]: T[K] extends Key<infer V> ? V : Values<T[K]> };
/** Every setting with its value, in the shape of the file. */
export type Sections = Values<typeof configKeys>;

interface Table {
  readonly [name: string]: Key<unknown> | Table;
}

function isKey(entry: Key<unknown> | Table): entry is Key<unknown> {
  return typeof entry["read"] === "function";
}

function collect(table: Table, prefix: string, into: Map<string, Key<unknown>>): void {
  for (const [name, entry] of Object.entries(table)) {
    if (isKey(entry)) into.set(prefix + name, entry);
    else collect(entry, `${prefix}${name}.`, into);
  }
}

function flatten(): ReadonlyMap<string, Key<unknown>> {
  const flat = new Map<string, Key<unknown>>();
  collect(configKeys, "", flat);
  return flat;
}

/** "storage.cache.max_size" and so on, in the order of the table. */
export const keyByPath: ReadonlyMap<string, Key<unknown>> = flatten();

/** Like `keyByPath`, with the keys of a named listener under "listeners.NAME". */
export const documentedKeys: ReadonlyMap<string, Key<unknown>> = new Map([
  ...keyByPath,
  ...Object.entries(listenerKeys).map(([name, each]) => [`listeners.NAME.${name}`, each] as const),
]);

const listenerPrefix = /^listeners\.([a-z][a-z0-9_]*)\./;

export function keyOf(path: string): Key<unknown> | undefined {
  if (!listenerPrefix.test(path)) return keyByPath.get(path);
  return documentedKeys.get(path.replace(listenerPrefix, "listeners.NAME."));
}

export function listenerSectionsOf(
  raw: ReadonlyMap<string, unknown>,
): Readonly<Record<string, ListenerSection>> {
  const sections: Record<string, ListenerSection> = {};
  for (const path of raw.keys()) {
    const [prefix, name] = listenerPrefix.exec(path) ?? [];
    if (prefix === undefined || name === undefined) continue;
    sections[name] = build(listenerKeys, prefix, raw) as ListenerSection; // proof: read by these keys
  }
  return sections;
}

function build(table: Table, prefix: string, raw: ReadonlyMap<string, unknown>): object {
  const entries = Object.entries(table).map(([name, entry]): [string, unknown] => {
    if (!isKey(entry)) return [name, build(entry, `${prefix}${name}.`, raw)];
    const path = prefix + name;
    return [name, raw.has(path) ? raw.get(path) : entry.default];
  });
  return Object.freeze(Object.fromEntries<unknown>(entries));
}

/** Each value in `raw` must have been validated by its key's `read`. */
export function sectionsOf(raw: ReadonlyMap<string, unknown>): Sections {
  return build(configKeys, "", raw) as Sections; // proof: same table, values read by its keys
}

export function valueAt(config: object, path: string): unknown {
  const child = (at: unknown, name: string): unknown => Reflect.get(Object(at), name) ?? null;
  return path.split(".").reduce(child, config);
}
