// The SCRAM credential APIs on an in-memory node.

import { expect, test } from "bun:test";
import type { DescribeUserScramCredentialsResponse } from "../../../proto/kafka/50_describe_user_scram_credentials.ts";
import type { AlterUserScramCredentialsResponse } from "../../../proto/kafka/51_alter_user_scram_credentials.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { usersPerRequestMax } from "../../../src/limits/limits.ts";
import { buildImage, fixtureSettings, snapshotOf } from "../../../src/core/metadata/fixture.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";
import { roundTrip } from "./admin_requests.ts";

const valid = {
  name: "alice",
  mechanism: 1,
  iterations: 4096,
  salt: Uint8Array.of(1),
  saltedPassword: new Uint8Array(32),
};

function alter(
  node: ScriptedNode,
  changes: readonly object[],
  deletions: readonly object[] = [],
): number[] {
  const upsertions = changes.map((each) => ({ ...valid, ...each }));
  const { results } = roundTrip<AlterUserScramCredentialsResponse>(
    node,
    "AlterUserScramCredentials",
    0,
    { deletions, upsertions },
  );
  return results.map(({ errorCode }) => errorCode);
}

function describe(node: ScriptedNode, ...names: readonly string[]) {
  const users = names.map((name) => ({ name }));
  const { results } = roundTrip<DescribeUserScramCredentialsResponse>(
    node,
    "DescribeUserScramCredentials",
    0,
    { users },
  );
  return results.map(({ user, errorCode }) => [user, errorCode]);
}

test("users: an invalid change fails for its user as a whole, and for no other user", () => {
  const node = startNode();
  const none = new Uint8Array(0);
  for (const change of [
    { name: "" },
    { iterations: 4095 },
    { iterations: 16_385 },
    { salt: none },
    { saltedPassword: none },
  ])
    expect(alter(node, [change, { name: "bob" }])).toEqual([ErrorCode.UNACCEPTABLE_CREDENTIAL, 0]);
  expect(alter(node, [{}, { mechanism: 0 }])).toEqual([ErrorCode.UNSUPPORTED_SASL_MECHANISM]);
  expect(alter(node, [{}], [{ name: "alice", mechanism: 1 }])).toEqual([
    ErrorCode.DUPLICATE_RESOURCE,
  ]);
  expect(alter(node, [{}], [{ name: "alice", mechanism: 2 }])).toEqual([
    ErrorCode.RESOURCE_NOT_FOUND,
  ]);
  expect(describe(node)).toEqual([["bob", 0]]);
  expect(describe(node, "alice", "bob", "bob")).toEqual([
    ["alice", ErrorCode.RESOURCE_NOT_FOUND],
    ["bob", ErrorCode.DUPLICATE_RESOURCE],
  ]);

  const many = Array.from({ length: usersPerRequestMax + 1 }, (_, i) => ({
    name: `${i}`.padEnd(255, "€"),
    salt: new Uint8Array(256),
  }));
  expect(new Set(alter(node, many))).toEqual(new Set([ErrorCode.POLICY_VIOLATION]));
  expect(new Set(alter(node, many.slice(1)))).toEqual(new Set([0]));
});

test("users: a snapshot removes deleted users from a lagging node and never hides the others", () => {
  const node = startNode();
  const { image } = node.node.broker;
  alter(node, [{}, { name: "bob" }]);
  const lagging = buildImage(fixtureSettings, snapshotOf(image));
  alter(node, [{ name: "carol" }], [{ name: "bob", mechanism: 1 }]);
  for (const record of snapshotOf(image)) {
    lagging.apply(record, image.index);
    expect(lagging.users.get("alice")).toBeDefined();
  }
  expect(lagging.users.sorted()).toEqual(image.users.sorted());
  expect(lagging.users.sorted().map(({ name }) => name)).toEqual(["alice", "carol"]);
});
