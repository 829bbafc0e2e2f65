import { expect, test } from "bun:test";
import { rootCertificates } from "node:tls";
import { validityProblem } from "./certificates.ts";
import { type Config, listenerLimits, loadConfig } from "./config.ts";
import { keyByPath } from "./config_keys.ts";
import { planReload } from "./reload.ts";

function load(...set: readonly string[]): Config {
  return loadConfig({ file: null, set, env: {}, readFile: () => "", warn: () => {} });
}

const valid = rootCertificates.filter((cert) => validityProblem(cert, Date.now()) === null);
const pem = (index: string) => ({ cert: valid[Number(index)] ?? "", key: "k", clientCa: null });

test("server: a reload applies reloadable settings and lists those that need a restart", () => {
  const after = load(
    ...["observability.log_level=debug", "server.node_id=2", "storage.cache.flush_interval_ms=5"],
    ...["kafka.max_connections=7", "kafka.num_partitions=3"],
  );
  const { config, applied, deferred, texts } = planReload(load(), after);
  expect(applied).toEqual(["observability.log_level", "kafka.max_connections"]);
  expect(deferred).toEqual([
    ...["server.node_id", "storage.cache.flush_interval_ms", "kafka.num_partitions"],
  ]);
  expect(texts).toEqual(new Map([["max.connections", "7"]]));
  expect(config.kafkaSettings.get("max.connections")).toBe("7");
  expect(config.server.node_id).toBe(1);
  // The next reload reports the deferred changes again, but not the applied ones.
  expect(planReload(config, after)).toMatchObject({ applied: [], deferred });
  const back = planReload(config, load());
  expect(back.applied).toEqual(["observability.log_level", "kafka.max_connections"]);
  expect(back.texts).toEqual(new Map([["max.connections", null]]));
  expect(back.config).toEqual(load());
});

test("server: every reloadable key is applied", () => {
  const reloadable = [...keyByPath].filter(([, key]) => key.reloadable).map(([path]) => path);
  expect(reloadable).toEqual([
    ...["cluster.secret", "cluster.secret_file"],
    ...["observability.log_level", "security.tls.cert", "security.tls.key"],
    "security.tls.client_ca",
    ...["security.tls.peer_ca", "security.tls.peer_cert", "security.tls.peer_key"],
  ]);
  const limits = [...listenerLimits].map((name) => `kafka.${name.replaceAll(".", "_")}=9`);
  const after = load("observability.log_level=error", ...limits);
  const { config, deferred } = planReload(load(), after);
  expect(deferred).toEqual([]);
  expect(config).toEqual(after);
});

test("server: certificates can be reloaded, but enabling or disabling TLS needs a restart", () => {
  const plain = load();
  const [one, two] = [pem("1"), pem("2")].map((certificates) => ({ ...plain, certificates }));
  if (one === undefined || two === undefined) throw new Error("two configurations");
  expect(planReload(one, two)).toMatchObject({
    applied: ["security.tls"],
    deferred: [],
    config: two,
  });
  expect(planReload(one, one)).toMatchObject({ applied: [], deferred: [] });
  expect(planReload(plain, two)).toMatchObject({
    applied: [],
    deferred: ["security.tls"],
    config: plain,
  });
  expect(planReload(two, plain)).toMatchObject({
    applied: [],
    deferred: ["security.tls"],
    config: two,
  });
});
