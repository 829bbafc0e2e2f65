// `bun test/release/pods.ts SCENARIO` runs the chart's pods in namespaces, with a producer. It fails if
// a record is lost, repeated or reordered, or a write waits for over 10 s. It needs root. These scenarios
// are the ones that kubernetes/main.ts does not cover:
//
//   updates   three rolling updates with reused addresses and stale DNS
//   ipv6      one such update, on a network without IPv4
//   open      pods without TLS and logins, which check the host name of each HTTP request
//   staging   one pod that requires client certificates, and then grows to three

import { deepEqual, ok } from "node:assert/strict";
import { Client } from "../../src/client/client.ts";
import { exitOnSignals, scratchDir } from "../harness/process/child.ts";
import { rejectionOf } from "../harness/rejection.ts";
import { createAuthority, issueCertificate } from "../harness/servers/pki.ts";
import { needRoot } from "../harness/tier.ts";
import { until } from "../harness/until.ts";
import { needPrometheus, Prometheus } from "../harness/tools/monitoring.ts";
import { needTool } from "../harness/tools/tools.ts";
import { needHelm } from "./helm.ts";
import { verifyWrites, writeDuring } from "./numbered_writes.ts";
import { clientHost, domain, PodNetwork } from "./pod_network.ts";

/** How long the old address of a pod stays in the DNS caches of the clients and the other pods. */
const staleMs = { client: 5000, pods: [2000, 12_000] };
const valuesByScenario: Readonly<Record<string, string>> = {
  updates: "replicas=3",
  ipv6: "ipv6=true",
  open: "tls.enabled=false,insecureListeners={kafka,http,peer},allowedHosts={logs.example}",
  staging: "replicas=1,authentication={mTLS},tls.clientCaSecret=ca,superUsers={User:CN=app}",
};

exitOnSignals();
const [scenario = "", folder] = process.argv.slice(2);
const values = valuesByScenario[scenario] ?? "";
ok(values !== "", `the scenarios are ${Object.keys(valuesByScenario).join(", ")}`);
if (folder === undefined) {
  needRoot("create namespaces");
  needTool("ip", "iproute2");
  needHelm();
  if (scenario === "open") needPrometheus("prometheus");
  const enclose = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--mount"];
  const { exited } = Bun.spawn([...enclose, ...process.argv, scratchDir("pods")], {
    env: { ...process.env, NO_PROXY: "*", no_proxy: "*" },
    stdio: ["ignore", "inherit", "inherit"],
  });
  process.exit(await exited);
}

const network = await PodNetwork.create(folder, scenario === "ipv6");
const authority = await createAuthority();
const secret = crypto.randomUUID();
const password = crypto.randomUUID();
const login =
  scenario === "open"
    ? {}
    : scenario === "staging"
      ? { tls: { ca: authority.cert, ...(await issueCertificate(authority, "CN=app", ["app"])) } }
      : ({
          tls: { ca: authority.cert },
          sasl: { mechanism: "SCRAM-SHA-256", username: "admin", password },
        } as const);
const addressOf = (pod: number): string => `pyralog-${pod}.${domain}:9092`;
/** The address that the last deleted pod has released. */
let freeHost = 5;
const previousHosts = new Map<number, number>();

async function writeSecret(): Promise<void> {
  const { cert, key } = await issueCertificate(authority, "CN=node", [`*.${domain}`], 1);
  network.setSecret({
    "tls.crt": cert,
    "tls.key": key,
    "ca.crt": authority.cert,
    secret,
    "admin.password": password,
  });
}

/** Each pod gets the address of the one before it, which its own DNS cache still has for that one. */
async function rollingUpdate(): Promise<void> {
  for (const pod of [2, 1, 0]) {
    const host = freeHost;
    const old = network.pod(pod).host;
    await network.stop(pod);
    freeHost = old;
    previousHosts.set(pod, old);
    network.cache(clientHost, pod, old, staleMs.client);
    for (const [other, previous] of previousHosts)
      network.cache(host, other, previous, staleMs.client);
    for (const [i, ms] of staleMs.pods.entries())
      network.cache(network.pod((pod + 1 + i) % 3).host, pod, old, ms);
    await network.start(pod, host, values);
    await network.whenReady();
    console.log(`pod ${pod} has moved from address ${old} to ${host}`);
  }
  ok(network.staleResponseCount > 0, "DNS was stale");
}

async function grow(): Promise<void> {
  await using anonymous = new Client({
    bootstrap: [addressOf(0)],
    tls: { ca: authority.cert },
    retryMs: 1000,
  });
  await rejectionOf(anonymous.admin.createTopic({ name: "denied", partitions: 1 }));
  for (const pod of [1, 2]) await network.start(pod, 2 + pod, `${values},replicas=3`);
  await network.whenReady();
  await using client = new Client({ bootstrap: [addressOf(2)], ...login });
  await client.admin.createTopic({ name: "wide", partitions: 1, replicas: 3 });
}

/** The Services have no addresses here, so their names are only in the `Host` header. */
async function checkHostNames(): Promise<void> {
  const statusOf = async (host: string): Promise<[string, number]> => [
    host,
    (await fetch("http://10.0.0.2:8080/v1/topics", { headers: { host: `${host}:8080` } })).status,
  ];
  for (const name of ["pyralog", "pyralog-clients", "pyralog-0.pyralog"])
    for (const suffix of ["", ".logs", ".logs.svc", ".logs.svc.cluster.local"])
      deepEqual(await statusOf(name + suffix), [name + suffix, 200]);
  deepEqual(await statusOf("logs.example"), ["logs.example", 200]);
  deepEqual(await statusOf("rebound.example"), ["rebound.example", 403]);
  // A ServiceMonitor makes Prometheus use the pod's IP address.
  const targets = ["10.0.0.2:8080", `pyralog-1.${domain}.cluster.local:8080`];
  await using prometheus = await Prometheus.start(targets);
  await until("both are scraped", async () => (await prometheus.query("up == 1")).length === 2);
  await network.stop(2);
}

try {
  await writeSecret();
  for (const pod of scenario === "staging" ? [0] : [0, 1, 2])
    await network.start(
      pod,
      2 + pod,
      values,
      scenario === "open" ? "--set-json authentication=[]" : "",
    );
  await network.whenReady();
  await using client = new Client({
    bootstrap: Array.from(network.pods.keys(), addressOf),
    ...login,
  });
  const sent = await writeDuring(client, async () => {
    if (scenario === "staging") return grow();
    if (scenario === "open") return checkHostNames();
    if (scenario === "ipv6") return rollingUpdate();
    for (let round = 0; round < 3; round += 1) await rollingUpdate();
  });
  await verifyWrites(client, sent);
} catch (error) {
  console.error(error);
  process.exitCode = 1;
}
for (const [pod, { child }] of network.pods)
  for (const line of child.log().split("\n"))
    if (process.exitCode === 1 || /"level":"(warn|error)"/.test(line))
      console.log(`pod ${pod}: ${line}`);
process.exit();
