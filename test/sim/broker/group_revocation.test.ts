// Group requests honor ACLs and logins that end while they wait, and cannot outrun the audit log.

import { expect, test } from "bun:test";
import { ConsumerProtocolSubscription } from "../../../proto/records/consumer_protocol.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import { encodeVersioned } from "../../../src/wire/codec.ts";
import type { ScriptedNode } from "../scripted.ts";
import { start } from "./consumer_group_requests.ts";
import { assignmentTo, Coordinator, subscriptionTo } from "./group_fixture.ts";
import {
  commitRequest,
  joinAndSync,
  joinRequest,
  noRebalanceDelay,
  roundTrip,
  sendAs,
  startCoordinator,
  sync,
  syncRequest,
} from "./group_requests.ts";

test("group revocation: DeleteGroups waits for the audit log", () => {
  const node = start();
  roundTrip(node, "OffsetCommit", 9, commitRequest(node, 9, 1));
  node.auditBacklogOf = () => Infinity;
  expect(roundTrip<object>(node, "DeleteGroups", 2, { groupsNames: ["g"] })).toMatchObject({
    results: [{ errorCode: ErrorCode.THROTTLING_QUOTA_EXCEEDED }],
  });
});

const authorization = { mode: "on", superUsers: [], allowsUnprotected: true } as const;

/** The first ACL on the group denies every other user. */
function reserveGroupForAnonymous(node: ScriptedNode): void {
  const acl = {
    resourceType: "Group",
    resourceName: "g",
    patternType: "Literal",
    principal: "User:ANONYMOUS",
    host: "*",
    operation: "Read",
    permission: "Allow",
  } as const;
  node.cluster.commit({ kind: "create-acls", acls: [acl] });
}

test.each(["JoinGroup", "SyncGroup"])(
  "group revocation: a waiting %s whose ACL is revoked returns no data",
  (api) => {
    const node = startCoordinator(noRebalanceDelay, ["t"], { authorization });
    const { memberId, generationId } = joinAndSync(node);
    let call = sendAs(node, "mallory", "JoinGroup", 3, joinRequest());
    if (api === "JoinGroup") reserveGroupForAnonymous(node);
    roundTrip(node, "JoinGroup", 9, joinRequest({ memberId }));
    if (api === "SyncGroup") {
      const joined = node.responseTo(call) as { memberId: string };
      call = sendAs(node, "mallory", api, 5, syncRequest(joined.memberId, generationId + 1));
      reserveGroupForAnonymous(node);
      expect(sync(node, memberId, generationId + 1, []).errorCode).toBe(ErrorCode.NONE);
    }
    expect(node.responseTo(call)).toMatchObject({
      errorCode: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    });
  },
);

test("group revocation: a classic member is not assigned a topic that it may not describe", () => {
  const shard = new Coordinator({ t: 1, secret: 3 }, "secret");
  shard.beat("m", { subscribedTopicNames: [] });
  const protocols = subscriptionTo(["secret", "t"]);
  const { memberId = "", generation = 0 } =
    shard.join({ protocols, requiresMemberId: false }).result ?? {};
  expect(shard.sync(memberId, generation).result?.assignment).toEqual(assignmentTo("t", 1));
  expect(shard.shard.membershipOf("g").isSubscribedTo("secret")).toBe(false);
});

test.each(["secret", "missing"])(
  "group revocation: an upgrade requires Describe on the topics that the members name (%s)",
  (hidden) => {
    const codeOfUpgrade = (subscribed: string, assigned: string, owned: string) => {
      const shard = new Coordinator({ t: 1, secret: 3 }, hidden);
      shard.loadClassic("g", 1, ["t"], assignmentTo(assigned, 1));
      shard.reload();
      const metadata = encodeVersioned(ConsumerProtocolSubscription, 1, {
        topics: [subscribed],
        userData: null,
        generationId: -1,
        rackId: null,
        ownedPartitions: [{ topic: owned, partitions: [partitionIndex(0)] }],
      });
      shard.join({ protocols: [{ name: "range", metadata }], requiresMemberId: false });
      return shard.beat("m").errorCode;
    };
    expect(codeOfUpgrade("t", "t", "t")).toBe(ErrorCode.NONE);
    expect(codeOfUpgrade(hidden, "t", "t")).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
    expect(codeOfUpgrade("t", hidden, "t")).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
    expect(codeOfUpgrade("t", "t", hidden)).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  },
);

test("group revocation: an offset reset waits for the audit log, unless its client disconnects", () => {
  const node = start();
  node.auditBacklogOf = () => Infinity;
  const kept = node.send("OffsetCommit", 8, commitRequest(node, 8, 1), 1);
  const dropped = node.send("OffsetCommit", 8, commitRequest(node, 8, 2), 2);
  node.tick(10_000);
  expect(node.responseTo(kept)).toBeUndefined();
  node.disconnect(2);
  node.auditBacklogOf = () => 0;
  node.tick(1000);
  expect(node.responseTo(kept)).toMatchObject({ topics: [{ partitions: [{ errorCode: 0 }] }] });
  expect(node.responseTo(dropped)).toBeUndefined();
});
