// A Kubernetes control plane on loopback: etcd, the API server, the controllers of a StatefulSet and
// the scheduler. It has no kubelet, so pods are admitted and scheduled but never run.

import { generateKeyPairSync } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Child, freePorts } from "../harness/process/child.ts";
import { needCondaTool } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";

export const etcdSpec = "etcd=3.4.16";
export const kubernetesSpec = "kubernetes-server=1.34.3";
const startMsMax = 300_000;

export class ControlPlane {
  readonly kubeconfig: string;
  readonly #folder: string;
  readonly #url: string;
  readonly #token = crypto.randomUUID();
  readonly #children: Child[] = [];

  private constructor(folder: string, url: string) {
    this.#folder = folder;
    this.#url = url;
    this.kubeconfig = this.#write(
      "kubeconfig",
      JSON.stringify({
        "current-context": "test",
        contexts: [{ name: "test", context: { cluster: "test", user: "test" } }],
        clusters: [{ name: "test", cluster: { server: url, "insecure-skip-tls-verify": true } }],
        users: [{ name: "test", user: { token: this.#token } }],
      }),
    );
  }

  static async start(folder: string): Promise<ControlPlane> {
    const [api, store, peer] = freePorts(3);
    const plane = new ControlPlane(folder, `https://127.0.0.1:${api}`);
    const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
    const key = plane.#write("key", privateKey.export({ type: "sec1", format: "pem" }).toString());
    const etcd = `http://127.0.0.1:${store}`;
    plane.#run("etcd", etcdSpec, {
      "data-dir": join(folder, "etcd"),
      "listen-client-urls": etcd,
      "advertise-client-urls": etcd,
      "listen-peer-urls": `http://127.0.0.1:${peer}`,
    });
    plane.#run("kube-apiserver", kubernetesSpec, {
      "etcd-servers": etcd,
      "bind-address": "127.0.0.1",
      "advertise-address": "192.0.2.1",
      "secure-port": `${api}`,
      "cert-dir": folder,
      "token-auth-file": plane.#write("tokens", `${plane.#token},test,1,system:masters\n`),
      "service-account-key-file": key,
      "service-account-signing-key-file": key,
      "service-account-issuer": plane.#url,
      "service-cluster-ip-range": "10.0.0.0/24",
      // Copies a machine's zone to its pods, which is the default from 1.35 on.
      "feature-gates": "PodTopologyLabelsAdmission=true",
      // Without a kubelet, a machine never becomes ready.
      "disable-admission-plugins": "TaintNodesByCondition",
    });
    const isReady = () => {
      for (const child of plane.#children) if (!child.running) throw new Error(child.log());
      return plane.#request("/readyz").then(Boolean, () => false);
    };
    await until("the API server is ready", isReady, startMsMax);
    const client = { kubeconfig: plane.kubeconfig, "leader-elect": "false", "secure-port": "0" };
    const controllers = "statefulset,persistentvolume-binder";
    plane.#run("kube-controller-manager", kubernetesSpec, { ...client, controllers });
    plane.#run("kube-scheduler", kubernetesSpec, client);
    return plane;
  }

  #write(name: string, text: string): string {
    const path = join(this.#folder, name);
    writeFileSync(path, text, { mode: 0o600 });
    return path;
  }

  #run(program: string, spec: string, flags: Readonly<Record<string, string>>): void {
    const options = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    const command = [needCondaTool(program, spec), ...options];
    this.#children.push(new Child({ command, logPath: join(this.#folder, `${program}.log`) }));
  }

  async #request(path: string, init: RequestInit = {}): Promise<Response> {
    const response = await fetch(`${this.#url}${path}`, {
      ...init,
      headers: { authorization: `Bearer ${this.#token}`, "content-type": "application/json" },
      tls: { rejectUnauthorized: false },
    });
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
    return response;
  }

  async get<T>(path: string): Promise<T> {
    return (await (await this.#request(path)).json()) as T;
  }

  async create(collection: string, resource: object): Promise<void> {
    await this.#request(collection, { method: "POST", body: JSON.stringify(resource) });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#children.map((child) => child.stop(0)));
  }
}
