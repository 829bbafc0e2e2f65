// Measures what ACLs cost a producer, and how closely quotas hold.

import type { Acl } from "../../src/contracts/access/acls.ts";
import { anonymous } from "../../src/base/principals.ts";
import { Client } from "../../src/client/client.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { consume, produce } from "../load/rdkafka.ts";
import { benchProduce } from "./produce.ts";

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
export async function benchAcls(options: Options): Promise<void> {
  const settings = [
    ...options.settings,
    "security.authorization=on",
    "security.allow_everyone_if_no_acl_found=true",
  ];
  await withServers(options, ({ system }) =>
    withServers({ ...options, settings }, async (ours) => {
      const baseline: Server = { name: "plain", system };
      await using client = new Client({ bootstrap: [ours.system.address] });
      await client.admin.acls.create(Array.from({ length: aclCount }, (_, index) => aclAt(index)));
      await benchProduce([ours, baseline], options);
    }),
  );
}

const quotaBytes = 10_000_000;
const sizeBytes = 1000;

/** Reports throughput divided by the quota. A first transfer uses up the allowed burst. */
export async function benchQuota(options: Options): Promise<void> {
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
      async measure() {
        const [produced, fetched] = await Promise.all([
          shareOfQuota(produce),
          shareOfQuota(consume),
        ]);
        return { produce_per_quota: produced, fetch_per_quota: fetched };
      },
    };
    await compare([side], options, { quota_bytes: quotaBytes, size: sizeBytes, count });
  });
}
