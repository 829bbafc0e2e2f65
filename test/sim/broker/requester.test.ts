// Changes to users and ACLs that reach the controller after their client has lost its access.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Command } from "../../../src/contracts/host/commands.ts";
import { encodeAcl } from "../../../src/wire/acls.ts";
import { allow } from "../../node/access/probes.ts";
import { noRebalanceDelay, sendAs, startCoordinator } from "./group_requests.ts";

const acl = allow("job", ["Alter", "Cluster"], "kafka-cluster");

function setPassword(byte: number): Command {
  const key = new Uint8Array(32).fill(byte);
  const credentials = [
    { mechanism: 1, iterations: 4096, salt: key, storedKey: key, serverKey: key },
  ];
  return { kind: "alter-users", users: [{ name: "job", credentials, deletions: [] }] };
}

const deleteUser: Command = {
  kind: "alter-users",
  users: [{ name: "job", credentials: [], deletions: [1] }],
};

test.each<[string, Command[], number]>([
  [
    "ACL deleted",
    [{ kind: "delete-acls", filters: [acl] }],
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
  ],
  ["user deleted", [deleteUser], ErrorCode.SASL_AUTHENTICATION_FAILED],
  ["user created again", [deleteUser, setPassword(2)], ErrorCode.SASL_AUTHENTICATION_FAILED],
  ["password changed", [setPassword(2)], ErrorCode.NONE],
])("requester: the controller checks a delayed change (%s)", (_, changes, errorCode) => {
  const authorization = {
    mode: "on",
    superUsers: ["User:ANONYMOUS"],
    allowsUnprotected: false,
  } as const;
  const node = startCoordinator(noRebalanceDelay, ["t"], { authorization });
  node.cluster.commit({ kind: "create-acls", acls: [acl] });
  node.cluster.commit(setPassword(1));
  const propose = spyOn(node, "propose").mockImplementation(() => {});
  const key = new Uint8Array(32);
  const upsertions = [
    { name: "spare", mechanism: 1, iterations: 4096, salt: key, saltedPassword: key },
  ];
  const calls = [
    sendAs(node, "job", "CreateAcls", 3, { creations: [encodeAcl(acl)] }),
    sendAs(node, "job", "AlterUserScramCredentials", 0, { deletions: [], upsertions }),
  ];
  const delayed = [...propose.mock.calls];
  propose.mockRestore();
  for (const change of changes) node.cluster.commit(change);
  for (const proposal of delayed) node.propose(...proposal);
  node.runUntilIdle();
  for (const call of calls)
    expect(node.responseTo(call)).toMatchObject({ results: [{ errorCode }] });
  expect(node.image.users.get("spare") !== undefined).toBe(errorCode === ErrorCode.NONE);
});
