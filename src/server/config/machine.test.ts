import { afterAll, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { hostname, tmpdir } from "node:os";
import { join } from "node:path";
import { loadConfig } from "./config.ts";
import { autoNodeCount, positionVariable } from "./machine.ts";

const folder = mkdtempSync(join(tmpdir(), "pyralog-machine-"));
afterAll(() => rmSync(folder, { recursive: true }));

function load(set: readonly string[], position?: string, warnings: string[] = []) {
  const env = { [positionVariable]: position };
  const warn = (line: string) => void warnings.push(line);
  return loadConfig({ file: null, set, env, readFile: () => "", warn });
}

const clustered = [
  ...["server.node_id=2", "server.data_dir=/a", "server.peer_addr=127.0.0.2:7070"],
  ...["cluster.bootstrap_servers=127.0.0.1:7070", "observability.metrics_port=9000"],
  ...["listeners.out.bind_addr=127.0.0.2:9094", "listeners.out.advertised_addr=example.com:30091"],
  "server.memory_limit=3GB",
];

test("machine: further nodes get their own ID, ports and directory, and no HTTP listener", () => {
  const set = [...clustered, "server.nodes=3", "server.extra_data_dirs=/b"];
  expect(load(set).machineNodes).toEqual([
    { id: 2, dataDir: "/a" },
    { id: 1002, dataDir: "/b" },
    { id: 2002, dataDir: "/a/node-2002" },
  ]);
  const third = load(set, "2/3");
  expect(third.server).toMatchObject({ node_id: 2002, peer_addr: "127.0.0.2:7090" });
  expect(third.clientListeners).toMatchObject([
    { address: "127.0.0.1:9112" },
    { address: "127.0.0.2:9114", advertised: "example.com:30111" },
  ]);
  expect(third.memory.limit).toBe(1e9);
});

test("machine: the first node differs from a single node only in its memory", () => {
  const single = load(clustered);
  const first = load([...clustered, "server.nodes=3"], "0/3");
  const { memory, machineNodes, server } = first;
  expect(first).toEqual({ ...single, memory, machineNodes, server });
  expect(server).toEqual({ ...single.server, nodes: 3 });
});

test("machine: without a cluster, the nodes connect over loopback and keep one replica", () => {
  const open = ["server.bind_addr=0.0.0.0:9092", "security.insecure_listeners=kafka"];
  const { server, cluster, replication } = load([...open, "server.nodes=2"], "1/2");
  expect(cluster.bootstrap_servers).toEqual(["127.0.0.1:7070", "127.0.0.1:7080"]);
  expect(server.advertised_addr).toBe(`${hostname()}:9102`);
  expect(replication.replication_factor).toBe(1);
});

test.each([
  ["server.nodes=17", 'an integer from 1 to 16, or "auto"'],
  ["server.node_id=1000", "a server.node_id below 1000"],
  ["server.memory_limit=1GB", "too small for server.nodes = 2; raise it to 1024MB"],
  ["server.bind_addr=127.0.0.1:0", "2 nodes cannot share the address 127.0.0.1:0"],
  ["server.bind_addr=127.0.0.1:65530", "specify a port from 1 to 65515"],
  ["observability.metrics_port=9102", "server.bind_addr of node 1001 (127.0.0.1:9102) conflicts"],
  ["server.extra_data_dirs=pyralog-data", "to nodes 1 and 1001"],
])("machine: %s is rejected with two nodes", (setting, message) => {
  expect(() => load(["server.nodes=2", setting])).toThrow(message);
});

test("machine: auto follows the cores and the memory", () => {
  const gib = 1024 ** 3;
  const counts = [
    [1, 64],
    [3, 64],
    [8, 64],
    [8, 3],
    [8, 0.5],
    [192, 512],
  ] as const;
  expect(counts.map(([cores, size]) => autoNodeCount(cores, size * gib))).toEqual([
    1, 1, 4, 3, 1, 16,
  ]);
});

test("machine: a node that has data is never dropped or emptied silently", () => {
  mkdirSync(join(folder, "node-2001"));
  writeFileSync(join(folder, "node-2001", "identity"), "");
  const set = [`server.data_dir=${folder}`, "server.memory_limit=2GB"];
  expect(load([...set, "server.nodes=auto"]).machineNodes).toHaveLength(3);
  const warnings: string[] = [];
  load([...set, "server.nodes=2"], undefined, warnings);
  expect(warnings).toContainEqual(expect.stringContaining("does not run node 2001"));
  expect(() => load([...set, "server.nodes=3", "server.extra_data_dirs=/b,/c"])).toThrow(
    "gives /c to node 2001, but its data is in",
  );
});
