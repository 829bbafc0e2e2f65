import { expect, spyOn, test } from "bun:test";
import type { Acl } from "../../../contracts/access/acls.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { aclsMax, aclsPerCommandMax } from "../../../limits/limits.ts";
import { quotaChangeOf } from "../../../contracts/access/quotas.ts";
import { buildImage, fixtureSettings, MetadataFixture, snapshotOf } from "../fixture.ts";
import { Authorizer } from "./authorizer.ts";

const settings = { ...fixtureSettings, isAuthenticationEnabled: true };
const allow: Acl = {
  resourceType: "Topic",
  resourceName: "orders",
  patternType: "Literal",
  principal: "User:alice",
  host: "*",
  operation: "Read",
  permission: "Allow",
};
const deny: Acl = { ...allow, permission: "Deny" };

function canRead(authorizer: Authorizer, clientAddress = "10.1.2.3", name = "orders"): boolean {
  return authorizer.isAllowed({ principal: "User:alice", clientAddress }, "Read", "Topic", name);
}

function withAcls(...acls: Acl[]): Authorizer {
  const authorizer = new Authorizer(settings);
  authorizer.apply(acls, []);
  return authorizer;
}

test.each([
  ["0:0:0:0:0:0:0:1", "::1", true],
  ["2001:DB8::/33", "2001:db8:7fff::5", true],
  ["2001:db8::/33", "2001:db8:8000::5", false],
  ["fe80::1", "fe80::1%eth0", true],
  ["10.1.2.0/30", "::ffff:10.1.2.3", true],
  ["10.1.2.0/31", "10.1.2.3", false],
  ["0.0.0.0/0", "::1", false],
  ["localhost", "127.0.0.1", false],
])("authorizer: host %s matches %s: %p", (host, address, isMatch) => {
  expect(canRead(withAcls({ ...allow, host }), address)).toBe(isMatch);
  expect(canRead(withAcls(allow, { ...deny, host }), address)).toBe(!isMatch);
});

test("authorizer: an unknown address matches every Deny by host and no Allow", () => {
  expect(canRead(withAcls({ ...allow, host: "0.0.0.0/0" }), "")).toBe(false);
  expect(canRead(withAcls(allow, { ...deny, host: "10.0.0.1" }), "")).toBe(false);
});

test("authorizer: allow_everyone_if_no_acl_found covers only resources without any ACL", () => {
  const authorizer = new Authorizer({
    authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
  });
  const other: Acl = {
    ...allow,
    principal: "User:bob",
    resourceName: "ord",
    patternType: "Prefixed",
  };
  authorizer.apply([other], []);
  expect([canRead(authorizer), canRead(authorizer, "::1", "or")]).toEqual([false, true]);
  authorizer.apply([], [other]);
  expect(canRead(authorizer)).toBe(true);
});

test("authorizer: deleting one ACL keeps the others of its resource (CVE-2024-27309)", () => {
  const write: Acl = { ...allow, operation: "Write" };
  const authorizer = withAcls(allow, write, deny);
  authorizer.apply([], [{ ...write }]);
  expect(canRead(authorizer)).toBe(false);
  authorizer.apply([], [{ ...deny }]);
  expect(canRead(authorizer)).toBe(true);
});

test("authorizer: a snapshot replaces ACLs and quotas, and never exposes an Allow without its Deny", () => {
  const source = new MetadataFixture();
  const setQuota = (user: string, rate: number | null) =>
    source.run({
      kind: "alter-quotas",
      changes: [quotaChangeOf({ user }, { producer_byte_rate: rate })],
      validateOnly: false,
    });
  const stale = { ...allow, resourceName: "stale" };
  source.run({ kind: "create-acls", acls: [stale] });
  setQuota("stale", 1);
  const lagging = buildImage(settings, source.log);
  source.run({ kind: "delete-acls", filters: [stale] });
  source.run({ kind: "create-acls", acls: [allow, deny] });
  setQuota("stale", null);
  setQuota("alice", 2);
  for (const record of snapshotOf(source.image)) {
    lagging.apply(record, 0);
    expect(canRead(lagging.authorizer)).toBe(false);
  }
  expect([...lagging.authorizer.acls.values()]).toEqual([allow, deny]);
  expect(lagging.quotas.entries).toEqual(source.image.quotas.entries);
});

test("authorizer: the number of ACLs is limited per request and per cluster", () => {
  const fixture = new MetadataFixture();
  const acls = Array.from({ length: aclsMax }, (_, i) => ({ ...allow, principal: `User:${i}` }));
  const overLimit = { code: ErrorCode.POLICY_VIOLATION };
  expect(
    fixture.run({ kind: "create-acls", acls: acls.slice(0, aclsPerCommandMax + 1) }),
  ).toMatchObject({ result: overLimit });
  fixture.image.authorizer.apply(acls.slice(1), []);
  expect(fixture.run({ kind: "create-acls", acls: [deny, allow] })).toMatchObject({
    changes: [{ code: 0 }, overLimit],
  });
  expect(
    fixture.run({ kind: "delete-acls", filters: [{ ...allow, principal: null }] }),
  ).toMatchObject({ result: overLimit });
});

test("authorizer: only an ACL that names _schemas allows changing it", () => {
  const caller = { principal: "User:alice", clientAddress: "10.1.2.3" };
  const operations = ["Read", "Create", "Write", "Delete", "Alter", "AlterConfigs"] as const;
  const allowedBy = (...patterns: Partial<Acl>[]) => {
    const authorizer = withAcls(
      ...patterns.map((each): Acl => ({ ...allow, operation: "All", ...each })),
    );
    return operations.filter((each) => authorizer.isAllowed(caller, each, "Topic", "_schemas"));
  };
  expect(allowedBy({ resourceName: "*" }, { resourceName: "_", patternType: "Prefixed" })).toEqual([
    "Read",
  ]);
  expect(allowedBy({ resourceName: "_schemas" })).toEqual([...operations]);
  expect(
    allowedBy({ resourceName: "_schemas" }, { resourceName: "*", permission: "Deny" }),
  ).toEqual([]);
});

test("authorizer: a search for any allowed name checks each name with an Allow once", () => {
  const write: Acl = { ...allow, operation: "Write" };
  const authorizer = withAcls(
    ...Array.from({ length: 100 }, (_, i) => ({ ...allow, resourceName: `read-${i}` })),
    ...Array.from({ length: 9 }, (_, i) => ({ ...write, host: `10.0.0.0/${7 + i}` })),
    { ...write, permission: "Deny" },
  );
  const caller = { principal: "User:alice", clientAddress: "10.0.0.1" };
  const checks = spyOn(authorizer, "isAllowed");
  expect(authorizer.isAllowedOnAny(caller, "Write", "Topic")).toBe(false);
  expect(checks).toHaveBeenCalledTimes(2);
  authorizer.apply([{ ...write, patternType: "Prefixed" }], []);
  expect(authorizer.isAllowedOnAny(caller, "Write", "Topic")).toBe(true);
});

test("authorizer: a decision does not visit the ACLs of other hosts", () => {
  let visits = 0;
  const blocked = Array.from({ length: 2000 }, (_, i) => ({
    ...deny,
    principal: "User:*",
    host: `10.${i >> 8}.${i & 255}.0/${24 + (i % 4)}`,
    get operation() {
      visits += 1;
      return deny.operation;
    },
  }));
  const authorizer = withAcls(allow, ...blocked);
  visits = 0;
  expect([canRead(authorizer, "10.8.2.3"), canRead(authorizer, "10.1.2.3")]).toEqual([true, false]);
  expect(visits).toBe(1);
  authorizer.apply([], blocked);
  expect(canRead(authorizer, "10.1.2.3")).toBe(true);
  // The address is that of the previous decision, and the range has a new length.
  authorizer.apply([{ ...deny, host: "10.0.0.0/8" }], []);
  expect(canRead(authorizer, "10.1.2.3")).toBe(false);
});

test("authorizer: a search for any allowed name does not visit the ACLs of other principals", () => {
  let visits = 0;
  const others = Array.from({ length: 100 }, (_, i) => ({
    ...allow,
    get principal() {
      visits += 1;
      return `User:${i}`;
    },
  }));
  const authorizer = withAcls(...others);
  const canReadAny = () =>
    authorizer.isAllowedOnAny({ principal: "User:alice", clientAddress: "::1" }, "Read", "Topic");
  visits = 0;
  for (const principal of ["User:alice", "User:*"]) {
    expect(canReadAny()).toBe(false);
    authorizer.apply([{ ...allow, principal }], []);
    expect(canReadAny()).toBe(true);
    authorizer.apply([], [{ ...allow, principal }]);
    expect([...authorizer.acls.allowsOf("Topic", principal)]).toEqual([]);
  }
  expect(visits).toBe(0);
});

test("authorizer: a link's holder may only read, and only where its maker may", () => {
  const authorizer = withAcls({ ...allow, operation: "All", host: "10.0.0.0/8" });
  const isAllowed = (operation: "Read" | "Write", name = "orders", clientAddress = "10.1.2.3") =>
    authorizer.isAllowed({ principal: "Link:alice", clientAddress }, operation, "Topic", name);
  expect(isAllowed("Read")).toBe(true);
  expect(isAllowed("Write")).toBe(false);
  expect(isAllowed("Read", "payments")).toBe(false);
  expect(isAllowed("Read", "orders", "192.0.2.1")).toBe(false);
});

test("authorizer: reading a results topic needs Read on its main topic and on all of its groups", () => {
  const name = "__pyralog_results.orders";
  const onGroup = (resourceName: string): Acl => ({
    ...allow,
    resourceType: "Group",
    resourceName,
  });
  const canReadWith = (...acls: Acl[]): boolean => {
    const authorizer = new Authorizer(settings, undefined, () => "billing,a%2Cb");
    authorizer.apply(acls, []);
    return canRead(authorizer, undefined, name);
  };
  const groups = [onGroup("billing"), onGroup("a,b")];
  expect([
    canReadWith(allow, ...groups),
    canReadWith(allow, onGroup("billing")),
    canReadWith({ ...allow, resourceName: "*" }),
    canReadWith({ ...allow, resourceName: name }, ...groups),
    canReadWith(allow, deny, ...groups),
  ]).toEqual([true, false, false, false, false]);
});
