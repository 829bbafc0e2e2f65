// What retention may delete after a restore (ADR 45).

import { expect, test } from "bun:test";
import { retentionPausedConfig } from "../../../src/contracts/operations/disaster_recovery.ts";
import { commit, committedOffset, findCoordinator } from "./group_requests.ts";
import { Tiered } from "./tiered_fixture.ts";
import { begin } from "./transaction_requests.ts";

function restore(old: Tiered, kafka: Record<string, string> = {}): Tiered {
  const next = new Tiered({}, 1, { kafka });
  next.cluster.bucket.objects = old.wait().cluster.bucket.objects;
  expect(next.restore()).toBe("completed");
  return next;
}

function resume(log: Tiered): Tiered {
  const operations = [{ name: retentionPausedConfig, operation: "delete", value: null }] as const;
  const changes = [{ resource: "broker", name: "", replace: false, operations }] as const;
  log.cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  return log;
}

function reasonsOf({ leader }: Tiered): string[] {
  return Array.from(leader.node.broker.clusterHealth.reasons(), ({ code }) => code);
}

test("restored retention: expired records stay, also through a restart, until the operator resumes", () => {
  const next = restore(new Tiered().create().write(3));
  next.configure({ "retention.ms": "1" });
  next.wait(10_000).leader.powerCut();
  expect([next.wait().read(), reasonsOf(next)]).toEqual([[0, 1, 2], ["retention-paused"]]);
  const configs = [{ name: retentionPausedConfig, value: null }];
  const change = { resourceType: 4, resourceName: "", configs };
  const preview = begin(next.leader, "PreviewRetention", 0, change);
  next.wait();
  expect(preview().topics).toMatchObject([{ name: "t", expired: 3 }]);
  expect([resume(next).wait().offsets, reasonsOf(next)]).toEqual([[3, 3, 3], []]);
});

test("restore: a topic remembers where its restored records end, also through a restart", () => {
  const next = restore(new Tiered().create().write(3));
  next.write(2).leader.powerCut();
  const { image } = next.wait().leader.node.broker;
  const mark = image.clusterId.slice(0, 6);
  expect(image.topicByName("t")?.recovery).toEqual({ mark, previousMark: "", ends: [3] });
});

test("restored retention: eviction, size limits and new topics are not paused", () => {
  const next = restore(new Tiered().create().write(3));
  next.configure({ "retention.ms": "1" });
  expect(next.write(2).wait().offsets).toEqual([0, 5, 5]);
  next.configure({ "retention.bytes": "2000" });
  expect(next.wait().read()).toEqual([3, 4]);
  next.create({ "retention.ms": "1" }, "new");
  expect(next.cluster.image.topicByName("new")?.retentionMs).toBe(1);
});

test("restored retention: committed offsets do not expire until the operator resumes", () => {
  const old = new Tiered().create().write(2);
  findCoordinator(old.leader);
  commit(old.leader, 9, 1);
  const kafka = { "offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "1000" };
  const next = restore(old, kafka);
  expect(committedOffset(next.wait(80_000).leader)).toBe(1);
  expect(committedOffset(resume(next).wait().leader)).toBe(-1);
});

test.each([
  ["log.retention.hours", "2160", "168", { retentionMs: 2160 * 3_600_000 }],
  ["log.retention.hours", "1", "168", { retentionMs: 168 * 3_600_000 }],
  ["log.retention.bytes", "-1", "1000", { retentionBytes: -1 }],
  ["log.cleanup.policy", "compact", "delete", { compacts: true, deletes: false }],
])("restored retention: with %s=%s in the old file and %s in the new", (name, old, own, kept) => {
  const source = new Tiered({}, 1, { kafka: { [name]: old } }).create();
  const { image } = resume(restore(source, { [name]: own })).cluster;
  expect(image.topicByName("t")?.configs).toMatchObject(kept);
});
