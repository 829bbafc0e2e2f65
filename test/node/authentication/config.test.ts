// Security settings that must stop the startup, and output that must not contain secrets.

import { afterAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { loadConfig } from "../../../src/server/config/config.ts";
import { origins } from "../../../src/server/config/config_report.ts";
import { planReload } from "../../../src/server/config/reload.ts";
import { freePort, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli, RunningCli } from "../../harness/process/cli.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { Pki } from "../../harness/servers/pki.ts";
import { until } from "../../harness/until.ts";

const folder = scratchDir("security-config");
const pki = await Pki.create(folder);
await pki.issue("foreign", 1);
afterAll(() => removeScratchDir(folder));

const tls = "security.tls.cert=node.crt security.tls.key=node.key";
const scram = "security.authentication=SCRAM-SHA-256";

function load(set: string, env = {}) {
  return loadConfig({
    file: null,
    set: set.split(" "),
    env,
    readFile: (name) => pki.read(name),
    warn() {},
  });
}

test.each([
  ["kafka", "server.bind_addr=0.0.0.0:1"],
  ["http", "server.http_addr=[::]:1"],
  ["grpc", "server.grpc_addr=10.0.0.1:1"],
  ["outside", "listeners.outside.bind_addr=example.com:1"],
  ["metrics", "observability.metrics_host=:: observability.metrics_port=1"],
])("config: beyond loopback, %s needs both TLS and authentication", (name, exposed) => {
  expect(() => load(`${exposed} ${tls}`)).toThrow("has no authentication");
  expect(() => load(`${exposed} ${scram}`)).toThrow("has no TLS");
  expect(() => load(`${exposed} ${tls} ${scram} listeners.${name}.tls=false`)).toThrow(
    "has no TLS",
  );
  expect(load(`${exposed} ${tls} ${scram}`).clientListeners).toContainEqual(
    expect.objectContaining({ name, tls: "on", mechanisms: ["SCRAM-SHA-256"] }),
  );
  load(`${exposed} security.insecure_listeners=${name}`);
});

test.each([
  ["security.tls.peer_cert=node.crt security.tls.peer_key=node.key", "peer_ca is missing"],
  ["security.tls.peer_ca=ca.crt", "cert is missing"],
  ["security.tls.peers_ca=ca.crt", "unknown setting"],
  [`${tls} security.tls.peer_ca=foreign.crt`, "is not signed by a CA in peer_ca"],
  [`${tls} ${scram} security.tls.client_ca=ca.crt`, "no listener requires a certificate"],
  [`${tls} security.authentication=mTLS`, "needs security.tls.client_ca"],
  ["listeners.kafka.tls=true", "TLS needs security.tls.cert"],
  ["listeners.kafak.tls=true", "bind_addr is missing"],
  ["listeners.kafka.tsl=true", "unknown setting"],
  ["listeners.b.bind_addr=127.0.0.1:9092", "conflicts with server.bind_addr"],
  ["security.authentication=PLAIN", "PLAIN needs TLS"],
  ["security.authentication=OAUTHBEARER", "needs security.oidc.issuer"],
  ["security.oidc.audience=a security.oidc.issuer=http://127.0.0.1.example.com", "https URL"],
  [
    "security.oidc.audience=a security.oidc.issuer=i security.oidc.jwks_url=file:///keys",
    "https URL",
  ],
])("config: a mistake never disables a protection silently (CVE-2023-30450: %s)", (set, error) => {
  expect(() => load(set)).toThrow(error);
});

test("config: a reload cannot turn a protection off", () => {
  const before = load(
    `${tls} security.tls.client_ca=ca.crt security.tls.peer_ca=ca.crt cluster.secret_file=secret`,
  );
  const { config, deferred } = planReload(before, load(tls));
  expect(deferred).toEqual(["security.tls", "peer certificates", "cluster.secret"]);
  expect(config).toEqual(before);
});

test("config: a reload rejects a new certificate that has expired or is not valid yet", () => {
  const before = load(tls);
  const after = load("security.tls.cert=foreign.crt security.tls.key=foreign.key");
  const farFuture = Date.UTC(2200, 0);
  expect(() => planReload(before, after, farFuture)).toThrow("new client certificate expired at");
  expect(() => planReload(before, after, 0)).toThrow("is not valid before");
  expect(planReload(before, after).applied).toEqual(["security.tls"]);
  expect(planReload(before, before, farFuture).applied).toEqual([]);
});

test("config: environment variables define a named listener", () => {
  const env = {
    PYRALOG_LISTENERS_MY_HOST_BIND_ADDR: "127.0.0.1:1",
    PYRALOG_LISTENERS_MY_HOST_ADVERTISED_ADDR: "h:2",
  };
  expect(load(scram, env).kafkaSettings.get("advertised.listeners")).toBe(
    "SASL_PLAINTEXT://127.0.0.1:9092,MY_HOST://h:2",
  );
});

test("config: neither the report nor an error contains a secret", async () => {
  const [secret] = pki.secrets;
  const show = async (toml: string): Promise<string> => {
    writeFileSync(pki.path("node.toml"), toml);
    return JSON.stringify(origins(pki.path("node.toml"), [], () => {}));
  };
  for (const key of ["cluster.secret", "security.bootstrap_password"]) {
    expect(await show(`${key} = "${secret}"`)).not.toContain(secret);
    for (const value of [secret, `["${secret}"]`, `"${secret}`, `"${secret}"\n[server`])
      expect((await rejectionOf(show(`${key} = ${value}`))).message).not.toContain(secret);
  }
});

test("init: configs for other hosts are valid, and a second run overwrites nothing", async () => {
  const init = (...args: string[]) =>
    cli(["init", "--hosts", "a.example.com,10.0.0.2,fd00::3", ...args], {
      cwd: folder,
      env: { XDG_CONFIG_HOME: folder },
    });
  expect((await init()).err).toContain("add --tls");
  expect(await init("--tls")).toMatchObject({ code: 0 });
  expect((await init("--tls")).err).toContain("is not empty");
  const names = new Set<string | null>();
  for (const [i, host] of ["a.example.com", "10.0.0.2", "fd00::3"].entries()) {
    const copied = pki.path(`pyralog-cluster/node-${i + 1}`);
    const { server, security, cluster } = loadConfig({
      file: "/etc/pyralog/node.toml",
      set: [],
      env: {},
      readFile: (path) => readFileSync(path.replace("/etc/pyralog", copied), "utf8"),
      warn: (line) => expect.unreachable(line),
    });
    expect([server.advertised_peer_host, security.insecure_listeners]).toEqual([host, []]);
    expect(server.data_dir).toBe("/var/lib/pyralog");
    names.add(cluster.name);
  }
  const hosts = "a.example.com,10.0.0.2,fd00::3,d.example.com";
  expect(await init("--renew", "--hosts", hosts)).toMatchObject({ code: 0 });
  expect([...names]).toEqual([expect.stringMatching(/^pyralog-cluster-\w{6}$/)]);
  expect(readFileSync(pki.path("pyralog-cluster/node-4/node.toml"), "utf8")).toContain(
    `name = "${[...names].join()}"`,
  );
});

test("init: a single secured node starts, and its profile logs in", async () => {
  const options = { cwd: folder, env: { XDG_CONFIG_HOME: folder } };
  await cli(["init", "single", "--tls"], options);
  const address = `127.0.0.1:${freePort()}`;
  const ports = [
    `bind_addr=${address}`,
    `advertised_addr=${address}`,
    "http_addr=off",
    "peer_addr=127.0.0.1:0",
  ];
  const node = new RunningCli([
    "--config",
    pki.path("single/node-1/node.toml"),
    ...ports.flatMap((each) => ["--set", `server.${each}`]),
  ]);
  try {
    await until("the node is ready", () => node.err.includes("ready in"));
    expect(
      await cli(["topic", "create", "t", "--profile", "single", "-b", address], options),
    ).toMatchObject({ code: 0 });
  } finally {
    node.signal("SIGKILL");
    await node.waitForExit();
  }
});
