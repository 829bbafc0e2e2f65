// `bun test/chaos/machines.ts [--nodes 4] [--only ID] [--set KEY=VALUE]` runs transactions in every
// copyset strategy on three machines, each a network namespace with several nodes and one volume. It
// cuts the cable and the power of each machine in turn, and then restarts them one at a time. Commits
// must continue without each machine, and none may be lost. Requires root.

import { deepStrictEqual, equal } from "node:assert";
import { parseArgs } from "node:util";
import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { exitOnSignals } from "../harness/process/child.ts";
import { until } from "../harness/until.ts";
import { type Member, Members } from "./cluster/members.ts";
import { enterNamespace, Namespace } from "./cluster/network.ts";
import { retryMs, Writer } from "./cluster/writer.ts";

const { values: options } = parseArgs({
  options: {
    nodes: { type: "string", default: "4" },
    /** The pause after each transaction. A slow machine needs a longer one. */
    rest: { type: "string", default: "200" },
    /** The machines to lose and to restart. */
    only: { type: "string", default: "1,2,3" },
    set: { type: "string", multiple: true, default: [] },
  },
});
const machineCount = 3;
/** Every node leads a partition of each topic. */
const partitions = machineCount * Number(options.nodes);
const writers = copysetStrategies.map((strategy) => new Writer(strategy, partitions));

function call({ host }: Member, path: string, method = "GET"): Promise<Response> {
  return fetch(`http://${host}:8080${path}`, { method });
}

/** Runs a step, and waits for every writer to commit after it. */
async function step(name: string, run: () => Promise<void>): Promise<void> {
  await run();
  const counts = writers.map(({ committed }) => committed.length + 2);
  await until(`commits continue after "${name}"`, () =>
    writers.every(({ committed }, i) => committed.length >= (counts[i] ?? 0)),
  );
  const pauses = writers.map(({ topic, pauseMs }) => `${topic} ${Math.round(pauseMs)} ms`);
  console.error(`${name}: longest pause: ${pauses.join(", ")}`);
  for (const writer of writers) writer.pauseMs = 0;
}

/** Healthy includes that no machine holds a quorum of the voters or of any copyset. */
async function awaitHealth(member: Member): Promise<void> {
  let report = "";
  const isHealthy = async (): Promise<boolean> => {
    await Bun.sleep(300);
    report = await (await call(member, "/v1/cluster/health")).text();
    return report.startsWith('{"status":"healthy"') && (await call(member, "/readyz")).ok;
  };
  await until("the cluster is healthy", isHealthy, retryMs).catch((cause) => {
    throw new Error(report.slice(0, 2000), { cause });
  });
}

async function injectFaults(members: Members, namespaces: readonly Namespace[]): Promise<void> {
  await step("start", async () => {});
  const targets = members.all.filter(({ id }) => options.only.split(",").includes(`${id}`));
  for (const member of targets) {
    const namespace = elementAt(namespaces, member.id - 1);
    await step(`machine ${member.id} is lost`, async () => {
      namespace.setPlugged(false);
      await member.cutPower("everything");
    });
    await step(`machine ${member.id} returns`, async () => {
      namespace.setPlugged(true);
      await members.startAll();
      await awaitHealth(member);
    });
  }
  for (const member of targets)
    await step(`machine ${member.id} restarts`, async () => {
      const shutDown = async () =>
        (await call(member, `/v1/nodes/${member.id}/shutdown`, "POST")).ok;
      await until("the restart is safe", shutDown);
      equal(await member.server.exited, 0);
      await members.startAll();
      await until("the machine is ready", async () => (await call(member, "/readyz")).ok);
    });
  for (const writer of writers) writer.isStopping = true;
}

await enterNamespace();
exitOnSignals();
const namespaces = Namespace.connect(machineCount);
const settingsOf = (host: string) => ({
  "server.nodes": options.nodes,
  "server.http_addr": `${host}:8080`,
  "cluster.secret": "a secret for three machines in namespaces",
  "security.insecure_listeners": "kafka,http,peer",
  "kafka.transaction_state_log_num_partitions": partitions,
  ...Object.fromEntries(options.set.map((text) => text.split("=", 2))),
});
const members = await Members.start(machineCount, settingsOf, { namespaces });
try {
  for (const member of members.all) await awaitHealth(member);
  await using client = new Client({ bootstrap: members.addresses, retryMs });
  equal((await client.admin.cluster()).nodes.length, partitions);
  for (const name of copysetStrategies) {
    const configs = { "pyralog.copyset.strategy": name };
    await client.admin.createTopic({ name, partitions, replicas: 3, configs });
  }
  await Promise.all([
    injectFaults(members, namespaces),
    ...writers.map((writer) => writer.run(members.addresses, Number(options.rest))),
  ]);
  for (const writer of writers) await writer.verify(client);
  const logs = members.all.flatMap(({ server }) => server.runs.map((run) => run.log()));
  deepStrictEqual(logs.join("").match(/.*"node-exited".*/g), null);
  const commits = writers.map(({ topic, committed }) => [topic, committed.length]);
  console.log(JSON.stringify({ nodes: partitions, commits: Object.fromEntries(commits) }));
} catch (error) {
  console.error(`the machines' logs are in ${members.saveLogs("machines")}`);
  throw error;
} finally {
  await members.dispose();
}
process.exit(0);
