// Measures what ACLs cost a producer, and how closely quotas hold.

import type { Acl } from "../../src/base/acls.ts";
import { anonymous } from "../../src/base/node_contract.ts";
import { Client } from "../../src/client/client.ts";
import type { Options } from "../harness/options.ts";
import { runRounds, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { shapeFields, shapeOf } from "../harness/workloads.ts";
import { consume, produce } from "../load/rdkafka.ts";
import { publish, sideReport } from "../report/report.ts";
import { produceSide, warmUp } from "./produce.ts";

const aclCount = 10_000;

/** A third each: other users of the measured topics, other topics, and prefixes of 40 lengths. */
function aclAt(index: number): Acl {
  const grant: Acl = {
    resourceType: "Topic",
    resourceName: "produce-",
    patternType: "Prefixed",
    principal: anonymous,
    host: "127.0.0.0/8",
    operation: "All",
    permission: "Allow",
  };
  if (index === 0) return grant;
  if (index % 3 === 0) return { ...grant, principal: `User:${index}` };
  if (index % 3 === 1) return { ...grant, resourceName: `topic-${index}`, patternType: "Literal" };
  return { ...grant, resourceName: "p".repeat(index % 40) + index, permission: "Deny" };
}

/** The baseline is the same build with authorization off. The producer is not a super user. */
export async function benchAcls(options: Options, command: string): Promise<void> {
  const shape = shapeOf(options);
  const settings = [
    ...options.settings,
    "security.authorization=on",
    "security.allow_everyone_if_no_acl_found=true",
  ];
  await withServers(options, ({ system }) =>
    withServers({ ...options, settings }, async (ours) => {
      const baseline: Server = { name: "baseline", system };
      await using client = new Client({ bootstrap: [ours.system.address] });
      await client.admin.acls.create(Array.from({ length: aclCount }, (_, index) => aclAt(index)));
      const sides = [ours, baseline].map((server) => produceSide(server, shape));
      await warmUp(sides, shape.count, options.quick);
      const runs = await runRounds(sides, options);
      publish({
        options,
        folder: system.folder,
        shape: { ...shapeFields(shape, options), acls: aclCount },
        ours: sideReport(ours, runs),
        others: [sideReport(baseline, runs)],
        compared: { records_per_s: "rate", cpu_s_per_gb: "cost" },
        command,
      });
    }),
  );
}

const quotaBytes = 10_000_000;
const sizeBytes = 1000;

/** Reports throughput divided by the quota. A first transfer uses up the allowed burst. */
export async function benchQuota(options: Options, command: string): Promise<void> {
  const settings = [...options.settings, "kafka.quota_window_num=2"];
  const perSecond = quotaBytes / sizeBytes;
  const count = options.count ?? 5 * perSecond;
  await withServers({ ...options, settings }, async (ours) => {
    const { address } = ours.system;
    const load = {
      address,
      topic: "quota",
      partition: 0,
      sizeBytes,
      lingerMs: 5,
      batchRecords: 100,
    };
    await replaceTopic(ours.system, load.topic, 1, undefined);
    await produce({ ...load, count: count + 2 * perSecond });
    await using client = new Client({ bootstrap: [address] });
    await client.admin.quotas.alter(
      { user: null },
      { producer_byte_rate: quotaBytes, consumer_byte_rate: quotaBytes },
    );
    const shareOfQuota = async (transfer: typeof produce | typeof consume): Promise<number> => {
      await transfer({ ...load, count: 2 * perSecond });
      const start = performance.now();
      const { bytes } = await transfer({ ...load, count });
      return (1000 * bytes) / (performance.now() - start) / quotaBytes;
    };
    const side: Side = {
      name: ours.name,
      prepare: () => Promise.resolve(),
      async measure() {
        const [produced, fetched] = await Promise.all([
          shareOfQuota(produce),
          shareOfQuota(consume),
        ]);
        return { produce_per_quota: produced, fetch_per_quota: fetched };
      },
    };
    const runs = await runRounds([side], options);
    publish({
      options,
      folder: ours.system.folder,
      shape: { quota_bytes: quotaBytes, size: sizeBytes, count },
      ours: sideReport(ours, runs),
      others: [],
      compared: {},
      command,
    });
  });
}
