import { expect, test } from "bun:test";
import { type Config, doorLimits, loadConfig } from "./config.ts";
import { keyByPath } from "./config_keys.ts";
import { reloaded } from "./reload.ts";

function load(...set: readonly string[]): Config {
  return loadConfig({ file: null, set, env: {}, readFile: () => "", warn: () => {} });
}

const pem = (cert: string) => ({ cert, key: "k", clientCa: null });

test("server: a reload takes what may change at once and names what waits", () => {
  const after = load(
    ...["observability.log_level=debug", "server.node_id=2", "storage.cache.flush_interval_ms=5"],
    ...["kafka.max_connections=7", "kafka.num_partitions=3"],
  );
  const { config, now, later, texts } = reloaded(load(), after);
  expect(now).toEqual(["observability.log_level", "kafka.max_connections"]);
  expect(later).toEqual([
    ...["server.node_id", "storage.cache.flush_interval_ms", "kafka.num_partitions"],
  ]);
  expect(texts).toEqual(new Map([["max.connections", "7"]]));
  expect(config.kafkaSettings.get("max.connections")).toBe("7");
  expect(config.server.node_id).toBe(1);
  // What waits is told again at the next signal, what was taken is not.
  expect(reloaded(config, after)).toMatchObject({ now: [], later });
  const back = reloaded(config, load());
  expect(back.now).toEqual(["observability.log_level", "kafka.max_connections"]);
  expect(back.texts).toEqual(new Map([["max.connections", null]]));
  expect(back.config).toEqual(load());
});

test("server: every key that is said to be reloadable is taken over", () => {
  const reloadable = [...keyByPath].filter(([, key]) => key.reloadable).map(([path]) => path);
  expect(reloadable).toEqual([
    ...["observability.log_level", "security.tls.cert", "security.tls.key"],
    "security.tls.client_ca",
  ]);
  const limits = [...doorLimits].map((name) => `kafka.${name.replaceAll(".", "_")}=9`);
  const after = load("observability.log_level=error", ...limits);
  const { config, later } = reloaded(load(), after);
  expect(later).toEqual([]);
  expect(config).toEqual(after);
});

test("server: certificates change at once, whether there is TLS does not", () => {
  const plain = load();
  const [one, two] = [pem("1"), pem("2")].map((certificates) => ({ ...plain, certificates }));
  if (one === undefined || two === undefined) throw new Error("two configurations");
  expect(reloaded(one, two)).toMatchObject({ now: ["security.tls"], later: [], config: two });
  expect(reloaded(one, one)).toMatchObject({ now: [], later: [] });
  expect(reloaded(plain, two)).toMatchObject({ now: [], later: ["security.tls"], config: plain });
  expect(reloaded(two, plain)).toMatchObject({ now: [], later: ["security.tls"], config: two });
});
