// Each cause of lag, staged with librdkafka on three nodes. The rules wait a minute before they blame
// a consumer, so this takes minutes. src/admin/lag_rules.test.ts has the cheap cases.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Client, type LagReport } from "../../src/client/client.ts";
import { Child, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { needTool } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { pythonPath } from "../node/registry/tools.ts";

const healthy = ["busy", "kip-848", "replay", "standalone", "markers", "backlog", "offline"];
const expected: Readonly<Record<string, readonly [codes: string, text: RegExp]>> = {
  blocked: ["open-transaction", /transaction "blocked-writer" .* in blocked\/0/],
  empty: ["no-members retention", /unread records of empty\/0-2 in about \d+ min/],
  stalled: ["stalled-member", /client "stalled-1" on 127\.0\.0\.1 .* stalled\/0-2/],
  churning: ["rebalancing", /rebalanced at least \d+ times/],
  hot: ["hot-partition", /hot\/0 gets more records/],
  slow: ["slow-consumers", /not catching up in slow\//],
  throttled: ["quota", /client "throttled-1" .* consumer_byte_rate=10000/],
  old: ["unsubscribed-topic", /no member subscribes to abandoned/],
};

function codesOf({ causes, warnings }: LagReport): string {
  return [...causes, ...warnings].map(({ code }) => code).join(" ");
}

test("cluster: each cause of lag is named, and a healthy group gets no warning", async () => {
  await using cleanup = new AsyncDisposableStack();
  const node = {
    "server.http_addr": "127.0.0.1:0",
    "raft.heartbeat_interval_ms": 2000,
    "raft.election_timeout_ms": 8000,
    "kafka.offsets_topic_num_partitions": 3,
  };
  const cluster = await Cluster.start(3, { node });
  cleanup.defer(() => cluster.dispose());
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  const client = cleanup.use(new Client({ bootstrap, retryMs: 60_000 }));
  const { admin } = client;
  for (const name of [...healthy, ...Object.keys(expected), "abandoned"]) {
    const configs = name === "empty" ? { "retention.ms": "1h" } : {};
    await admin.createTopic({ name, partitions: 3, replicas: name === "offline" ? 1 : 3, configs });
  }
  await admin.quotas.alter({ clientId: "throttled-1" }, { consumer_byte_rate: 10_000 });
  const folder = scratchDir("lag");
  cleanup.defer(() => removeScratchDir(folder));
  const python = needTool("python3", "python3");
  const env = { PYTHONPATH: pythonPath() };
  const command = [python, join(import.meta.dir, "lag_scenarios.py"), bootstrap.join()];
  const clients = new Child({ command, env, logPath: join(folder, "clients.log") });
  cleanup.defer(() => clients.kill("SIGKILL"));

  const explain = async (id: number, group: string): Promise<LagReport | null> => {
    const [, base = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(id).log()) ?? [];
    const response = await fetch(`${base}/v1/groups/${group}/lag`);
    return response.ok ? ((await response.json()) as LagReport) : null;
  };
  const missing = new Map(Object.entries(expected));
  const unexpected = new Set<string>();
  const reports = new Map<string, LagReport>();
  let round = 0;
  const observe = async (): Promise<boolean> => {
    if (!clients.running) throw new Error(clients.log());
    round += 1;
    for (const group of [...healthy, ...Object.keys(expected)]) {
      const report = await explain(1 + (round % 3), group);
      if (report === null) continue;
      reports.set(group, report);
      const [codes = "", text = /^/] = expected[group] ?? [];
      const findings = [...report.causes, ...report.warnings];
      if (codesOf(report) === codes && findings.some(({ reason }) => text.test(reason)))
        missing.delete(group);
      // A group has no members until they join. A standalone one needs two commits to be recognized.
      const isStarting = (reports.get(group)?.history.length ?? 0) < 5;
      // On an overloaded machine, a leader can really be unavailable for a moment.
      for (const { code, reason } of findings.filter(
        (each) => each.code !== "unavailable-partition",
      ))
        if (!codes.includes(code) && !(isStarting && code === "no-members"))
          unexpected.add(`${group}: ${code}: ${reason}`);
    }
    await Bun.sleep(3000);
    // A false finding can appear only after a minute, so the healthy groups are watched for longer.
    return missing.size === 0 && (reports.get("backlog")?.seconds ?? 0) > 100;
  };
  await until("each cause is named", observe, 400_000).catch((error: unknown) => {
    const found = [...missing.keys()].map((group) => [group, reports.get(group)?.causes]);
    throw new Error(`${String(error)}: ${JSON.stringify(found)}`);
  });
  expect([...unexpected]).toEqual([]);
  expect(reports.get("markers")).toMatchObject({ lag: 3, seconds: 0, trend: "caught-up" });
  expect(reports.get("empty")).toMatchObject({ trend: "growing", catchUpSeconds: null });
  expect(reports.get("empty")?.seconds).toBeGreaterThan(50);
  expect(reports.get("backlog")?.trend).toBe("shrinking");
  expect(reports.get("backlog")?.catchUpSeconds).toBeGreaterThan(0);

  const { err } = await cli(["group", "describe", "blocked", "-b", bootstrap.join()]);
  expect(err).toContain(
    "next: let its producer finish, or abort it: pyralog txn abort blocked-writer",
  );

  const victim = (await admin.topic("offline")).partitions[0]?.leader ?? 0;
  await cluster.server(victim).kill9();
  await until("the partition is reported", async () => {
    const [cause] = (await explain(1 + (victim % 3), "offline"))?.causes ?? [];
    return (
      cause?.code === "unavailable-partition" &&
      /offline\/0.* the leader is offline/.test(cause.reason)
    );
  });
  const report = await admin.groups.explainLag(await admin.groups.describe("offline"));
  expect([report.lag, codesOf(report)]).toEqual([null, "unavailable-partition"]);
}, 900_000);
