// What clients can store in the metadata is bounded, and so is the time to validate it.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import { leaderEpoch, nodeId, noTopicId, partitionIndex } from "../../../base/ids.ts";
import {
  accessNameCharsMax,
  configExcessCharsMax,
  metadataEntryBytesMax,
  movableLeaderEpochMax,
  usersMax,
} from "../../../limits/limits.ts";
import { Random } from "../../../base/random.ts";
import type { Acl } from "../../../contracts/access/acls.ts";
import type { ConfigChange } from "../../../contracts/host/commands.ts";
import { configWarning } from "../../../contracts/operations/ineffective_configs.ts";
import { parseRanges } from "../../../contracts/operations/search.ts";
import { buildImage, MetadataFixture, snapshotOf } from "../fixture.ts";
import { restoreEntries } from "./plan_restore.ts";

const padded = { "retention.ms": "1".padEnd(32_000), "segment.ms": "1".padEnd(32_000) };

function alter(cluster: MetadataFixture, change: Omit<ConfigChange, "replace">) {
  const changes = [{ ...change, replace: false }];
  return codesOf(cluster.run({ kind: "alter-configs", changes, validateOnly: false }))[0];
}

function codesOf(outcome: object): number[] {
  return (outcome as { changes: { code: number }[] }).changes.map(({ code }) => code);
}

const deletion = (name: string) => ({ name, operation: "delete", value: null }) as const;

// With a pattern that backtracks, each of these takes longer than the test's timeout.
test("configs: long values are validated in linear time", () => {
  const cluster = new MetadataFixture();
  const ratio = { "min.cleanable.dirty.ratio": `${"1".repeat(32_766)}x` };
  for (let i = 0; i < 100; i += 1) {
    expect(cluster.create("t", 1, ratio)?.code).toBe(ErrorCode.INVALID_CONFIG);
    expect(
      configWarning("max.connections.per.ip.overrides", `${"a".repeat(32_000)}::1`),
    ).toBeNull();
  }
  expect(parseRanges("1".repeat(1e6))).toEqual([]);
});

test("configs: large ones share a limit, which leaves ordinary ones possible", () => {
  const cluster = new MetadataFixture();
  const { configs } = cluster.image;
  const created = Array.from({ length: 200 }, (_, i) => cluster.create(`t${i}`, 1, padded));
  expect(created.at(-1)?.code).toBe(ErrorCode.POLICY_VIOLATION);
  expect(configs.excessChars).toBeWithin(configExcessCharsMax - 64_000, configExcessCharsMax);
  expect(cluster.create("small", 1, { "retention.ms": "1" })?.code).toBe(ErrorCode.NONE);
  const operations = [
    { name: "consumer.session.timeout.ms", operation: "set", value: "50000" },
  ] as const;
  const byGroup = ["a", "b", "c"].map((id) =>
    alter(cluster, { resource: "group", name: id.repeat(32_000), operations }),
  );
  expect(byGroup.at(-1)).toBe(ErrorCode.POLICY_VIOLATION);
  const restored = buildImage(cluster.settings, snapshotOf(cluster.image));
  expect(restored.configs.excessChars).toBe(configs.excessChars);

  const deletions = Object.keys(padded).map(deletion);
  expect(alter(cluster, { resource: "topic", name: "t0", operations: deletions })).toBe(0);
  expect(cluster.create("second", 1, padded)?.code).toBe(ErrorCode.NONE);
  cluster.run({ kind: "delete-topics", topics: [...cluster.image.topics()].map(({ id }) => id) });
  expect(configs.excessChars).toBeLessThan(64_000);
});

test("configs: a change cannot delete any number of any names", () => {
  const cluster = new MetadataFixture();
  const remove = (names: string[]) =>
    alter(cluster, { resource: "group", name: "g", operations: names.map(deletion) });
  expect(remove(["unknown"])).toBe(ErrorCode.NONE);
  for (const name of ["\u0001", '"', "a".repeat(256)])
    expect(remove([name])).toBe(ErrorCode.INVALID_REQUEST);
  expect(remove(Array.from({ length: 2001 }, (_, i) => `${i}`))).toBe(ErrorCode.POLICY_VIOLATION);
});

test("access: the names in ACLs and quotas, and the users, are limited", () => {
  const cluster = new MetadataFixture();
  const { authorizer, quotas, users } = cluster.image;
  const names = Array.from({ length: 9000 }, (_, i) => `User:${i}`.padEnd(1000));
  const rule = {
    resourceType: "Topic",
    patternType: "Literal",
    host: "*",
    operation: "Read",
    permission: "Allow",
  } as const;
  const acls = names.map((name): Acl => ({ ...rule, resourceName: name, principal: name }));
  expect(codesOf(cluster.run({ kind: "create-acls", acls })).at(-1)).toBe(
    ErrorCode.POLICY_VIOLATION,
  );
  expect(authorizer.acls.nameChars).toBeWithin(accessNameCharsMax - 2001, accessNameCharsMax + 1);
  cluster.run({ kind: "delete-acls", filters: acls });
  expect(authorizer.acls.nameChars).toBe(0);

  const alterQuotas = (remove: boolean) => {
    const changes = names.map((entityName) => ({
      entity: ["user", "client-id"].map((entityType) => ({ entityType, entityName })),
      ops: [{ key: "producer_byte_rate", value: 1, remove }],
    }));
    return codesOf(cluster.run({ kind: "alter-quotas", changes, validateOnly: false }));
  };
  expect(alterQuotas(false).at(-1)).toBe(ErrorCode.POLICY_VIOLATION);
  expect(quotas.keyChars).toBeWithin(accessNameCharsMax - 2020, accessNameCharsMax + 1);
  alterQuotas(true);
  expect(quotas.keyChars).toBe(0);

  const bytes = new Uint8Array(0);
  const credentials = [
    { mechanism: 1, iterations: 4096, salt: bytes, storedKey: bytes, serverKey: bytes },
  ];
  for (let i = 1; i < usersMax; i += 1) users.set({ name: `${i}`, credentials });
  const changes = ["a", "b", "1"].map((name) => ({ name, credentials, deletions: [] }));
  expect(codesOf(cluster.run({ kind: "alter-users", users: changes }))).toEqual([
    0,
    ErrorCode.POLICY_VIOLATION,
    0,
  ]);
});

test("epochs: clients cannot move a partition whose remaining leader epochs are for failovers", () => {
  const cluster = new MetadataFixture({}, 3);
  cluster.create("t");
  const { image } = cluster;
  const topic = image.topicByName("t")?.id ?? noTopicId;
  const slot = cluster.slot("t");
  const move = () => {
    const nodes = [(image.leaderOf(slot) % 3) + 1];
    const partitions = [{ topic, partition: partitionIndex(0), nodes }];
    const outcome = cluster.run({ kind: "reassign", partitions });
    return outcome.kind === "reassign" ? outcome.partitions[0]?.code : undefined;
  };
  const before = image.epochOf(slot);
  for (let i = 0; i < 10; i += 1) move();
  expect<number>(image.epochOf(slot)).toBe(before + 10);

  using _ = spyOn(image, "epochOf").mockReturnValue(leaderEpoch(movableLeaderEpochMax));
  const { length } = cluster.log;
  expect([
    move(),
    cluster.run({ kind: "set-replication-factor", topic, replicationFactor: 2 }).result.code,
    cluster.run({ kind: "drain", node: nodeId(1), isMachine: false }).result.code,
  ]).toEqual(new Array(3).fill(ErrorCode.POLICY_VIOLATION));
  expect(cluster.log).toHaveLength(length);
});

const restoreEntriesOf = ({ image }: MetadataFixture) =>
  restoreEntries(image, new MetadataFixture().image, 1, new Random([1, 2, 3, 4], 0));

test("restore: large configs are spread over entries that the controller accepts", () => {
  const source = new MetadataFixture();
  const name = "errors.deadletterqueue.topic.name";
  const operations = [{ name, operation: "set", value: "€".repeat(10_000) }] as const;
  for (let i = 0; i < 120; i += 1) {
    if (i < 60) source.create(`t${i}`, 1, padded);
    alter(source, { resource: "group", name: `g${i}`, operations });
  }
  const sizes = restoreEntriesOf(source).map((records) =>
    Buffer.byteLength(JSON.stringify(records)),
  );
  expect(Math.max(...sizes)).toBeLessThan(metadataEntryBytesMax);
  expect(sizes.reduce((sum, size) => sum + size)).toBeGreaterThan(2 * metadataEntryBytesMax);
});

test("restore: a Deny ACL is committed before an older Allow", () => {
  const source = new MetadataFixture();
  const rule = { resourceType: "Topic", resourceName: "t", patternType: "Literal" } as const;
  const acls = (["Allow", "Deny"] as const).map(
    (permission): Acl => ({
      ...rule,
      principal: "User:a",
      host: "*",
      operation: "Read",
      permission,
    }),
  );
  source.run({ kind: "create-acls", acls });
  const restored = restoreEntriesOf(source)
    .flat()
    .flatMap((each) => (each.kind === "acls" ? each.added : []));
  expect(restored).toEqual(acls.toReversed());
});
