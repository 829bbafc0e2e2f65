// The APIs of features that neither server has here: several log directories and delegation tokens.

import * as fc from "fast-check";
import { command, type Family, mostly, versionOf } from "../family.ts";
import type { Request, Session } from "../session.ts";
import { aliceOf } from "./access.ts";
import { createTopic, deleteTopics, topicRef } from "./topics.ts";

const alterLogDirs = command(
  "AlterReplicaLogDirs",
  {
    version: versionOf("AlterReplicaLogDirs"),
    dirs: fc.array(
      fc.record({
        path: mostly("own", "/missing", ""),
        suffix: mostly("t", "missing"),
        partitions: fc.array(fc.constantFrom(0, 1, 2, -1), { maxLength: 3 }),
      }),
      { maxLength: 3 },
    ),
  },
  async (session, { version, dirs }) => {
    const { results } = await session.query("DescribeLogDirs", 4, { topics: [] });
    await session.send("AlterReplicaLogDirs", version, {
      dirs: dirs.map(({ path, suffix, partitions }) => ({
        path: path === "own" ? results[0]?.logDir : path,
        topics: [{ ...topicRef(session, suffix), partitions }],
      })),
    });
  },
);

type TokenApi = `${"Create" | "Renew" | "Expire" | "Describe"}DelegationToken`;

function tokenCommand<A extends TokenApi>(api: A, ...requests: readonly Request<A>[]) {
  return command(
    api,
    { version: versionOf(api), request: fc.constantFrom(...requests), hasLogin: fc.boolean() },
    async (session: Session, { version, request, hasLogin }) => {
      const response = await (hasLogin ? aliceOf(session) : session).query(api, version, request);
      session.exchanges.push({ api, version, response });
    },
  );
}

const bob = { principalType: "User", principalName: "bob" };

export const optionalApiFamily: Family = {
  name: "optional-apis",
  description:
    "AlterReplicaLogDirs with one log directory, and the delegation token APIs with tokens disabled, with and without a login",
  weight: 1,
  setup: command("CreateTopic", {}, (session) => createTopic(session)),
  commands: fc.oneof(
    alterLogDirs,
    tokenCommand(
      "CreateDelegationToken",
      { maxLifetimeMs: -1 },
      { renewers: [bob], ownerPrincipalType: null, ownerPrincipalName: null },
      { ownerPrincipalType: "User", ownerPrincipalName: "alice" },
      { ownerPrincipalType: "User", ownerPrincipalName: "bob" },
      { renewers: [{ ...bob, principalType: "Group" }] },
    ),
    tokenCommand("RenewDelegationToken", { renewPeriodMs: -1 }),
    tokenCommand("ExpireDelegationToken", { expiryTimePeriodMs: 1000 }),
    tokenCommand("DescribeDelegationToken", { owners: null }, { owners: [] }, { owners: [bob] }),
  ),
  cleanUp(session) {
    aliceOf(session).close();
    return deleteTopics(session);
  },
};
