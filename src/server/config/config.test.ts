// Configuration loading: precedence of sources, and errors with their location and remedy.

import { expect, test } from "bun:test";
import { hostname } from "node:os";
import { type Config, describeDefault, loadConfig } from "./config.ts";
import { configKeys, keyByPath } from "./config_keys.ts";
import { describeOpenPorts } from "./exposure.ts";
import { ConfigError } from "./config_error.ts";
import { httpEndpointOf } from "./http_endpoint.ts";

interface Sources {
  readonly toml?: string;
  readonly set?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
}

function load(sources: Sources): { readonly config: Config; readonly warnings: readonly string[] } {
  const warnings: string[] = [];
  const config = loadConfig({
    file: sources.toml === undefined ? null : "node.toml",
    set: sources.set ?? [],
    env: sources.env ?? {},
    readFile: () => sources.toml ?? "",
    warn: (line) => warnings.push(line),
  });
  return { config, warnings };
}

function problem(sources: Sources): ConfigError {
  try {
    load(sources);
  } catch (error) {
    if (error instanceof ConfigError) return error;
    throw error;
  }
  throw new Error("the configuration was accepted");
}

test.each([
  [[], { scheme: "http", host: null, port: 8080 }],
  [["server.http_addr=off"], null],
  [["server.http_addr=127.0.0.1:0"], null],
  [["server.http_addr=0.0.0.0:81"], { scheme: "http", host: null, port: 81 }],
  [["server.bind_addr=0.0.0.0:9092"], { scheme: "http", host: "127.0.0.1", port: 8080 }],
  [["server.advertised_http_addr=a.example:80"], { scheme: "http", host: "a.example", port: 80 }],
] as const)("server: the advertised HTTP address follows the settings (%j)", (set, expected) => {
  const { config } = load({ set: [...set, "security.trusted_network=true"] });
  expect(httpEndpointOf(config)).toEqual(expected);
});

test("server: without any configuration a node has its defaults", () => {
  const { config, warnings } = load({});
  expect(config.server).toEqual({
    node_id: 1,
    nodes: 1,
    extra_data_dirs: [],
    bind_addr: "127.0.0.1:9092",
    http_addr: "127.0.0.1:8080",
    grpc_addr: null,
    registry_addr: null,
    http2: null,
    http_idle_timeout_ms: 250_000,
    cors_origins: [],
    allowed_hosts: [],
    coordinator_only: false,
    peer_addr: null,
    advertised_peer_host: null,
    replication_addr: null,
    data_dir: "./pyralog-data",
    memory_limit: null,
    advertised_addr: null,
    advertised_http_addr: null,
  });
  expect(config.storage.segment_max_size).toBe(268_435_456);
  expect(config.replication.durability).toBe("fsync");
  expect(config.kafka.connections_max_idle_ms).toBe(600_000);
  expect(config.kafkaSettings.has("num.partitions")).toBe(false);
  expect(config.kafkaSettings.get("listeners")).toBe("PLAINTEXT://127.0.0.1:9092");
  expect(warnings).toEqual([]);
});

test("server: every default passes its key's validation", () => {
  for (const [path, key] of keyByPath) {
    if (key.default === null) continue;
    expect({ path, read: key.read(key.default) }).toEqual({
      path,
      read: { kind: "value", value: key.default },
    });
  }
  expect(keyByPath.get("storage.cache.max_size")).toBe(configKeys.storage.cache.max_size);
});

test("server: file, environment and --set override each other in this order", () => {
  const toml = "[server]\nnode_id = 2\n[storage.cache]\nflush_interval_ms = 20\n";
  const env = { PYRALOG_SERVER_NODE_ID: "3", PYRALOG_STORAGE_CACHE_FLUSH_INTERVAL_MS: "30" };
  expect(load({ toml }).config.server.node_id).toBe(2);
  expect(load({ toml, env }).config.server.node_id).toBe(3);
  const { config } = load({ toml, env, set: ["server.node_id=4", "server.node_id=5"] });
  expect(config.server.node_id).toBe(5);
  expect(config.storage.cache.flush_interval_ms).toBe(30);
  expect(load({ env: { PYRALOG_NODE_ID: "7" } }).config.server.node_id).toBe(7);
});

test("server: Kafka configs keep their names and full 64-bit precision", () => {
  const toml =
    "[kafka]\nlog_flush_interval_messages = 9223372036854775807\nauto_create_topics_enable = false\n" +
    'log_cleanup_policy = ["delete", "compact"]\n';
  const { config } = load({ toml, set: ["kafka.num_partitions=4"] });
  expect(config.kafkaSettings.get("log.flush.interval.messages")).toBe("9223372036854775807");
  expect(config.kafkaSettings.get("auto.create.topics.enable")).toBe("false");
  expect(config.kafkaSettings.get("log.cleanup.policy")).toBe("delete,compact");
  expect(config.kafkaSettings.get("num.partitions")).toBe("4");
  const idle = load({ set: ["kafka.connections_max_idle_ms=1000"] }).config;
  expect(idle.kafka.connections_max_idle_ms).toBe(1000);
});

test("server: Kafka aliases set the equivalent Pyralog settings", () => {
  const toml = "[kafka]\nmin_insync_replicas = 1\ndefault_replication_factor = 1\n";
  expect(load({ toml }).config.replication.write_quorum).toBe(1);
  expect(problem({ set: ["kafka.default_replication_factor=3"] }).message).toContain(
    "needs 3 nodes",
  );
  expect(problem({ set: ["kafka.log_dirs=elsewhere"] }).message).toBe(
    "--set: kafka.log_dirs must be set through server.data_dir",
  );
});

test("server: an unknown key is rejected with its location and a suggestion", () => {
  const error = problem({ toml: "# a node\n[server]\n\nnod_id = 1\n" });
  expect(error.message).toBe(
    'node.toml:4:1: unknown setting "server.nod_id"; did you mean "server.node_id"?',
  );
  expect([error.file, error.line, error.column]).toEqual(["node.toml", 4, 1]);
});

test("server: an unknown key is located after multiline values and in inline tables", () => {
  const several = '[cluster]\nname = """\nserver.nod_id\n"""\nbootstrap_servers = [\n]\nnmae = 1\n';
  expect(problem({ toml: several }).message).toStartWith("node.toml:7:1: ");
  const inline = "[storage]\n  cache = { max_sise = 1 }\n";
  expect(problem({ toml: inline }).message).toBe(
    'node.toml:2:13: unknown setting "storage.cache.max_sise"; did you mean "storage.cache.max_size"?',
  );
});

test("server: a key in the wrong section gets a suggestion", () => {
  expect(problem({ toml: '[storage]\ndurability = "os"\n' }).message).toBe(
    'node.toml:2:1: unknown setting "storage.durability"; did you mean "replication.durability"?',
  );
});

test("server: a listener section suggests the matching server setting", () => {
  for (const [toml, setting] of [
    ['[http]\nbind_addr = "127.0.0.1:80"\n', "server.http_addr"],
    ["[grpc]\nport = 80\n", "server.grpc_addr"],
  ] as const)
    expect(problem({ toml }).message).toEndWith(`did you mean "${setting}"?`);
});

test("server: an empty section is rejected only if it is unknown", () => {
  expect(problem({ toml: "[sevrer]\n" }).message).toBe(
    'node.toml:1:2: unknown setting "sevrer"; did you mean "server"?',
  );
  expect(load({ toml: "[server]\n[storage]\n[storage.cache]\n[kafka]\n" }).warnings).toEqual([]);
});

test("server: a dotted Kafka name suggests the spelling with underscores", () => {
  expect(problem({ toml: "[kafka]\nnum.partitions = 4\n" }).message).toBe(
    'node.toml:2:5: unknown setting "kafka.num.partitions"; did you mean "kafka.num_partitions"?',
  );
  expect(problem({ set: ["kafka.num.partitions=4"] }).message).toContain('"kafka.num_partitions"');
});

test("server: a type or range error states the expected value", () => {
  expect(problem({ toml: '[server]\nnode_id = "one"\n' }).message).toBe(
    'node.toml:2:1: server.node_id must be an integer from 0 to 2147483647, not "one"',
  );
  expect(problem({ set: ["storage.segment_max_size=1000"] }).message).toBe(
    '--set: storage.segment_max_size must be a size from 16MiB to 2GiB, in bytes or as a string with a unit such as KiB, MB or GiB, not "1000"',
  );
  expect(problem({ env: { PYRALOG_STORAGE_ENABLE_MMAP: "yes" } }).message).toBe(
    'PYRALOG_STORAGE_ENABLE_MMAP: storage.enable_mmap must be true or false, not "yes"',
  );
  expect(problem({ set: ["server.bind_addr=9092"] }).message).toContain('such as "127.0.0.1:9092"');
  expect(problem({ set: ["server.bind_addr=127.0.0.1:65536"] }).message).toContain("must be");
  expect(problem({ set: ["replication.durability=none"] }).message).toContain('"fsync" or "os"');
  expect(problem({ set: ["kafka.num_partitions=0"] }).message).toContain("num.partitions");
  expect(problem({ set: ["server.node_id"] }).message).toContain("expected section.key=value");
});

test("server: a TOML syntax error shows its location, line and cause", () => {
  const error = problem({ toml: '[server]\ndata_dir = "abc\n' });
  expect(error.message).toStartWith("node.toml:2:");
  expect(error.message).toContain("not allowed in strings");
  expect(error.message).toContain('data_dir = "abc');
});

test("server: a missing file is named in the error", () => {
  const error = new Error("no");
  Object.assign(error, { code: "ENOENT" });
  expect(() =>
    loadConfig({
      file: "absent.toml",
      set: [],
      env: {},
      readFile: () => {
        throw error;
      },
      warn: () => {},
    }),
  ).toThrow("cannot read the configuration absent.toml: there is no such file");
});

test("server: an unknown PYRALOG_ variable causes a warning with a suggestion", () => {
  const env = {
    PYRALOG_SERVER_NOD_ID: "3",
    PYRALOG_NATIVE_LIB: "x",
    PYRALOG_SERVER_DATA_DIR: "",
    HOME: "y",
  };
  const { config, warnings } = load({ env });
  expect(warnings).toEqual([
    "PYRALOG_SERVER_NOD_ID is not a known setting; did you mean PYRALOG_SERVER_NODE_ID?",
  ]);
  expect(config.server.data_dir).toBe("./pyralog-data");
});

test("server: a setting without effect is accepted with a warning", () => {
  const { config, warnings } = load({ toml: "[storage.cache]\nmax_records = 10\n" });
  expect(config.storage.cache.max_records).toBe(10);
  expect(warnings).toEqual([
    "storage.cache.max_records (node.toml) has no effect: storage.cache.max_size bounds the cache",
  ]);
});

test("server: a plaintext listener outside loopback must be allowed explicitly", () => {
  for (const host of ["0.0.0.0", "[::]", "node1.example.net", "128.0.0.1"]) {
    const error = problem({ set: [`server.bind_addr=${host}:9092`] });
    expect(error.message).toContain("bind to 127.0.0.1");
    expect(error.message).toContain('insecure_listeners = ["kafka"]');
    expect(error.message).toContain("pyralog init --tls");
  }
  const two = ["server.bind_addr=0.0.0.0:9092", "server.http_addr=0.0.0.0:8080"];
  expect(problem({ set: two }).message).toContain('insecure_listeners = ["kafka", "http"]');
  for (const host of ["localhost", "[::1]", "[0:0:0:0:0:0:0:1]", "[::ffff:127.0.0.1]", "127.8.0.1"])
    load({ set: [`server.bind_addr=${host}:0`] });
  const toml = '[server]\nbind_addr = "0.0.0.0:9092"\n[security]\ninsecure_listeners = ["kafka"]\n';
  expect(load({ toml }).config.server.bind_addr).toBe("0.0.0.0:9092");
  const set = ["server.bind_addr=0.0.0.0:9092", "security.insecure_listeners=http"];
  expect(problem({ set }).message).toContain("anyone on the network");
  expect(problem({ set: ["security.insecure_listeners=kafak"] }).message).toContain('"kafka"');
  const both = ["server.bind_addr=0.0.0.0:9092", 'security.insecure_listeners=["http", "kafka"]'];
  expect(load({ set: both }).config.security.insecure_listeners).toEqual(["http", "kafka"]);
});

test("server: two listeners cannot share an address unless both use port 0", () => {
  expect(problem({ set: ["server.http_addr=127.0.0.1:9092"] }).message).toBe(
    "server.http_addr (127.0.0.1:9092) conflicts with server.bind_addr (127.0.0.1:9092); use a different port",
  );
  expect(problem({ set: ["observability.metrics_port=8080"] }).message).toContain("http_addr");
  const everywhere = ["server.bind_addr=0.0.0.0:8080", "security.insecure_listeners=kafka"];
  expect(problem({ set: everywhere }).message).toContain("conflicts with");
  load({ set: [...everywhere, "server.http_addr=[::1]:8080"] });
  load({ set: ["server.bind_addr=127.0.0.1:0", "server.http_addr=127.0.0.1:0"] });
  load({ set: ["server.http_addr=127.0.0.2:9092", "security.insecure_listeners=http"] });
});

test("server: TLS needs both files, and says which one is wrong", () => {
  const cert = "security.tls.cert=n.pem";
  const key = "security.tls.key=n.key";
  expect(problem({ set: [cert] }).message).toContain("security.tls.key is missing");
  expect(problem({ set: [key] }).message).toContain("security.tls.cert is missing");
  expect(problem({ set: ["security.tls.client_ca=c"] }).message).toContain("cert is missing");
  expect(problem({ set: [cert, key] }).message).toContain("cert contains no PEM certificate");
  const readFile = (): string => {
    throw Object.assign(new Error("no"), { code: "ENOENT" });
  };
  const input = { file: null, set: [cert, key], env: {}, readFile, warn: () => {} };
  expect(() => loadConfig(input)).toThrow(
    'security.tls.cert: cannot read n.pem: there is no such file. Correct the path, or generate the files with "pyralog init --tls"',
  );
});

test("server: a wildcard or port 0 is rejected as the advertised address", () => {
  for (const address of [
    "0.0.0.0:9092",
    "[::]:9092",
    "[0:0::0]:9092",
    "0:9092",
    "[::ffff:0.0.0.0]:9092",
    "node1:0",
    "node1:00",
  ]) {
    const error = problem({ set: [`server.advertised_addr=${address}`] });
    expect(error.message).toContain("an address that clients can reach");
  }
  for (const address of ["10.0.0.0:90", "[::1]:9092", "node1:9000"]) {
    const { config } = load({ set: [`server.advertised_addr=${address}`] });
    expect(config.server.advertised_addr).toBe(address);
  }
});

test("server: replication settings that one node cannot satisfy are rejected", () => {
  expect(problem({ set: ["replication.replication_factor=3"] }).message).toContain("needs 3 nodes");
  expect(problem({ set: ["kafka.min_insync_replicas=2"] }).message).toContain("can never be met");
  expect(problem({ set: ["replication.read_quorum=2"] }).message).toContain("is 1, not 2");
  expect(load({ set: ["replication.read_quorum=1"] }).warnings).toEqual([]);
});

test("server: a cluster defaults to replication factor 3 and write quorum 2", () => {
  const peers = ["cluster.bootstrap_servers=127.0.0.1:7070,127.0.0.1:7080"];
  const set = [...peers, "server.peer_addr=127.0.0.1:7070"];
  const { config, warnings } = load({ set });
  expect(warnings).toEqual([]);
  for (const name of ["replication_factor", "write_quorum"] as const) {
    const expected = `${config.replication[name]} in a cluster, ${load({}).config.replication[name]} on a single node`;
    expect(describeDefault(`replication.${name}`)).toBe(expected);
  }
  expect(problem({ set: ["raft.heartbeat_interval_ms=400"] }).message).toContain("at least twice");
});

test("server: the write quorum defaults to a majority of the replicas", () => {
  const peers = ["server.peer_addr=127.0.0.1:7070", "cluster.bootstrap_servers=127.0.0.1:7080"];
  const quorumOf = (...set: readonly string[]): number =>
    load({ set: [...peers, ...set] }).config.replication.write_quorum;
  const factors = [1, 2, 3, 4, 5];
  expect(factors.map((count) => quorumOf(`replication.replication_factor=${count}`))).toEqual([
    ...[1, 2, 2, 3, 3],
  ]);
  expect(quorumOf("kafka.default_replication_factor=5")).toBe(3);
  expect(quorumOf("replication.replication_factor=5", "replication.write_quorum=2")).toBe(2);
});

test("server: replication factor 1 in a cluster causes a warning", () => {
  const one = ["replication.replication_factor=1"];
  const peers = ["server.peer_addr=127.0.0.1:7070", "cluster.bootstrap_servers=127.0.0.1:7080"];
  expect(load({ set: one }).warnings).toEqual([]);
  expect(load({ set: [...peers, ...one] }).warnings).toEqual([
    expect.stringContaining("replication.replication_factor = 1: records are not replicated"),
  ]);
});

test("server: peers outside loopback need a secret, which is never printed", () => {
  const open = ["server.peer_addr=0.0.0.0:7070"];
  expect(problem({ set: open }).message).toContain("set the same cluster.secret");
  const secret = crypto.randomUUID();
  const set = [...open, `cluster.secret=${secret}`];
  expect(problem({ set }).message).toContain("has no TLS");
  const { config } = load({ set: [...set, "security.insecure_listeners=peer"] });
  expect(config.peerCredentials.secrets).toEqual([secret]);
  expect(problem({ set: ["cluster.secret=x", "cluster.secret_file=y"] }).message).toContain(
    "mutually exclusive",
  );
  for (const weak of ["", secret.slice(0, 31), "ab".repeat(32), `${secret}\nx`])
    expect(problem({ set: [`cluster.secret=${weak}`] }).message).toContain("too weak");
  expect(keyByPath.get("cluster.secret")?.isSecret).toBe(true);
});

const kafkaList = "cluster.bootstrap_servers=192.0.2.1:9092,192.0.2.2:9092,192.0.2.3:9092";
const trusted = "security.trusted_network=true";
const exposed = ["server.bind_addr=0.0.0.0:9092", kafkaList];

test("server: without peer_addr, the peer ports follow from the Kafka ports", () => {
  const { config, warnings } = load({ set: [...exposed, trusted] });
  expect(config.server).toMatchObject({
    peer_addr: "0.0.0.0:10092",
    replication_addr: "0.0.0.0:11092",
  });
  expect(config.bootstrapPeers).toEqual(
    [1, 2, 3].map((n) => ({ host: `192.0.2.${n}`, port: 10_092 })),
  );
  expect(warnings).toEqual([]);
  expect(load({ set: [trusted] }).config.server.peer_addr).toBeNull();
});

test("server: derived ports are distinct for three machines of 16 nodes on one host", () => {
  const list = "cluster.bootstrap_servers=127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094";
  const addresses = [9092, 9093, 9094].flatMap((port) =>
    Array.from({ length: 16 }, (_, index) => {
      const set = [list, `server.bind_addr=127.0.0.1:${port}`, "server.nodes=16"];
      const { server } = load({ set, env: { PYRALOG_MACHINE_NODE: `${index}/16` } }).config;
      return [server.bind_addr, server.peer_addr, server.replication_addr];
    }),
  );
  expect(new Set(addresses.flat()).size).toBe(3 * 16 * 3);
});

test.each([
  ["by its name", `${hostname()}.example.invalid`],
  ["by its IP address [Linux: 127.0.0.9]", "127.0.0.9"],
  ["through the resolver", "localhost"],
])("server: a node on a wildcard advertises its entry in the list, found %s", (_, host) => {
  const set = [...exposed, trusted, `cluster.bootstrap_servers=192.0.2.1:9092,${host}:9092`];
  expect(load({ set }).config.server).toMatchObject({
    advertised_addr: `${host}:9092`,
    advertised_peer_host: host,
  });
  const { server } = load({ set: [...set, "server.advertised_addr=example.com:9092"] }).config;
  expect(server.advertised_addr).toBe("example.com:9092");
});

test("server: a list with the wrong kind of address is named as the mistake", () => {
  const peer = "server.peer_addr=127.0.0.1:7070";
  const list = (text: string): string => `cluster.bootstrap_servers=${text}`;
  for (const entries of ["a:9092,b:9092", "127.0.0.1:9092,b:7070"])
    expect(problem({ set: [peer, list(entries)] }).message).toContain("9092 is a Kafka port");
  // The peers of host b may really use that port.
  expect(load({ set: [peer, list("a:7070,b:9092")] }).warnings).toEqual([
    expect.stringContaining('peer addresses, such as "b:7070"'),
  ]);
  expect(
    load({ set: ["server.peer_addr=127.0.0.2:9092", list("127.0.0.2:9092")] }).warnings,
  ).toEqual([]);
  expect(load({ set: [list("a:7070,b:7070")] }).warnings).toEqual([
    expect.stringContaining("no entry with this node's Kafka port"),
  ]);
  expect(problem({ set: ["server.advertised_addr=a:19092", list("a:19092")] }).message).toContain(
    "at another port",
  );
  expect(problem({ set: [list("a:9092,b:65000")] }).message).toContain(
    "cannot follow from b:65000",
  );
});

test("server: a node on loopback warns if its list has only other addresses", () => {
  expect(load({ set: [kafkaList, trusted] }).warnings).toEqual([
    expect.stringContaining("accepts local connections only"),
  ]);
  const local = "cluster.bootstrap_servers=localhost:9092,localhost:9093";
  expect(load({ set: [local] }).warnings).toEqual([]);
});

test("server: an open cluster gets one message, which offers both ways", () => {
  const { message } = problem({ set: exposed });
  expect(message).toStartWith('server.bind_addr = "0.0.0.0:9092" is open');
  for (const text of ["no TLS and no secret", "trusted_network = true", "pyralog init --tls"])
    expect(message).toContain(text);
});

test("server: a trusted network accepts open ports, and the banner names them", () => {
  const { config } = load({ set: [...exposed, trusted, "observability.metrics_port=9090"] });
  expect(config.peerCredentials).toEqual({ secrets: [], tls: null, trustsAnyPeer: true });
  expect(describeOpenPorts(config, config.clientListeners)).toEndWith(
    "no TLS and no authentication on kafka, metrics; no TLS and no secret on peer",
  );
  expect(load({}).config.peerCredentials.trustsAnyPeer).toBe(false);
});

test.each([
  "security.authentication=SCRAM-SHA-256",
  "listeners.http.authentication=SCRAM-SHA-256",
  "security.authorization=on",
])("server: with %s, a cluster on a trusted network still needs a secret", (setting) => {
  const set = [...exposed, trusted, setting];
  expect(problem({ set }).message).toContain("peers bypass both");
  const secret = crypto.randomUUID();
  const { peerCredentials } = load({ set: [...set, `cluster.secret=${secret}`] }).config;
  expect(peerCredentials).toMatchObject({ secrets: [secret], trustsAnyPeer: false });
});

test("server: only on a trusted network, the metrics port follows bind_addr and keeps the logins", () => {
  const metricsOf = (...set: string[]) =>
    load({
      set: ["server.bind_addr=0.0.0.0:9092", "observability.metrics_port=9090", ...set],
    }).config.clientListeners.at(-1);
  expect(metricsOf("security.insecure_listeners=kafka,metrics")?.address).toBe("127.0.0.1:9090");
  expect(metricsOf(trusted, "observability.metrics_host=127.0.0.1")?.address).toBe(
    "127.0.0.1:9090",
  );
  expect(metricsOf(trusted, "security.authentication=SCRAM-SHA-256")).toMatchObject({
    address: "0.0.0.0:9090",
    mechanisms: ["SCRAM-SHA-256"],
  });
});

test("server: all problems are reported at once", () => {
  const toml = '[server]\nnod_id = 1\nbind_addr = "0.0.0.0:8080"\n[storage]\nio = "fast"\n';
  const set = ["raft.heartbeat_interval_ms=400", "cluster.secret=weak", "security.oidc.audience=a"];
  const { message } = problem({ toml, set, env: { PYRALOG_NODE_ID: "pyralog" } });
  expect(message.split("\n").filter((line) => !line.startsWith(" "))).toEqual(
    [
      "the configuration has 8 problems:",
      '1. node.toml:2:1: unknown setting "server.nod_id"',
      "2. node.toml:5:1: storage.io must be",
      "3. PYRALOG_NODE_ID: server.node_id must be",
      "at least twice",
      "conflicts with",
      "too weak",
      "both issuer and audience",
      "open to anyone",
    ].map((text) => expect.stringContaining(text)),
  );
});

test.each([
  ["cluster.bootstrap_servers=a", "replication.replication_factor=3"],
  ["security.trusted_network=yes", "server.bind_addr=0.0.0.0:9092"],
  ["server.bind_addr=9093", "server.http_addr=127.0.0.1:9092"],
])("server: the invalid %s causes no second problem with %s", (invalid, other) => {
  expect(problem({ set: [invalid, other] }).message).toStartWith("--set: ");
});

test("server: the node ID may be the name of a StatefulSet's pod", () => {
  const idOf = (name: string): number =>
    load({ env: { PYRALOG_NODE_ID: name } }).config.server.node_id;
  expect(["pyralog-0", "eu-1-log-12"].map(idOf)).toEqual([0, 12]);
  for (const name of ["-1", "pyralog-5d8f7-x2k4q"]) expect(() => idOf(name)).toThrow("must be");
});

test("server: a key of the copyset strategy that has no effect causes a warning", () => {
  const warningsOf = (table: string) =>
    load({ toml: `replication.copyset_strategy = { ${table} }` }).warnings;
  expect(warningsOf('type = "PerRecord", leader_stores_data = false')).toEqual([]);
  expect(warningsOf('type = "PerPartition", seed = 42, leader_stores_data = false')).toEqual([
    expect.stringContaining("replication.copyset_strategy.seed (node.toml) has no effect"),
    expect.stringContaining("leader_stores_data (node.toml) has no effect"),
  ]);
});

test("server: every spelling of the copyset strategy is accepted", () => {
  const strategyOf = (toml: string): string => load({ toml }).config.replication.copyset_strategy;
  expect(strategyOf('[replication]\ncopyset_strategy = "PerPartition"')).toBe("per_partition");
  expect(strategyOf('[replication]\ncopyset_strategy = "per_record_hybrid"')).toBe(
    "per_record_hybrid",
  );
  const table = '[replication.copyset_strategy]\ntype = "PerRecord"\nseed = 7\n';
  expect(strategyOf(`${table}leader_stores_data = false`)).toBe("per_record_coordinator");
  expect(strategyOf(table)).toBe("per_record_hybrid");
  expect(() => strategyOf('[replication.copyset_strategy]\ntype = "PerNode"')).toThrow("must be");
  expect(() => strategyOf(`${table}sed = 7`)).toThrow("a table with type, seed");
});

test("server: cors_origins accepts only what a browser sends as its origin", () => {
  const originsOf = (text: string) =>
    load({ set: [`server.cors_origins=${text}`] }).config.server.cors_origins;
  const origins = ["http://localhost:5173", "https://app.example.com"];
  expect(originsOf(origins.join())).toEqual(origins);
  for (const text of ["*", "null", "https://*.example.com", "https://a.example/", "a.example"])
    expect(() => originsOf(text)).toThrow("exact origins");
});

test.each([
  ["0.0.0.0", "10.0.0.7", "10.0.0.7"],
  ["[::]", "10.0.0.7", "10.0.0.7"],
  ["[::]", "[fd00::7]", "[fd00::7]"],
  ["0.0.0.0", "[fd00::7]", hostname()],
  ["[0:0::0]", "[::]", hostname()],
  ["[fd00::8]", "10.0.0.7", "[fd00::8]"],
])("server: a wildcard is never advertised (bind %s, peer %s)", (bind, peer, advertised) => {
  const set = [
    `server.bind_addr=${bind}:9092`,
    `server.peer_addr=${peer}:7070`,
    `cluster.secret=${crypto.randomUUID()}`,
    "security.insecure_listeners=kafka,peer",
  ];
  expect(load({ set }).config.kafkaSettings.get("advertised.listeners")).toBe(
    `PLAINTEXT://${advertised}:9092`,
  );
});

test("server: durations and sizes take units", () => {
  const toml = '[storage.cache]\nmax_size = "128MiB"\n[kafka]\nlog_retention_hours = "3d"';
  const { config } = load({ toml, set: ["replication.rebuild_delay_ms=1h"] });
  expect([config.storage.cache.max_size, config.replication.rebuild_delay_ms]).toEqual([
    2 ** 27,
    3_600_000,
  ]);
  expect(config.kafkaSettings.get("log.retention.hours")).toBe("72");
});

test("server: a Kafka config is answered with our setting, or a warning if it is not needed", () => {
  for (const [name, setting] of [
    ["log.dirs", "server.data_dir"],
    ["kafka.ssl_keystore_location", "[security.tls]"],
  ])
    expect(problem({ set: [`${name}=1`] }).message).toContain(`did you mean "${setting}"?`);
  expect(load({ set: ["num.partitions=3"] }).config.kafkaSettings.get("num.partitions")).toBe("3");
  for (const each of ["share.coordinator.state.topic.min.isr=1", "group.share.enable=true"])
    expect(load({ set: [each] }).warnings).toEqual([expect.stringContaining("has no effect")]);
  const env = { KAFKA_CFG_NODE_ID: "2", KAFKA_HOME: "/opt/kafka" };
  expect(load({ set: ["kafka.replica_fetch_max_bytes=1"], env }).warnings).toEqual([
    "KAFKA_CFG_NODE_ID is ignored; use PYRALOG_SERVER_NODE_ID",
    "kafka.replica_fetch_max_bytes (--set) has no effect: leaders push batches to their replicas",
  ]);
});

test("server: every size takes the same units, and is rounded down to its step", () => {
  const sizes = [...keyByPath].filter(([, { documentation }]) => /\bbytes\b/i.test(documentation));
  expect(sizes.length).toBeGreaterThanOrEqual(8);
  for (const [path] of sizes) {
    const texts = path.endsWith("index_interval") ? ["1MB", "1Mi"] : ["1GB", "1Gi", "0.5 GiB"];
    for (const text of texts) load({ toml: `${path} = "${text}"` });
  }
  const { storage } = load({ toml: 'storage.cache.max_size = "1GB"' }).config;
  expect(storage.cache.max_size).toBe(999_997_440);
});

test("server: logins and ACLs without a super user cause a warning", () => {
  const warningsOf = (...set: string[]) => load({ set }).warnings;
  const logins = "security.authentication=SCRAM-SHA-256";
  for (const setting of [logins, "listeners.http.authentication=SCRAM-SHA-256"])
    expect(warningsOf(setting)).toEqual([expect.stringContaining("super_users is empty")]);
  expect(warningsOf(logins, "security.super_users=User:admin")).toEqual([]);
  expect(warningsOf(logins, "security.authorization=off")).toEqual([]);
  expect(warningsOf("security.authorization=on")).toEqual([]);
});

test.each([
  ['["User:CN=a,O=b", "User:CN=c,O=d\\\\, Inc."]', ["User:CN=a,O=b", "User:CN=c,O=d\\, Inc."]],
  ['"User:CN=a,O=b"', ["User:CN=a,O=b"]],
  ["User:a, User:b", ["User:a", "User:b"]],
  ["[User:a,User:b]", ["User:a", "User:b"]],
  [" [ ] ", []],
])("server: a list can be given as the text %s", (text, users) => {
  const set = [`security.super_users=${text}`];
  for (const sources of [{ set }, { env: { PYRALOG_SECURITY_SUPER_USERS: text } }])
    expect(load(sources).config.security.super_users).toEqual(users);
});
