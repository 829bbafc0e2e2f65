import { expect, test } from "bun:test";
import { loadConfig } from "./config.ts";
import { keyByPath } from "./config_keys.ts";
import { origins, schema, template } from "./config_report.ts";

function load(text: string) {
  const warnings: string[] = [];
  const config = loadConfig({
    file: "t.toml",
    set: [],
    env: {},
    readFile: () => text,
    warn: (line) => warnings.push(line),
  });
  return { config, warnings };
}

test("server: the template lists every key and loads as the defaults", () => {
  const none = load("");
  const written = load(template());
  expect(written).toEqual(none);
  for (const path of keyByPath.keys()) {
    expect(template()).toContain(`# ${path.slice(path.lastIndexOf(".") + 1)} =`);
  }
});

test("server: the template still loads as the defaults when its values are uncommented", () => {
  const bare = template().replace(/^# ([\w]+ = .+)$/gm, "$1");
  const { config } = load(bare);
  const { kafkaSettings: _, ...actual } = config;
  const { kafkaSettings: __, ...expected } = load("").config;
  expect(actual).toEqual(expected);
});

test("server: the template has no value for a default that depends on the cluster size", () => {
  const text = template();
  for (const name of ["replication_factor", "write_quorum", "min_insync_replicas"])
    expect(text).toContain(`# ${name} =\n`);
  expect(text).toContain("Default: 3 in a cluster, 1 on a single node.");
});

test("server: Kafka's replication configs are reported with their effective values", () => {
  const peers = ["server.peer_addr=127.0.0.1:7070", "cluster.bootstrap_servers=127.0.0.1:7080"];
  const reported = (...set: readonly string[]) => {
    const all = origins(null, [...peers, ...set], () => {});
    const names = ["default_replication_factor", "min_insync_replicas"];
    return [...names, "offsets_topic_replication_factor"].map((name) => {
      const { value, origin } = all.find(({ path }) => path === `kafka.${name}`) ?? {};
      return [value, origin];
    });
  };
  const unset = "default";
  expect(reported()).toEqual([3, 2, 3].map((value) => [value, unset]));
  expect(
    reported("replication.replication_factor=5", "kafka.offsets_topic_replication_factor=2"),
  ).toEqual([
    [5, "--set"],
    [3, unset],
    [2, "--set"],
  ]);
});

test("server: every key has an origin", () => {
  const all = origins(null, ["server.node_id=3"], () => {});
  expect(all.find(({ path }) => path === "server.node_id")).toEqual({
    path: "server.node_id",
    value: 3,
    origin: "--set",
  });
  expect(all.length).toBeGreaterThan(keyByPath.size);
});

test("server: the JSON schema has every key with its range and default", () => {
  const at = (path: string): Record<string, unknown> => {
    let found: unknown = schema();
    for (const name of path.split(".")) {
      found = (found as { properties: Record<string, unknown> }).properties[name];
    }
    return found as Record<string, unknown>;
  };
  for (const [path, key] of keyByPath) {
    expect(at(path)["description"]).toStartWith(key.documentation);
    const always = key.clusterDefault === null ? key.default : null;
    expect<unknown>(at(path)["default"] ?? null).toEqual(always);
  }
  expect(at("server.node_id")).toMatchObject({ type: "integer", minimum: 0, maximum: 2147483647 });
  expect(at("storage.segment_max_size")).toMatchObject({ type: ["integer", "string"] });
  expect(at("replication.durability")).toMatchObject({ enum: ["fsync", "os"] });
  expect(at("security.insecure_listeners")).toMatchObject({ type: "array" });
  expect(at("server")).toMatchObject({ type: "object", additionalProperties: false });
  expect(at("kafka.num_partitions")["default"]).toBe(1);
});

test("server: the effective values hide the credentials in a URL", () => {
  const values = origins(
    null,
    ["observability.tracing_endpoint=https://u:secret@host/?key=secret"],
    () => {},
  );
  expect(values.map(({ value }) => value)).toContain("https://***@host/?***");
});
