// Runs the commands of docs/operations/kubernetes.md on a real Kubernetes, with a producer. It needs root.
//
//   bun test/release/kubernetes/main.ts
//   bun test/release/kubernetes/main.ts --context kind-kind --load 'kind load image-archive'
//
// The first form starts its own cluster (cluster.sh), and never reads your kubeconfig. The second creates
// and deletes one namespace in the named cluster, whose default storage class must have
// allowVolumeExpansion. The command of --load is given each image archive.

import { deepEqual, ok } from "node:assert/strict";
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { version } from "../../../package.json" with { type: "json" };
import { copyChart, render } from "../../../release/archive/packaging.ts";
import { output, scratchDir } from "../../harness/process/child.ts";
import { needRoot } from "../../harness/tier.ts";
import { previousExecutable, previousRelease } from "../../harness/tools/releases.ts";
import { needCondaTool, needTool, root, run } from "../../harness/tools/tools.ts";
import { etcdSpec, kubernetesSpec } from "../control_plane.ts";
import { needHelm } from "../helm.ts";
import { needBaseImage } from "../image.ts";

const options = { context: { type: "string" }, load: { type: "string" } } as const;
const { context, load } = parseArgs({ options }).values;
ok(context === undefined ? load === undefined : context && load, "give both --context and --load");
needRoot("build images");
const folder = scratchDir("kubernetes");

function link(path: string, program: string): void {
  mkdirSync(join(folder, "bin"), { recursive: true });
  symlinkSync(path, join(folder, "bin", program));
}

/** Writes what the Dockerfile needs. Both versions may have the same number, so they get other tags. */
function writeBuildContext(tag: string, executable: string): void {
  const name = `pyralog-v${version}-linux-${process.arch}`;
  cpSync(executable, join(folder, tag, name, "pyralog"));
  run(["tar", "cf", `${name}.tar.gz`, "--remove-files", name], join(folder, tag));
  writeFileSync(join(folder, tag, "Dockerfile"), render("Dockerfile"));
}

function writeCharts(): void {
  copyChart(join(folder, "share/helm/pyralog"));
  const tree = `${previousRelease.commit}:release/packaging/chart`;
  run(["git", "archive", "--prefix=previous-chart/", "-o", join(folder, "chart.tgz"), tree], root);
  run(["tar", "xf", "chart.tgz"], folder);
  const values = new Map([["version", previousRelease.version]]);
  writeFileSync(join(folder, "previous-chart/Chart.yaml"), render("chart/Chart.yaml", values));
}

/** Passes signals on and waits, because the command has cgroups or a namespace to remove. */
async function runToEnd(...command: readonly string[]): Promise<void> {
  const child = Bun.spawn(["setpriv", "--pdeathsig", "TERM", ...command], {
    env: { ...process.env, PATH: `${folder}/bin:${process.env["PATH"]}` },
    stdio: ["ignore", "inherit", "inherit"],
  });
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => child.kill());
  process.exitCode = await child.exited;
}

/** The sysctls that a kubelet, containerd and kube-proxy would set. */
function readSysctls(): string[] {
  const pattern =
    "{vm/{overcommit_memory,panic*},kernel/{panic*,keys/root*},net/{ipv4/ip_forward,nf_conntrack_max}}";
  const { stdout } = Bun.spawnSync(["bash", "-c", `grep -s . /proc/sys/${pattern}`]);
  return stdout.toString().split("\n");
}

needTool("buildah", "buildah");
link(needHelm(), "helm");
link(needCondaTool("kubectl", kubernetesSpec.replace("server", "client")), "kubectl");
link(join(root, "dist/pyralog"), "pyralog");
writeCharts();
writeBuildContext("previous", previousExecutable());
writeBuildContext("current", join(root, "dist/pyralog"));
const images = [join(import.meta.dir, "images.sh"), needBaseImage(), "previous", "current"];
await output(["unshare", "--mount", ...images], { cwd: folder });
await Bun.build({
  entrypoints: [join(import.meta.dir, "client.ts")],
  target: "bun",
  outdir: folder,
});

const steps = [process.execPath, join(import.meta.dir, "steps.ts"), folder];
if (context !== undefined && load !== undefined) await runToEnd(...steps, context, load);
else {
  for (const program of ["containerd", "runc", "iptables", "openssl"]) needTool(program, program);
  needTool("ip", "iproute2");
  needTool("/usr/lib/cni/bridge", "containernetworking-plugins");
  for (const program of [
    "kubelet",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kube-proxy",
  ])
    link(needCondaTool(program, kubernetesSpec), program);
  link(needCondaTool("etcd", etcdSpec), "etcd");
  link(needCondaTool("coredns", "coredns=1.8.4"), "coredns");
  const before = readSysctls();
  const cluster = [join(import.meta.dir, "cluster.sh"), scratchDir("cluster")];
  await runToEnd(...cluster, ...steps, "local", "ctr -n k8s.io images import");
  deepEqual(readSysctls(), before);
}
