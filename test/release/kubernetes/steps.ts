// The steps of the Kubernetes test. main.ts prepares the folder, and runs `steps.ts FOLDER CONTEXT LOAD`.

import { deepEqual, doesNotMatch, equal, match, ok, rejects } from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { receiveTimeoutMs } from "../../../src/limits/limits.ts";
import { stepsOf } from "../docs/markdown.ts";
import { Child, exitOnSignals, output } from "../../harness/process/child.ts";
import { root } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";

const [folder = "", context = "", load = ""] = process.argv.slice(2);
ok(context !== "", "run main.ts");
const namespace = `pyralog-test-${crypto.randomUUID().slice(0, 8)}`;
const waitMsMax = 240_000;
const env = { KUBECONFIG: join(folder, "kubeconfig"), XDG_CONFIG_HOME: join(folder, "settings") };
const upgrade = "helm upgrade pyralog share/helm/pyralog -f values.yaml";
const runClient = "kubectl exec client -- /scratch/bun /scratch/client.js";
const prelude = `set -eo pipefail; pyralog() {
  if [ $1 = init ]; then command pyralog "$@"; return; fi
  kubectl exec client -- pyralog -b pyralog-clients:9092 --tls-ca /secrets/ca.crt \\
    --username admin --password-file /secrets/admin.password "$@"
}`;

function shell(script: string): Promise<string> {
  const command = ["timeout", `${waitMsMax / 1000}`, "bash", "-c", `${prelude}\n${script}`];
  return output(command, { cwd: folder, env });
}

const retry = (script: string) => shell(`until ${script}; do sleep 2; done`);

/** The commands of the page that have not run yet, by heading. */
const sections = new Map(
  readFileSync(join(root, "docs/operations/kubernetes.md"), "utf8")
    .replaceAll(".default.svc", `.${namespace}.svc`)
    .split(/^## /m)
    .map((text) => [text.split("\n")[0], stepsOf(text).map((block) => block.text)]),
);

/** Returns the next code block under a heading. */
function takeBlock(heading: string): string {
  const block = sections.get(heading)?.shift();
  ok(block !== undefined, `the page has no further commands under "${heading}"`);
  return block;
}

/** The requests are lowered so that four pods fit on a small machine. */
const values = { resources: { requests: { cpu: "100m", memory: "256Mi" } } };

function setValues(changes: object): void {
  writeFileSync(join(folder, "values.yaml"), JSON.stringify(Object.assign(values, changes)));
}

async function settle(): Promise<void> {
  await shell("kubectl rollout status statefulset/pyralog");
  await retry("pyralog health");
}

/** Fails if `work` deletes or restarts one of the pods. */
async function keepingPods(ordinals: string, work: () => Promise<unknown>): Promise<void> {
  const fields = "{..metadata.uid} {..deletionTimestamp} {..restartCount}";
  const describe = () => shell(`kubectl get pods pyralog-{${ordinals}} -o jsonpath='${fields}'`);
  const before = await describe();
  await work();
  equal(await describe(), before);
}

/** The pod stays down until it is deleted. */
async function breakFirstPod(): Promise<void> {
  await shell(`kubectl set image pod/pyralog-0 node=pyralog:missing
    kubectl wait pod/pyralog-0 --for condition=Ready=false --timeout 2m`);
}

async function startClientPod(): Promise<void> {
  const container = {
    name: "client",
    image: "pyralog:current",
    imagePullPolicy: "Never",
    command: ["sleep", "infinity"],
    resources: values.resources,
    volumeMounts: [
      { name: "secrets", mountPath: "/secrets" },
      { name: "scratch", mountPath: "/scratch" },
    ],
    securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
  };
  const spec = {
    containers: [container],
    volumes: [
      { name: "secrets", secret: { secretName: "pyralog" } },
      { name: "scratch", emptyDir: {} },
    ],
    securityContext: { runAsNonRoot: true, seccompProfile: { type: "RuntimeDefault" } },
    automountServiceAccountToken: false,
    terminationGracePeriodSeconds: 1,
  };
  const pod = { apiVersion: "v1", kind: "Pod", metadata: { name: "client" }, spec };
  await retry(`kubectl create -f - <<< '${JSON.stringify(pod)}'`);
  await shell("kubectl wait pod/client --for condition=Ready --timeout 3m");
  await shell("kubectl cp client.js client:/scratch/client.js");
  await shell(`kubectl cp '${process.execPath}' client:/scratch/bun`);
}

async function install(): Promise<void> {
  setValues({ image: { tag: "previous", pullPolicy: "Never" } });
  await shell(takeBlock("Install").replace("share/helm/pyralog", "previous-chart"));
  await startClientPod();
}

async function upgradeVersion(): Promise<void> {
  setValues({ image: { tag: "current", pullPolicy: "Never" } });
  const notes = await shell(takeBlock("Upgrade"));
  match(await shell("pyralog cluster upgrade status -o json"), /"ready"/);
  await shell("pyralog cluster upgrade finalize --yes");
  match(await retry(/kubectl .* pyralog health.*/.exec(notes)?.[0] ?? ""), /healthy/);
}

async function repairPod(): Promise<void> {
  const commands = takeBlock("Upgrade while a pod is down").trim().split("\n");
  await breakFirstPod();
  await keepingPods("1,2", async () => {
    await shell(`${upgrade} --set storage.replaceNode=false`);
    setValues({ memoryLimit: "1GiB" });
    await rejects(shell(upgrade), /pyralog-0 is not ready/);
    await shell(commands.slice(0, -1).join("\n"));
  });
  await keepingPods("0..0", () => shell(commands.slice(-1).join()).then(settle));
}

async function rollBackFailedUpgrade(): Promise<void> {
  await keepingPods("0,1", async () => {
    await shell(`${upgrade} --set image.tag=missing`);
    await retry("kubectl get pod pyralog-2 | grep ErrImage");
    await shell(`${upgrade} --dry-run=server`);
    await shell(takeBlock("Roll back").replace("REVISION", ""));
  });
}

async function holdNeededPods(): Promise<void> {
  await breakFirstPod();
  await shell("helm rollback pyralog 2");
  setValues({ memoryLimit: "" });
  await retry("kubectl get pod pyralog-2 | grep Terminating");
  await shell("kubectl delete pod pyralog-1 --wait=false");
  await keepingPods("1,2", () => Bun.sleep(receiveTimeoutMs + 10_000));
  await keepingPods("2..2", async () => {
    await shell("kubectl delete pod pyralog-0");
    await retry("kubectl get pod pyralog-1 | grep Running");
  });
}

async function scaleUp(): Promise<void> {
  setValues({ replicas: 4 });
  await keepingPods("0..2", async () => {
    match(await shell(takeBlock("Scale")), /WARNING: "helm rollback"/);
    equal(JSON.parse(await shell("helm history pyralog -o json")).length, 2);
    await shell("helm rollback pyralog");
  });
  equal(await shell("kubectl get statefulset pyralog -o jsonpath={.spec.replicas}"), "4");
  await shell("pyralog topic move t/0 --to 3,1,2");
}

async function scaleDown(): Promise<void> {
  setValues({ replicas: 3 });
  await rejects(shell(upgrade), /pyralog cluster drain 3/);
  for (const line of takeBlock("Scale").trim().split("\n")) {
    if (line.endsWith("is empty")) await retry("pyralog cluster | grep -E '^ *3 .*empty'");
    await shell(line);
  }
}

async function growVolumes(): Promise<void> {
  setValues({ storage: { size: "200Gi" } });
  const commands = takeBlock("Grow the volumes").trim().split("\n");
  await keepingPods("0..2", async () => {
    await shell(commands.slice(0, -1).join("\n"));
    await rejects(shell(`${upgrade} --set replicas=1`), /cannot shrink to one/);
    await shell(commands.slice(-1).join()).then(settle);
  });
}

async function renewCertificate(): Promise<void> {
  const read = () =>
    new X509Certificate(readFileSync(join(folder, "secrets/node-1/tls.crt"))).fingerprint256;
  const before = read();
  await keepingPods("0..2", async () => {
    await shell(takeBlock("Renew certificates"));
    ok(read() !== before, "the certificate is new");
    // A change to a pod makes the kubelet update its volumes now, instead of within a minute or two.
    await shell("kubectl annotate pods --all renewed=true");
    for (const pod of [0, 1, 2])
      await retry(
        `${runClient} certificate pyralog-${pod}.pyralog.${namespace}.svc | grep ${read()}`,
      );
  });
}

/** With a pod down, the hooks of the other two would hold them for an hour. */
async function reinstall(): Promise<void> {
  await breakFirstPod();
  await shell(takeBlock("Uninstall"));
  await shell(`${upgrade} --install`);
}

const readLogs = () =>
  shell("kubectl logs -l app.kubernetes.io/name=pyralog --prefix --tail 200 --ignore-errors");

async function step(name: string, work: () => Promise<unknown>): Promise<void> {
  const startMs = performance.now();
  await work();
  await settle();
  if (work !== install) doesNotMatch(await readLogs(), /"level":"warn".*pyralog recover/);
  console.log(`ok    ${name} (${Math.round((performance.now() - startMs) / 1000)} s)`);
}

exitOnSignals();
await output(["bash", "-ec", `for archive in *.tar; do ${load} $archive; done`], { cwd: folder });
// The page's commands name no context, so they get a kubeconfig that has only this one.
const view = ["kubectl", "config", "view", "--flatten", "--minify", "--context", context];
writeFileSync(env.KUBECONFIG, await output(view), { mode: 0o600 });
await shell(`kubectl config set-context --current --namespace ${namespace}
  kubectl create namespace ${namespace}
  kubectl label namespace ${namespace} pod-security.kubernetes.io/enforce=restricted`);
process.on("exit", () => {
  Bun.spawnSync([
    "kubectl",
    "--context",
    context,
    "delete",
    "namespace",
    namespace,
    "--wait=false",
  ]);
});

try {
  await step("install the previous release", install);
  const command = [...runClient.split(" "), "write"];
  const producer = new Child({ command, env, logPath: join(folder, "producer.log") });
  await retry("pyralog topic describe t");
  for (const [name, work] of [
    ["upgrade and finalize", upgradeVersion],
    ["repair a pod with an upgrade", repairPod],
    ["roll back a failed upgrade", rollBackFailedUpgrade],
    ["roll back while a pod is down", holdNeededPods],
    ["scale up", scaleUp],
    ["scale down", scaleDown],
    ["replace a volume", () => shell(takeBlock("Replace a volume"))],
    ["grow the volumes", growVolumes],
    ["renew the certificate", renewCertificate],
  ] as const) {
    await step(name, work);
    ok(producer.running, producer.log());
  }
  await shell("kubectl exec client -- touch /scratch/stop");
  await until("the producer stops", () => !producer.running);
  await step("uninstall while a pod is down, and install on the kept volumes", reinstall);
  equal(await producer.exited, 0, producer.log());
  console.log(`${producer.log()}${await shell(`${runClient} verify`)}`);
  deepEqual([...sections.values()].flat(), [], "every command of the page has run");
} catch (error) {
  console.log(await shell("kubectl get events,pods"), await readLogs().catch(String));
  throw error;
}
