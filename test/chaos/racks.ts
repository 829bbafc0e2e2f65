// `bun test/chaos/racks.ts` runs transactions in every copyset strategy on six nodes in three racks.
// It loses each rack in turn, and then freezes the controller's disk for a minute. Commits must resume
// within 5 s each time, none may be lost, and Prometheus must fire the shipped alerts. Requires root.

import { ok } from "node:assert";
import { Client } from "../../src/client/client.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { exitOnSignals } from "../harness/process/child.ts";
import { needPrometheus, Prometheus } from "../harness/tools/monitoring.ts";
import { until } from "../harness/until.ts";
import { type Member, Members } from "./cluster/members.ts";
import { enterNamespace, heal, isolate } from "./cluster/network.ts";
import { retryMs, Writer } from "./cluster/writer.ts";

const racks = "aabbcc";
const partitions = 6;
const pauseMsMax = 5000;
const httpAddressOf = ({ host }: { readonly host: string }): string => `${host}:8080`;

const writers = copysetStrategies.map((strategy) => new Writer(strategy, partitions));
/** Reported at the end, so that a slow machine does not hide the other checks. */
const slowSteps: string[] = [];
/** The severity of each alert that has fired. */
const firedAlerts = new Map<string, string | undefined>();

/** Runs a step, waits for every writer to commit after it, and records the longest pause. */
async function step(name: string, run: () => Promise<void>): Promise<void> {
  await run();
  const counts = writers.map(({ committed }) => committed.length + 3);
  await until(`commits continue after "${name}"`, () =>
    writers.every(({ committed }, i) => committed.length >= (counts[i] ?? 0)),
  );
  const pauses = writers.map(({ topic, pauseMs }) => `${topic} ${Math.round(pauseMs)} ms`);
  console.error(`${name}: longest pause: ${pauses.join(", ")}`);
  if (writers.some(({ pauseMs }) => pauseMs > pauseMsMax)) slowSteps.push(name);
  for (const writer of writers) writer.pauseMs = 0;
}

async function awaitValue(
  prometheus: Prometheus,
  query: string,
  expected: number,
  deadlineMs = 90_000,
): Promise<void> {
  const hasValue = async (): Promise<boolean> => {
    await Bun.sleep(500);
    for (const { labels } of await prometheus.query('ALERTS{alertstate="firing"}'))
      firedAlerts.set(labels["alertname"] ?? "", labels["severity"]);
    return ((await prometheus.query(query))[0]?.value ?? 0) === expected;
  };
  await until(`${query} is ${expected}`, hasValue, deadlineMs);
}

function awaitAlerts(prometheus: Prometheus, members: readonly Member[], labels: string) {
  const instances = members.map(httpAddressOf).join("|");
  const query = `count(ALERTS{${labels},instance=~"${instances}"})`;
  return awaitValue(prometheus, query, members.length, 240_000);
}

async function awaitHealth(prometheus: Prometheus): Promise<void> {
  await awaitValue(prometheus, "count(pyralog_health_status == 0)", racks.length);
  await awaitValue(prometheus, 'count(ALERTS{severity="critical"})', 0);
}

async function injectFaults(members: Members, prometheus: Prometheus): Promise<void> {
  await step("start", () => awaitHealth(prometheus));
  slowSteps.length = 0;
  for (const rack of new Set(racks)) {
    const lost = members.all.filter(({ id }) => racks[id - 1] === rack);
    // The alert fires after two minutes, so only the last rack stays down that long.
    const state = rack === racks.at(-1) ? "firing" : "pending";
    await step(`rack ${rack} is lost`, async () => {
      isolate(lost);
      await Promise.all(lost.map((member) => member.cutPower("everything")));
      await awaitAlerts(prometheus, lost, `alertname="PyralogNodeDown",alertstate="${state}"`);
      await awaitValue(prometheus, 'count(ALERTS{alertname="PyralogUnderReplicated"})', 1);
    });
    await step(`rack ${rack} returns`, async () => {
      heal();
      await members.startAll();
      await awaitHealth(prometheus);
    });
  }

  const [controller] = await prometheus.query("pyralog_active_controller == 1");
  const frozen = members.all.find((each) => httpAddressOf(each) === controller?.labels["instance"]);
  ok(frozen !== undefined, "no node reports that it is the controller");
  await step(`the disk of node ${frozen.id} is frozen`, async () => {
    frozen.volume.freeze();
    const alert = 'alertname="PyralogDiskImpaired",alertstate="firing"';
    await Promise.all([Bun.sleep(60_000), awaitAlerts(prometheus, [frozen], alert)]);
  });
  await step("the disk is thawed", async () => {
    frozen.volume.thaw();
    await awaitHealth(prometheus);
  });
  for (const writer of writers) writer.isStopping = true;
}

// The namespace has no network to download it from.
needPrometheus("prometheus");
await enterNamespace();
exitOnSignals();
const members = await Members.start(racks.length, (host, id) => ({
  "kafka.broker_rack": racks.charAt(id - 1),
  "kafka.transaction_state_log_num_partitions": partitions,
  "server.http_addr": httpAddressOf({ host }),
}));
try {
  await using prometheus = await Prometheus.start(members.all.map(httpAddressOf));
  await using client = new Client({ bootstrap: members.addresses, retryMs });
  for (const name of copysetStrategies) {
    const configs = { "pyralog.copyset.strategy": name };
    await client.admin.createTopic({ name, partitions, replicas: 3, configs });
  }
  await Promise.all([
    injectFaults(members, prometheus),
    ...writers.map((writer) => writer.run(members.addresses)),
  ]);
  for (const writer of writers) await writer.verify(client);
  const commits = writers.map(({ topic, committed }) => [topic, committed.length]);
  console.log(
    JSON.stringify({ commits: Object.fromEntries(commits), alerts: [...firedAlerts.keys()] }),
  );
  const expected = ["PyralogNodeDown", "PyralogDiskImpaired"];
  for (const [name, severity] of firedAlerts)
    ok(severity !== "critical" || expected.includes(name), `${name} fired during the run`);
  ok(slowSteps.length === 0, `commits paused for over ${pauseMsMax} ms: ${slowSteps.join("; ")}`);
} catch (error) {
  console.error(`the nodes' logs are in ${members.saveLogs("racks")}`);
  throw error;
} finally {
  await members.dispose();
}
process.exit(0);
