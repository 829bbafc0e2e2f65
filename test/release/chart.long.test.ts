// Renders the Helm chart with Helm. By default it must match share/k8s/pyralog.yaml, which
// cluster.test.ts runs.

import { afterAll, expect, test } from "bun:test";
import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { root, run } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { ControlPlane } from "./control_plane.ts";
import { needHelm } from "./helm.ts";

const testMsMax = 300_000;
const folder = scratchDir("chart");
const unpacked = join(folder, `pyralog-v${version}-linux-${process.arch}`);
const chart = join(unpacked, "share/helm/pyralog");
run(
  ["tar", "xzf", join(root, "dist/release", `pyralog-v${version}-linux-${process.arch}.tar.gz`)],
  folder,
);
afterAll(async () => {
  await (await started)?.[Symbol.asyncDispose]();
  removeScratchDir(folder);
});

interface HelmResult {
  readonly code: number | null;
  readonly text: string;
}

/** Runs Helm with its state in the test's folder. */
function runHelm(...command: readonly string[]): HelmResult {
  const env = { ...process.env, HOME: folder };
  const done = Bun.spawnSync([needHelm(), ...command], { env, stdout: "pipe", stderr: "pipe" });
  return { code: done.exitCode, text: `${done.stdout.toString()}${done.stderr.toString()}` };
}

function render(...values: readonly string[]): readonly unknown[] {
  const { code, text } = runHelm("template", "pyralog", chart, ...values);
  if (code !== 0) throw new Error(text);
  return resourcesOf(text);
}

function resourcesOf(text: string): readonly unknown[] {
  return [Bun.YAML.parse(text)].flat();
}

test(
  "release: the Helm chart passes Helm's lint, and a typo does not",
  () => {
    expect(runHelm("lint", "--strict", chart)).toMatchObject({ code: 0 });
    const typos = [
      ["templates/nodes.yaml", ".Values.storage.size", ".Values.storge.size"],
      ["templates/network.yaml", "  clusterIP: None", " clusterIP: None"],
      ["values.yaml", "replicas: 3", "replcias: 3"],
    ] as const;
    for (const [i, [file, right, wrong]] of typos.entries()) {
      const copy = join(folder, `typo-${i}`, "pyralog");
      mkdirSync(copy, { recursive: true });
      cpSync(chart, copy, { recursive: true });
      const text = readFileSync(join(copy, file), "utf8");
      expect(text).toContain(right);
      writeFileSync(join(copy, file), text.replace(right, wrong));
      expect(runHelm("lint", "--strict", copy)).toMatchObject({ code: 1 });
    }
  },
  testMsMax,
);

test(
  "release: the Helm chart renders the same resources as share/k8s/pyralog.yaml",
  () => {
    const plain = readFileSync(join(unpacked, "share/k8s/pyralog.yaml"), "utf8");
    const resources = resourcesOf(plain);
    const checksum = /,"annotations":\{"checksum\/configuration":"\w+"\}/;
    const isHelmLabel = (key: string) => /\/(instance|managed-by|chart)$/.test(key);
    const text = JSON.stringify(render(), (key, value: unknown) =>
      isHelmLabel(key) ? undefined : value,
    );
    const rendered: unknown[] = JSON.parse(text.replace(checksum, ""));
    expect(rendered).toHaveLength(resources.length);
    for (const each of rendered) expect(resources).toContainEqual(each);
  },
  testMsMax,
);

test(
  "release: tls.secret mounts another certificate",
  () => {
    const text = JSON.stringify(render("--set", "tls.secret=certificate,replicas=5"));
    expect(text.match(/"httpGet":\{[^}]*"scheme":"HTTPS"\}/g)).toHaveLength(4);
    expect(text).toContain('"secretName":"certificate"');
    expect(text).toContain('cert = \\"/etc/pyralog-tls/tls.crt\\"');
    expect(text).toContain('"mountPath":"/etc/pyralog-tls"');
    expect(text).toContain('"replicas":5');
  },
  testMsMax,
);

test(
  "release: the chart runs without TLS or logins only if insecureListeners says so",
  () => {
    const open = ["--set", "tls.enabled=false", "--set-json", "authentication=[]"];
    expect(() => render(...open)).toThrow("set insecureListeners={kafka,http,peer}");
    expect(() => render(...open.slice(2), "--set", "external.host=h")).toThrow(
      "{kafka,http,external}",
    );
    const text = JSON.stringify(render(...open, "--set", "insecureListeners={kafka,http,peer}"));
    expect(text).not.toMatch(/HTTPS|pyralog-tls|admin\.password/);
  },
  testMsMax,
);

test(
  "release: the chart rejects values with which no pod could start",
  () => {
    for (const [values, message] of [
      ["replicas=2", "at least 3"],
      ["authentication={mTLS}", "client certificates need"],
      ["tls.clientCaSecret=ca", "client certificates need"],
      ["external.host=a,external.domain=b", "set either"],
      ["external.host=a,replicas=11", "at most 10"],
      ["replicas=4,drainedPod=3", "set drainedPod=0"],
    ] as const)
      expect(() => render("--set", values)).toThrow(message);
    expect(() => render("--set-string", "configuration=[server]")).toThrow("section [server]");
  },
  testMsMax,
);

test(
  "release: external.host gives each pod a node port and advertises it",
  () => {
    const text = JSON.stringify(render("--set", "external.host=localhost"));
    expect(text).toContain('"localhost:3009$(PYRALOG_SERVER_NODE_ID)"');
    for (const pod of [0, 1, 2])
      expect(text).toContain(
        `"pyralog-${pod}"},"ports":[{"name":"external","port":9094,"nodePort":3009${pod}}`,
      );
  },
  testMsMax,
);

test(
  "release: nodesPerPod gives each node its own node port, and optionally its own volume",
  () => {
    const values = "nodesPerPod=3,external.host=localhost";
    const shared = JSON.stringify(render("--set", values));
    expect(shared).toContain("\\nnodes = 3\\n");
    expect(shared).toContain('{"name":"external-2","port":9114,"nodePort":30111}');
    expect(shared).not.toContain("data-1");
    const own = JSON.stringify(render("--set", `${values},storage.volumePerNode=true`));
    expect(own).toContain('dirs = [\\"/var/lib/pyralog-1\\",\\"/var/lib/pyralog-2\\",]');
    expect(own).toContain('{"name":"data-2","mountPath":"/var/lib/pyralog-2"}');
    expect(own.match(/"accessModes"/g)).toHaveLength(3);
  },
  testMsMax,
);

function renderKind(kind: string, ...values: readonly string[]): readonly unknown[] {
  return render(...values).filter((each) => (each as { kind: string }).kind === kind);
}

test(
  "release: a change to node.toml restarts the pods, and a change to a Service or replaceNode does not",
  () => {
    const before = renderKind("StatefulSet");
    for (const value of ["configuration=[kafka]", "memoryLimit=1GiB", "superUsers={User:root}"])
      expect(renderKind("StatefulSet", "--set", value)).not.toEqual(before);
    for (const value of ["serviceAnnotations.a=b", "storage.replaceNode=false"])
      expect(renderKind("StatefulSet", "--set", value)).toEqual(before);
    expect(JSON.stringify(render("--set", "memoryLimit=1GiB"))).toContain(
      '\\nmemory_limit = \\"1GiB\\"\\n',
    );
  },
  testMsMax,
);

test(
  "release: the ServiceMonitor scrapes each pod once, with TLS and a login",
  () => {
    expect(() => render("--set", "serviceMonitor.enabled=true")).toThrow("serviceMonitor.secret");
    const values = ["--set", "serviceMonitor.enabled=true,serviceMonitor.secret=login"];
    const labels = { "app.kubernetes.io/name": "pyralog", "app.kubernetes.io/component": "nodes" };
    const endpoint = {
      port: "http",
      relabelings: [{ targetLabel: "job", replacement: "default/pyralog" }],
      scheme: "https",
      tlsConfig: { serverName: "pyralog-clients", ca: { secret: { name: "pyralog" } } },
      basicAuth: { password: { name: "login", key: "password" } },
    };
    expect(renderKind("ServiceMonitor", ...values)).toMatchObject([
      { spec: { selector: { matchLabels: labels }, endpoints: [endpoint] } },
    ]);
    const selected = renderKind("Service", ...values).filter((each) =>
      Bun.deepMatch({ metadata: { labels } }, each as object),
    );
    expect(selected).toMatchObject([{ spec: { clusterIP: "None" } }]);
  },
  testMsMax,
);

test(
  "release: the workflow packages a chart that uses the published image",
  () => {
    const workflow = readFileSync(join(root, ".github/workflows/release.yml"), "utf8");
    const { jobs } = Bun.YAML.parse(workflow) as {
      jobs: { image: { steps: { id?: string; run: string }[] } };
    };
    const script = jobs.image.steps.find(({ id }) => id === "chart")?.run ?? "";
    const setup = `ln -s ${root}/dist .; helm() { ${needHelm()} "$@"; }; GITHUB_REPOSITORY=Owner/Name`;
    run(["bash", "-ec", `${setup}; ${script.replace("x64", process.arch)}`], folder);
    const { text } = runHelm("template", "pyralog", join(folder, `pyralog-${version}.tgz`));
    expect(text).toContain(`image: ghcr.io/owner/name:${version}\n`);
  },
  testMsMax,
);

/** Values, and what the JSON of the resources then contains. The API server validates each too. */
const options: readonly (readonly [values: string, ...expected: string[]])[] = [
  [
    "nameOverride=log",
    '"serviceName":"pyralog-log"',
    "pyralog-log-2.pyralog-log.$(POD_NAMESPACE).svc:7070",
  ],
  ["fullnameOverride=log", '"name":"log-clients"', '"secretName":"log"'],
  [
    "replicas=1",
    '"pyralog-0.pyralog.$(POD_NAMESPACE).svc:7070"',
    'REPLICATION_FACTOR","value":"1"',
  ],
  ["storage.replaceNode=false", "replace_node = false"],
  [
    "podSecurityContext.runAsUser=7,securityContext.runAsGroup=8",
    '"runAsUser":7',
    '"runAsGroup":8',
  ],
  [
    "extraVolumes[0].name=x,extraVolumes[0].configMap.name=c,extraVolumeMounts[0].name=x,extraVolumeMounts[0].mountPath=/x",
    '{"configMap":{"name":"c"},"name":"x"}',
    '{"mountPath":"/x","name":"x"}',
  ],
  [
    "authentication={mTLS,SCRAM-SHA-512},tls.clientCaSecret=ca",
    '"secretName":"ca"',
    "/etc/pyralog-client-ca/ca.crt",
    'HTTP_AUTHENTICATION","value":"SCRAM-SHA-512"',
  ],
  [
    "external.domain=example.com,external.annotations.a=b,external.loadBalancerSourceRanges={192.0.2.0/24},nodesPerPod=2",
    '{"a":"b","external-dns.alpha.kubernetes.io/hostname":"pyralog-2.example.com","external-dns.kubernetes.io/hostname":"pyralog-2.example.com"}',
    '"type":"LoadBalancer","loadBalancerSourceRanges":["192.0.2.0/24"]',
    '{"name":"external-1","port":9104}',
    '"$(POD_NAME).example.com:9094"',
  ],
  [
    "ipv6=true,external.host=2001:db8::1,external.firstNodePort=31000",
    ...[7070, 8080, 9092, 9094].map((port) => `[::]:${port}`),
    "[2001:db8::1]:3100$",
    "PreferDualStack",
  ],
];

for (const [values, ...expected] of options)
  test(
    `release: the chart renders ${values}`,
    () => {
      const text = JSON.stringify(render("--set", values));
      for (const part of expected) expect(text).toContain(part);
    },
    testMsMax,
  );

test(
  "release: on OpenShift, the pods have no fixed user or group",
  () => {
    const text = JSON.stringify(render("--api-versions", "security.openshift.io/v1"));
    expect(text).not.toMatch(/"(runAsUser|runAsGroup|fsGroup)"/);
    expect(text).toContain('"runAsNonRoot":true');
  },
  testMsMax,
);

test(
  "release: the PrometheusRule has the shipped alerts",
  () => {
    const spec = Bun.YAML.parse(
      readFileSync(join(unpacked, "share/monitoring/alerts.yaml"), "utf8"),
    );
    const values = "prometheusRule.enabled=true,prometheusRule.labels.team=logs";
    expect(renderKind("PrometheusRule", "--set", values)).toMatchObject([
      { metadata: { labels: { team: "logs" } }, spec },
    ]);
  },
  testMsMax,
);

/** Writes the chart of an application that depends on this one, and returns its folder. */
function writeParentChart(): string {
  const parent = join(folder, "shop");
  cpSync(chart, join(parent, "charts/pyralog"), { recursive: true });
  const dependencies = [{ name: "pyralog", version, condition: "pyralog.enabled" }];
  writeFileSync(
    join(parent, "Chart.yaml"),
    JSON.stringify({ apiVersion: "v2", name: "shop", version, dependencies }),
  );
  return parent;
}

test(
  "release: as a dependency, the chart leaves the release name to the application",
  () => {
    const { text } = runHelm(
      "template",
      "shop",
      writeParentChart(),
      "--set",
      "pyralog.enabled=true",
    );
    expect(text).toContain("serviceName: shop-pyralog\n");
    expect(text).not.toContain("name: shop\n");
  },
  testMsMax,
);

let started: Promise<ControlPlane> | null = null;
const controlPlane = () => (started ??= ControlPlane.start(folder));

/** Installs or upgrades a release in a namespace of its own. */
async function install(namespace: string, ...command: readonly string[]): Promise<HelmResult> {
  const { kubeconfig } = await controlPlane();
  return runHelm(
    "upgrade",
    "--install",
    ...command,
    "--kubeconfig",
    kubeconfig,
    "--create-namespace",
    "-n",
    namespace,
  );
}

interface Pod {
  readonly metadata: { readonly labels: Readonly<Record<string, string>> };
  readonly spec: { readonly nodeName?: string };
}

test("release: Kubernetes admits the pods and gives each a different zone", async () => {
  const plane = await controlPlane();
  const zoneLabel = "topology.kubernetes.io/zone";
  const labels = { "pod-security.kubernetes.io/enforce": "restricted" };
  await plane.create("/api/v1/namespaces", { metadata: { name: "logs", labels } });
  // Without the spreading, the pods would go to the large machines of zone a.
  for (const name of ["a1", "a2", "a3", "b1", "c1", "d1"]) {
    const pool = name === "d1" ? "other" : "logs";
    const capacity = { cpu: name.startsWith("a") ? "64" : "2", memory: "64Gi", pods: "10" };
    await plane.create("/api/v1/nodes", {
      metadata: { name, labels: { [zoneLabel]: name[0], "kubernetes.io/hostname": name, pool } },
      spec: { taints: [{ key: "dedicated", effect: "NoSchedule" }] },
      status: { capacity },
    });
    await plane.create("/api/v1/persistentvolumes", {
      metadata: { name },
      spec: {
        capacity: { storage: "100Gi" },
        accessModes: ["ReadWriteOnce"],
        hostPath: { path: "/data" },
      },
    });
  }
  const settings = {
    nodeSelector: { pool: "logs" },
    tolerations: [{ key: "dedicated", operator: "Exists" }],
    imagePullSecrets: [{ name: "registry" }],
  };
  const values = join(folder, "values.json");
  writeFileSync(
    values,
    JSON.stringify({
      ...settings,
      podAnnotations: { team: "logs" },
      serviceAccount: { annotations: { role: "bucket" } },
      env: [{ name: "AWS_REGION", value: "north" }],
      external: { host: "localhost" },
    }),
  );
  const apply = (...more: string[]) =>
    runHelm(
      ...["upgrade", "--install", "pyralog", chart, "--values", values, ...more],
      ...["--kubeconfig", plane.kubeconfig, "--namespace", "logs"],
    );
  expect(apply()).toMatchObject({ code: 0 });

  let pods: readonly Pod[] = [];
  await until("three pods are scheduled", async () => {
    pods = (await plane.get<{ items: Pod[] }>("/api/v1/namespaces/logs/pods")).items;
    return pods.filter(({ spec }) => spec.nodeName !== undefined).length === 3;
  });
  expect(pods.map(({ metadata }) => metadata.labels[zoneLabel]).sort()).toEqual(["a", "b", "c"]);
  const rack = {
    name: "PYRALOG_KAFKA_BROKER_RACK",
    valueFrom: { fieldRef: { apiVersion: "v1", fieldPath: `metadata.labels['${zoneLabel}']` } },
  };
  expect(pods[0]).toMatchObject({
    metadata: { annotations: { team: "logs" } },
    spec: {
      serviceAccountName: "pyralog",
      imagePullSecrets: settings.imagePullSecrets,
      containers: [{ env: expect.arrayContaining([rack, { name: "AWS_REGION", value: "north" }]) }],
    },
  });

  expect(apply("--set", "configuration=[kafka]")).toMatchObject({ code: 0 });
  await until("the StatefulSet starts a rolling update", async () => {
    const { status } = await plane.get<{ status: Record<string, unknown> }>(
      "/apis/apps/v1/namespaces/logs/statefulsets/pyralog",
    );
    return status["updateRevision"] !== status["currentRevision"];
  });
}, 600_000);

test("release: Kubernetes accepts each option and the longest names, and creates the pods", async () => {
  const plane = await controlPlane();
  const releases = [
    ...options.map(([values], i) => [`option-${i}`, "pyralog", "--set", values] as const),
    ["n".repeat(63), "r".repeat(53), "--set", "external.domain=example.com,replicas=11"] as const,
  ];
  for (const [namespace, name, ...values] of releases) {
    expect(await install(namespace, name, chart, ...values)).toMatchObject({ code: 0 });
    await until(`${namespace} has pods`, async () => {
      const { items } = await plane.get<{ items: Pod[] }>(`/api/v1/namespaces/${namespace}/pods`);
      return items.length > 0;
    });
  }
}, 600_000);

test("release: a dependency that has the release's name keeps it, and so its volumes", async () => {
  const command = ["shop", writeParentChart(), "--reset-values"];
  expect(await install("shop", ...command, "--set", "pyralog.fullnameOverride=shop")).toMatchObject(
    { code: 0 },
  );
  expect(await install("shop", ...command)).toMatchObject({ code: 0 });
  expect(
    await (await controlPlane()).get<object>("/apis/apps/v1/namespaces/shop/statefulsets"),
  ).toMatchObject({ items: [{ metadata: { name: "shop" } }] });
}, 600_000);

test("release: an upgrade removes only one pod, and only if its drain is confirmed", async () => {
  const scale = (values: string) =>
    install("scale", "pyralog", chart, "--set", `nodesPerPod=2,${values}`);
  const rejection = (part: string) => ({ code: 1, text: expect.stringContaining(part) });
  expect(await scale("replicas=5")).toMatchObject({ code: 0 });
  expect(await scale("replicas=4")).toEqual(rejection("drain 4\n  pyralog cluster drain 1004\n"));
  expect(await scale("replicas=3,drainedPod=4")).toEqual(rejection("replicas=4,drainedPod=4"));
  expect(await scale("replicas=4,drainedPod=4")).toMatchObject({ code: 0 });
  expect(await scale("replicas=3,drainedPod=4")).toEqual(rejection("pyralog cluster drain 3"));
  expect(await scale("replicas=1,drainedPod=3")).toEqual(rejection("cannot shrink to one"));
}, 600_000);

test("release: on EKS without a default storage class, the chart selects the only one or asks", async () => {
  const plane = await controlPlane();
  const addClass = (name: string, annotations = {}) =>
    plane.create("/apis/storage.k8s.io/v1/storageclasses", {
      metadata: { name, annotations },
      provisioner: "ebs.csi.aws.com",
    });
  // The API server's version lacks the suffix of EKS, so this copy takes any version for one of EKS.
  const eks = join(folder, "eks", "pyralog");
  cpSync(chart, eks, { recursive: true });
  const helpers = join(eks, "templates/_helpers.tpl");
  writeFileSync(helpers, readFileSync(helpers, "utf8").replace('"-eks-"', '"v"'));
  const renderOn = (path: string, namespace = "eks") =>
    runHelm(
      "template",
      "pyralog",
      path,
      "--dry-run=server",
      "--kubeconfig",
      plane.kubeconfig,
      "-n",
      namespace,
    ).text;
  await addClass("gp2");
  expect(renderOn(eks)).toContain("storageClassName: gp2");
  expect(renderOn(chart)).not.toContain("storageClassName");
  const installed = await install("eks-old", "pyralog", chart, "--set", "storage.class=gp2");
  expect(installed).toMatchObject({ code: 0 });
  await addClass("gp3");
  expect(renderOn(eks)).toContain("set storage.class to one of gp2, gp3");
  await addClass("io2", { "storageclass.kubernetes.io/is-default-class": "true" });
  expect(renderOn(eks)).toContain("volumeClaimTemplates");
  expect(renderOn(eks)).not.toContain("storageClassName");
  expect(renderOn(eks, "eks-old")).toContain("storageClassName: gp2");
}, 600_000);
