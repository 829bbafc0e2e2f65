import { expect, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Acl } from "../../../contracts/access/acls.ts";
import { planMemory } from "../../../limits/memory_plan.ts";
import { buildImage, MetadataFixture, snapshotOf } from "../fixture.ts";
import { type ClusterImage, partitionLimitOf } from "../metadata.ts";
import { metadataShareOf } from "../metadata_weights.ts";

const { NONE, POLICY_VIOLATION } = ErrorCode;

function limitedTo(limit: number, cluster = new MetadataFixture()): MetadataFixture {
  const settings = Object.assign(cluster.settings, { memory: { ...planMemory(2 ** 29), limit } });
  settings.memory.limit /= metadataShareOf(settings);
  return cluster;
}

function codeOf(outcome: object): number | undefined {
  return (outcome as { changes: { code: number }[] }).changes[0]?.code;
}

function setConfig(
  cluster: MetadataFixture,
  resource: "topic" | "group",
  name: string,
  value: string | null,
) {
  const config = resource === "topic" ? "retention.ms" : "consumer.session.timeout.ms";
  const operations = [{ name: config, operation: value ? "set" : "delete", value }] as const;
  const changes = [{ resource, name, operations, replace: false }];
  return codeOf(cluster.run({ kind: "alter-configs", changes, validateOnly: false }));
}

function aclOf(resourceName: string): Acl {
  const rule = { host: "*", operation: "Read", permission: "Allow" } as const;
  return { resourceType: "Topic", patternType: "Literal", resourceName, principal: "U:a", ...rule };
}

function quotaOf(entityName: string, remove = false) {
  const ops = [{ key: "producer_byte_rate", value: 1, remove }];
  return { entity: [{ entityType: "user", entityName }], ops };
}

function userOf(name: string, saltSize = 0) {
  const salt = new Uint8Array(saltSize);
  const key = new Uint8Array(0);
  const credentials = [{ mechanism: 1, iterations: 4096, salt, storedKey: key, serverKey: key }];
  return { name, credentials, deletions: [] };
}

const add = {
  group: (cluster, name) => setConfig(cluster, "group", name, "50000"),
  acl: (cluster, name) => codeOf(cluster.run({ kind: "create-acls", acls: [aclOf(name)] })),
  quota: (cluster, name) =>
    codeOf(cluster.run({ kind: "alter-quotas", changes: [quotaOf(name)], validateOnly: false })),
  user: (cluster, name) => codeOf(cluster.run({ kind: "alter-users", users: [userOf(name)] })),
} satisfies Record<string, (cluster: MetadataFixture, name: string) => number | undefined>;

/** Returns how many entries fit. */
function fill(addOne: (name: string) => number | undefined): number {
  let count = 0;
  while (count < 1000 && addOne(`${count}`.padStart(4, "0")) === NONE) count += 1;
  expect(addOne("last")).toBe(POLICY_VIOLATION);
  return count;
}

function weightsOf(image: ClusterImage): number[] {
  const { topicNamesWeight, configs, authorizer, quotas } = image;
  return [topicNamesWeight, configs.weight, authorizer.acls.weight, quotas.weight];
}

test("metadata space: the names and configs of topics take the place of partitions", () => {
  const countOf = (nameLength: number, configs = {}): number => {
    const cluster = limitedTo(1e6);
    return fill((name) => cluster.create(name.padEnd(nameLength, "x"), 1, configs)?.code);
  };
  const padded = (space: string) => ({ "retention.ms": "1".padEnd(990, space) });
  expect([countOf(4), countOf(249), countOf(4, padded(" ")), countOf(4, padded("\u3000"))]).toEqual(
    [99, 71, 30, 15],
  );
});

test.each([
  ["group", 137],
  ["acl", 151],
  ["quota", 170],
  ["user", 25],
] as const)("metadata space: entries take the room of partitions (%s)", (kind, count) => {
  const cluster = limitedTo(1e6);
  expect(fill((name) => add[kind](cluster, name))).toBe(count);
  expect(cluster.create("t")?.code).toBe(POLICY_VIOLATION);
});

test("metadata space: the error gives the use and the limit", () => {
  const cluster = limitedTo(1e6);
  cluster.create("t", 80);
  expect(cluster.create("u", 20)).toMatchObject({
    code: POLICY_VIOLATION,
    message: expect.stringContaining(
      "uses 0.8 MB and would exceed 1.0 MB, 9% of server.memory_limit",
    ),
  });
});

test("metadata space: the entries of one command count together", () => {
  const names = Array.from({ length: 200 }, (_, i) => `${i}`);
  const operations = [
    { name: "consumer.session.timeout.ms", operation: "set", value: "50000" },
  ] as const;
  const groups = names.map(
    (name) => ({ resource: "group", name, operations, replace: false }) as const,
  );
  for (const command of [
    { kind: "create-acls", acls: names.map(aclOf) },
    { kind: "alter-quotas", changes: names.map((name) => quotaOf(name)), validateOnly: false },
    { kind: "alter-users", users: names.map((name) => userOf(name)) },
    { kind: "alter-configs", changes: groups, validateOnly: false },
  ] as const) {
    const { changes } = limitedTo(1e6).run(command) as { changes: readonly { code: number }[] };
    expect([changes[0]?.code, changes.at(-1)?.code]).toEqual([NONE, POLICY_VIOLATION]);
  }
});

test("metadata space: configs leave less room for further partitions", () => {
  const cluster = limitedTo(1e6);
  cluster.create("t", 1, { "retention.ms": "1".padEnd(30_000) });
  const codes = [60, 50].map((count) => {
    const topics = [{ name: "t", count, assignments: null }];
    const outcome = cluster.run({
      kind: "create-partitions",
      topics,
      validateOnly: false,
      wall: 1,
    });
    return outcome.kind === "create-partitions" ? outcome.topics[0]?.code : undefined;
  });
  expect(codes).toEqual([POLICY_VIOLATION, NONE]);
});

test("metadata space: above the limit, the metadata loads, shrinks and can be administered", () => {
  const cluster = new MetadataFixture();
  cluster.create("t", 500, { "retention.ms": "1" });
  limitedTo(2e6, cluster);
  for (const addOne of Object.values(add))
    expect(fill((name) => addOne(cluster, name))).toBeGreaterThan(0);
  limitedTo(1000, cluster);
  const restored = buildImage(cluster.settings, snapshotOf(cluster.image));
  expect(weightsOf(restored)).toEqual(weightsOf(cluster.image));

  const removals = [quotaOf("0000", true), quotaOf("none", true)];
  expect([
    setConfig(cluster, "topic", "t", "1".padEnd(100)),
    setConfig(cluster, "topic", "t", "9223372036854775807"),
    setConfig(cluster, "group", "0000", null),
    codeOf(cluster.run({ kind: "alter-users", users: [userOf("0000", 256)] })),
    add.quota(cluster, "0000"),
    ...removals.map((change) =>
      codeOf(cluster.run({ kind: "alter-quotas", changes: [change], validateOnly: false })),
    ),
  ]).toEqual([POLICY_VIOLATION, ...new Array(6).fill(NONE)]);
  cluster.run({ kind: "delete-acls", filters: [aclOf("0000")] });
  cluster.run({ kind: "delete-topics", topics: [...cluster.image.topics()].map(({ id }) => id) });
  const shrunk = weightsOf(buildImage(cluster.settings, snapshotOf(cluster.image)));
  expect(weightsOf(cluster.image)).toEqual(shrunk);
  // A lagging node applies a snapshot to the image that it has.
  for (const record of snapshotOf(cluster.image)) restored.apply(record, restored.index + 1);
  expect(weightsOf(restored)).toEqual(shrunk);
});

/** As after an upgrade, or after the limit was lowered. */
function aboveLimit(kind: "partitions" | "users"): MetadataFixture {
  const cluster = new MetadataFixture();
  cluster.create("t", kind === "partitions" ? 200 : 1);
  if (kind === "users") for (let i = 0; i < 30; i += 1) add.user(cluster, `${i}`);
  return limitedTo(1e6, cluster);
}

test.each(["partitions", "users"] as const)(
  "metadata space: above the limit, internal topics are still created (%s)",
  (kind) => {
    const layout = { partitions: 50, replicationFactor: 1, assignments: [] };
    const configs = [{ name: "cleanup.policy", value: "compact" }];
    const topics = [{ name: "__transaction_state", ...layout, configs, internal: true }];
    const outcome = aboveLimit(kind).run({ kind: "create-topics", topics, validateOnly: false });
    expect(outcome).toMatchObject({ topics: [{ code: NONE }] });
  },
);

test.each(["partitions", "users"] as const)(
  "metadata space: above the limit, _schemas is created only if it is small (%s)",
  (kind) => {
    const cluster = aboveLimit(kind);
    const compact = { "cleanup.policy": "compact" };
    expect([
      cluster.create("_schemas", 2, compact)?.code,
      cluster.create("_schemas", 1, { "retention.ms": "1".padEnd(2000) })?.code,
      cluster.create("_schemas", 1, compact)?.code,
    ]).toEqual([ErrorCode.INVALID_PARTITIONS, POLICY_VIOLATION, NONE]);
  },
);

test.each(["partitions", "users"] as const)(
  "metadata space: above the limit, a client learns that its topic exists (%s)",
  (kind) => {
    const cluster = aboveLimit(kind);
    expect(cluster.create("t")?.code).toBe(ErrorCode.TOPIC_ALREADY_EXISTS);
    expect(cluster.create("new")?.code).toBe(POLICY_VIOLATION);
    const topics = [{ name: "t", count: cluster.image.partitionCount, assignments: null }];
    expect(
      cluster.run({ kind: "create-partitions", topics, validateOnly: false, wall: 1 }),
    ).toMatchObject({
      topics: [{ code: ErrorCode.INVALID_PARTITIONS }],
    });
  },
);

test("metadata space: the topics of one command count together", () => {
  const cluster = limitedTo(1e6);
  const layout = { replicationFactor: 1, assignments: [], configs: [], internal: false };
  const topics = [40, 70, 40].map((partitions, i) => ({ name: `t${i}`, partitions, ...layout }));
  const full = { code: POLICY_VIOLATION, message: expect.stringContaining("limited to 100") };
  expect(cluster.run({ kind: "create-topics", topics, validateOnly: false })).toMatchObject({
    topics: [{ code: NONE }, full, { code: NONE }],
  });
  const increases = ["t0", "t2"].map((name) => ({ name, count: 55, assignments: null }));
  expect(
    cluster.run({ kind: "create-partitions", topics: increases, validateOnly: false, wall: 1 }),
  ).toMatchObject({ topics: [{ code: NONE }, full] });
});

test("metadata space: a bucket lowers the number of partitions that fit", () => {
  const cluster = limitedTo(8_000_000);
  const withoutBucket = partitionLimitOf(cluster.image);
  Object.assign(cluster.settings, { remote: {} });
  expect([withoutBucket, partitionLimitOf(cluster.image)]).toEqual([800, 500]);
});
