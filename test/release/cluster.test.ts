// Three nodes from what a release has for several: they become one cluster, which keeps records.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Type } from "@sinclair/typebox";
import { Value } from "@sinclair/typebox/value";
import { version } from "../../package.json" with { type: "json" };
import { removeScratchDir, scratchDir } from "../harness/child.ts";
import { needTool, root, run } from "../harness/tools.ts";
import { type Enclosed, Enclosure } from "../harness/enclosure.ts";
import { until } from "../harness/until.ts";
import { environmentOfImage } from "./image.ts";

const folder = scratchDir("three");
const name = `pyralog-v${version}-linux-${process.arch}`;
const unpacked = join(folder, name);
let place: Enclosure;

beforeAll(async () => {
  run(["tar", "xzf", join(root, "dist/release", `${name}.tar.gz`)], folder);
  place = await Enclosure.open(folder);
});

afterAll(() => {
  place?.close();
  removeScratchDir(folder);
});

/** All are ready, and the one that is asked knows the addresses of all. */
async function expectCluster(
  nodes: readonly Enclosed[],
  addresses: readonly string[],
  client: string,
): Promise<void> {
  await until("the nodes are ready", () => {
    for (const node of nodes) if (!node.running) throw new Error(node.text);
    return nodes.every(({ text }) => text.includes("ready in"));
  });
  await until("the node that is asked knows all", async () => {
    const { text } = await place.run(`${client} health`, unpacked);
    return addresses.every((address) => text.includes(address));
  });
  const made = await place.run(`${client} topic create tea --partitions 8`, unpacked);
  expect(made).toMatchObject({ code: 0 });
  const sent = await place.run(`echo green | ${client} produce tea`, unpacked);
  expect(sent).toMatchObject({ code: 0 });
  await until("every partition is led and copied", async () => {
    return (await place.run(`${client} health`, unpacked)).code === 0;
  });
}

async function stop(nodes: readonly Enclosed[]): Promise<void> {
  const ends = await Promise.all(nodes.map((node) => node.interrupt()));
  expect(ends.map(({ code }) => code)).toEqual(nodes.map(() => 0));
}

/** As `env` takes them. */
function words(settings: Readonly<Record<string, string>>): string {
  return Object.entries(settings)
    .map(([name, value]) => `'${name}=${value}'`)
    .join(" ");
}

test("release: the files of etc/cluster-3 make one cluster", async () => {
  const nodes = [1, 2, 3].map((node) =>
    place.start(`exec ./pyralog --config etc/cluster-3/${node}.toml`, unpacked),
  );
  const addresses = [1, 2, 3].map((node) => `${node} at 127.0.0.1:${9091 + node}`);
  await expectCluster(nodes, addresses, "./pyralog --bootstrap 127.0.0.1:9094");
  await stop(nodes);
});

const Compose = Type.Object({
  services: Type.Record(
    Type.String(),
    Type.Object({ environment: Type.Optional(Type.Record(Type.String(), Type.String())) }),
  ),
});

test("release: the containers of compose-cluster.yaml make one cluster", async () => {
  const text = readFileSync(join(root, "dist/release/compose-cluster.yaml"), "utf8");
  const { services } = Value.Parse(Compose, Bun.YAML.parse(text.replace(/\$\{\w+:-\}/g, "sesame")));
  const settings = Object.values(services).flatMap(({ environment }) =>
    environment === undefined ? [] : [environment],
  );
  const nodes = settings.map((each, i) => {
    const image = environmentOfImage().join(" ");
    const volume = `PYRALOG_SERVER_DATA_DIR=${folder}/volume-${i}`;
    return place.start(`exec env -i ${image} ${words(each)} ${volume} ./pyralog`, unpacked);
  });
  const addresses = [1, 2, 3].map((node) => `${node} at localhost:${9091 + node}`);
  for (const each of settings) {
    await until("the health check of the image is content", async () => {
      for (const node of nodes) if (!node.running) throw new Error(node.text);
      return (await place.run(`env -i ${words(each)} ./pyralog health`, unpacked)).code === 0;
    });
  }
  await expectCluster(nodes, addresses, "./pyralog --bootstrap localhost:9093");
  await stop(nodes);
});

const Resource = Type.Object({
  kind: Type.String(),
  data: Type.Optional(Type.Record(Type.String(), Type.String())),
  spec: Type.Optional(Type.Unknown()),
});

const Pods = Type.Object({
  replicas: Type.Number(),
  serviceName: Type.String(),
  template: Type.Object({
    spec: Type.Object({
      containers: Type.Tuple([
        Type.Object({
          env: Type.Array(
            Type.Object({ name: Type.String(), value: Type.Optional(Type.String()) }),
          ),
          ports: Type.Array(Type.Object({ name: Type.String(), containerPort: Type.Number() })),
          readinessProbe: Type.Object({
            httpGet: Type.Object({ path: Type.String(), port: Type.String() }),
          }),
        }),
      ]),
    }),
  }),
});

/** Each pod has a network of its own, and all know the names of all, as Kubernetes has it. */
const network = `set -e
mount -t tmpfs none /run
mount --bind hosts /etc/hosts
ip link add pods type bridge
ip address add 10.0.0.1/24 dev pods
ip link set pods up
for pod in 0 1 2 3; do
  ip netns add $pod
  ip link add pod$pod type veth peer name eth0 netns $pod
  ip link set pod$pod master pods up
  ip -n $pod address add 10.0.0.1$pod/24 dev eth0
  ip -n $pod link set eth0 up
  ip -n $pod link set lo up
done`;

test("release: the pods of share/k8s/pyralog.yaml make one cluster", async () => {
  const text = readFileSync(join(unpacked, "share/k8s/pyralog.yaml"), "utf8");
  const resources = Value.Parse(Type.Array(Resource), Bun.YAML.parse(text));
  const files = resources.find(({ kind }) => kind === "ConfigMap")?.data ?? {};
  writeFileSync(join(folder, "node.toml"), files["node.toml"] ?? "");
  const set = Value.Parse(Pods, resources.find(({ kind }) => kind === "StatefulSet")?.spec);
  const [container] = set.template.spec.containers;
  // One more than the list of peers names, as after `kubectl scale`.
  const pods = Array.from({ length: set.replicas + 1 }, (_, i) => {
    const name = `pyralog-${i}`;
    const short = `${name}.${set.serviceName}`;
    return { i, name, short, full: `${short}.tea.svc.cluster.local` };
  });
  const hosts = pods.map(
    ({ i, short, full }) => `10.0.0.1${i} ${full} ${short} ${short}.tea.svc\n`,
  );
  const names = `127.0.0.1 localhost\n${hosts.join("")}`;
  writeFileSync(join(folder, "hosts"), names);
  expect(await place.run(network)).toEqual({ code: 0, text: "" });

  const start = ({ i, name, full }: (typeof pods)[number]): Enclosed => {
    const given: Readonly<Record<string, string>> = {
      PYRALOG_SERVER_NODE_ID: `${i}`,
      PYRALOG_CLUSTER_SECRET: "sesame",
      POD_NAME: name,
      POD_NAMESPACE: "tea",
    };
    const settings = container.env.map(({ name: variable, value }) => {
      const its = value ?? given[variable];
      if (its === undefined) throw new Error(`nobody gives ${variable}`);
      return [variable, its.replace(/\$\((\w+)\)/g, (_, other: string) => given[other] ?? "")];
    });
    const image = environmentOfImage().join(" ");
    const volume = `PYRALOG_SERVER_DATA_DIR=${folder}/pod-${i}`;
    const node = `env -i ${image} ${words(Object.fromEntries(settings))} ${volume} ./pyralog`;
    const inside = `hostname ${full}; exec ${node} --config ../node.toml`;
    return place.start(`exec ip netns exec ${i} unshare --uts sh -c "${inside}"`, unpacked);
  };
  const nodes = pods.map(start);
  const addresses = pods.map(({ i, short }) => `${i} at ${short}.tea.svc:9092`);
  await expectCluster(nodes, addresses, "./pyralog --bootstrap pyralog-2.pyralog:9092");

  const { path, port } = container.readinessProbe.httpGet;
  const number = container.ports.find(({ name }) => name === port)?.containerPort;
  needTool("curl", "curl");
  const probe = `curl --silent --show-error --fail http://pyralog-1.pyralog:${number}${path}`;
  expect(await place.run(probe)).toEqual({ code: 0, text: '{"status":"ready"}' });
  for (const node of nodes) expect(node.text).not.toContain("is no setting");
  await stop(nodes.splice(1, 1));

  // It comes back as Kubernetes does it: with another address.
  writeFileSync(join(folder, "hosts"), names.replace("10.0.0.11 ", "10.0.0.21 "));
  const move = "ip -n 1 address flush dev eth0 && ip -n 1 address add 10.0.0.21/24 dev eth0";
  expect(await place.run(move)).toEqual({ code: 0, text: "" });
  nodes.push(...pods.slice(1, 2).map(start));
  await until("the node is back", () => nodes.every(({ text }) => text.includes("ready in")));
  await stop(nodes);
});
