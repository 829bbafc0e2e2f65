// Runs the pods of the rendered Helm chart without Kubernetes. Each has its own network namespace, host
// name and volumes, and uses the name server of this module, whose results can be stale. The calling
// process must have network and mount namespaces of its own.

import { equal } from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { copyChart } from "../../release/archive/packaging.ts";
import { formatAddress } from "../../src/base/address.ts";
import { Child, output } from "../harness/process/child.ts";
import { nodeCommand } from "../harness/servers/pyralog.ts";
import { until } from "../harness/until.ts";
import { needHelm } from "./helm.ts";
import { environmentOfImage } from "./image.ts";

interface Probe {
  readonly httpGet: { readonly path: string; readonly scheme?: string };
}

interface Container {
  readonly args: readonly string[];
  readonly env: readonly {
    name: string;
    value?: string;
    valueFrom?: { fieldRef: { fieldPath: string } };
  }[];
  readonly volumeMounts: readonly { name: string; mountPath: string }[];
  readonly readinessProbe: Probe;
  readonly lifecycle: { readonly preStop: Probe };
}

interface Resource {
  readonly data?: { readonly "node.toml": string };
  readonly spec?: { readonly template?: { readonly spec: { readonly containers: Container[] } } };
}

/** A host is the last digit of an IP address. This one has the name server and the clients. */
export const clientHost = 1;
export const domain = "pyralog.logs.svc";

export class PodNetwork {
  /** By ordinal. A stopped pod keeps its entry, and its name. */
  readonly pods = new Map<number, { host: number; child: Child; container: Container }>();
  staleResponseCount = 0;
  readonly #folder: string;
  readonly #isIpv6: boolean;
  readonly #stale: { from: number; pod: number; host: number; until: number }[] = [];

  private constructor(folder: string, isIpv6: boolean) {
    this.#folder = folder;
    this.#isIpv6 = isIpv6;
  }

  static async create(folder: string, isIpv6: boolean): Promise<PodNetwork> {
    const network = new PodNetwork(folder, isIpv6);
    const hostname = network.#ipOf(clientHost);
    copyChart(join(folder, "chart"));
    await network.#shell(`
      mkdir -p etc/pyralog{,-secret,-tls,-client-ca} secret
      echo "hosts: files dns" > etc/nsswitch.conf
      printf '%s\\n' "nameserver ${hostname}" "options ndots:5" \\
        "search logs.svc.cluster.local svc.cluster.local cluster.local" > etc/resolv.conf
      mount -t overlay -o lowerdir=$PWD/etc:/etc none /etc; mount -t tmpfs none /run
      ip link set lo up; ip link add pods address 02:00:00:00:00:01 up type bridge mcast_snooping 0
      ip address add dev pods ${network.#subnetOf(clientHost)}`);
    await Bun.udpSocket({
      hostname,
      port: 53,
      socket: {
        data: (socket, query, port, ip) => void socket.send(network.#resolve(query, ip), port, ip),
        // The pod that sent the query has been deleted.
        error: () => {},
      },
    });
    return network;
  }

  #shell(script: string): Promise<string> {
    return output(["bash", "-ec", script], { cwd: this.#folder });
  }

  #ipOf(host: number): string {
    return `${this.#isIpv6 ? "fd00::" : "10.0.0."}${host}`;
  }

  #subnetOf(host: number): string {
    return `${this.#ipOf(host)}/${this.#isIpv6 ? "64 nodad" : "24"}`;
  }

  /** For this long, lookups of the pod from one host return another host. */
  cache(from: number, pod: number, host: number, ms: number): void {
    this.#stale.push({ from, pod, host, until: performance.now() + ms });
  }

  /** Source: RFC 1035, section 4.1. */
  #resolve(query: Buffer, source: string): Buffer {
    const nameEnd = query.indexOf(0, 12);
    const name = query.toString("latin1", 13, nameEnd).replace(/[^\w-]/g, ".");
    const pod = Number(new RegExp(`^pyralog-(\\d).${domain}.cluster.local$`).exec(name)?.[1]);
    const stale = this.#stale.findLast(
      (each) =>
        this.#ipOf(each.from) === source && each.pod === pod && performance.now() < each.until,
    );
    const host = (stale ?? this.pods.get(pod))?.host;
    const response = Buffer.from(query.subarray(0, nameEnd + 5)).fill(0, 6, 12);
    response.writeUInt16BE(host === undefined ? 0x8583 : 0x8580, 2);
    const type = this.#isIpv6 ? 28 : 1;
    if (host === undefined || query.readUInt16BE(nameEnd + 1) !== type) return response;
    if (stale !== undefined) this.staleResponseCount += 1;
    response.writeUInt16BE(1, 6);
    const ip = this.#isIpv6 ? [0xfd, ...new Uint8Array(14), host] : [10, 0, 0, host];
    return Buffer.from([...response, 0xc0, 12, 0, type, 0, 1, 0, 0, 0, 5, 0, ip.length, ...ip]);
  }

  /** Writes the files of every Secret. */
  setSecret(files: Readonly<Record<string, string>>): void {
    for (const [name, text] of Object.entries(files))
      writeFileSync(join(this.#folder, "secret", name), text);
  }

  /** Starts the pod with the volume that it had before. `values` is for Helm's `--set`. */
  async start(pod: number, host: number, values: string, flags = ""): Promise<void> {
    const helm = `HOME=$PWD ${needHelm()} template pyralog chart -n logs --set '${values}' ${flags}`;
    const resources = Bun.YAML.parse(await this.#shell(helm)) as Resource[];
    const [container] = resources.flatMap(({ spec }) => spec?.template?.spec.containers ?? []);
    const [config] = resources.flatMap(({ data }) => data?.["node.toml"] ?? []);
    if (container === undefined || config === undefined) throw new Error("the chart has no pod");
    await Bun.write(join(this.#folder, `config-${pod}/node.toml`), config);
    // The MAC address follows the IP address, so that no neighbor cache is stale.
    await this.#shell(`
      mkdir -p data-${pod}; ip netns add ${pod}
      ip link add pod${pod} type veth peer name eth0 address 02:00:00:00:00:0${host} netns ${pod}
      ip link set pod${pod} master pods up; ip -n ${pod} link set lo up; ip -n ${pod} link set eth0 up
      ip -n ${pod} address add dev eth0 ${this.#subnetOf(host)}`);
    const mounts = container.volumeMounts.map(
      ({ name, mountPath }) =>
        `mount --bind ${["data", "config"].includes(name) ? `${name}-${pod}` : "secret"} ${mountPath}`,
    );
    const script = `hostname pyralog-${pod}; mount -t tmpfs none /var/lib; mkdir /var/lib/pyralog
      ${mounts.join("; ")}; exec env -i "$@"`;
    const child = new Child({
      command: [
        ...["nsenter", `--net=/run/netns/${pod}`, "unshare", "-um", "sh", "-ec", script, "pod"],
        ...[...environmentOf(container, pod), ...nodeCommand(), ...container.args],
      ],
      cwd: this.#folder,
      logPath: join(this.#folder, `pod-${pod}.log`),
    });
    this.pods.set(pod, { host, child, container });
  }

  pod(ordinal: number) {
    const pod = this.pods.get(ordinal);
    if (pod === undefined) throw new Error(`pod ${ordinal} has never started`);
    return pod;
  }

  #probe(host: number, { httpGet }: Probe): Promise<boolean> {
    const url = `${httpGet.scheme ?? "HTTP"}://${formatAddress({ host: this.#ipOf(host), port: 8080 })}${httpGet.path}`;
    const response = fetch(url, { keepalive: false, tls: { rejectUnauthorized: false } });
    return response.then(
      ({ ok }) => ok,
      () => false,
    );
  }

  async whenReady(): Promise<void> {
    for (const [pod, { host, child, container }] of this.pods)
      await until(`pod ${pod} is ready`, () => {
        if (!child.running) throw new Error(`pod ${pod} has exited`);
        return this.#probe(host, container.readinessProbe);
      });
  }

  /** Deletes the pod. Fails unless its preStop hook succeeds and it exits cleanly. */
  async stop(pod: number): Promise<void> {
    const { host, child, container } = this.pod(pod);
    equal(await this.#probe(host, container.lifecycle.preStop), true, `preStop of pod ${pod}`);
    equal(await child.stop(30_000), 0);
    await this.#shell(`ip link del pod${pod}; ip netns del ${pod}`);
  }
}

function environmentOf({ env }: Container, pod: number): readonly string[] {
  const fields: Readonly<Record<string, string>> = {
    "metadata.name": `pyralog-${pod}`,
    "metadata.namespace": "logs",
    "metadata.labels['apps.kubernetes.io/pod-index']": `${pod}`,
  };
  // The pod has no cgroup from which the node could derive its limit.
  const values = new Map([["PYRALOG_SERVER_MEMORY_LIMIT", "1536MiB"]]);
  for (const { name, value, valueFrom } of env) {
    const text = value ?? fields[valueFrom?.fieldRef.fieldPath ?? ""] ?? "";
    values.set(
      name,
      text.replace(/\$\((\w+)\)/g, (all, other: string) => values.get(other) ?? all),
    );
  }
  return [...environmentOfImage(), ...Array.from(values, (pair) => pair.join("="))];
}
