// Authorization and quota administration. A super user manages generated ACLs, and the user alice
// sends a request of each API under them.

import { pbkdf2Sync } from "node:crypto";
import * as fc from "fast-check";
import { type Acl, aclOperations } from "../../../../src/contracts/access/acls.ts";
import { componentsOf, entityOf, quotaKeys } from "../../../../src/contracts/access/quotas.ts";
import { deletedAcls, describedAcls, encodeAcl, encodeFilter } from "../../../../src/wire/acls.ts";
import { type ApiName, apis } from "../../../../src/wire/apis.ts";
import { accessOf, createResources, probes } from "../../../node/access/probes.ts";
import { command, type Family, mostly, versionOf, weighted } from "../family.ts";
import { awaitMetadata } from "../metadata_barrier.ts";
import { Session } from "../session.ts";

const alice = { username: "alice", password: "password-of-alice" };

export async function createAlice(session: Session): Promise<void> {
  const salt = Buffer.alloc(16, 1);
  const iterations = 4096;
  const saltedPassword = pbkdf2Sync(alice.password, salt, iterations, 32, "sha256");
  await session.query("AlterUserScramCredentials", 0, {
    upsertions: [{ name: alice.username, mechanism: 1, iterations, salt, saltedPassword }],
  });
}

class State {
  resources = { name: "", topicId: "" };
  alice: Session | undefined;
}

/** A second session with the same server, logged in as alice. */
export function aliceOf(session: Session): Session {
  const { target } = session;
  return (session.state(State).alice ??= new Session({
    ...target,
    address: target.saslAddress ?? "",
    user: alice,
  }));
}

/** "$" stands for the session's prefix. The resources are named "$-orders". */
const resourceName = fc.constantFrom("$-orders", "$-orders", "$-ord", "$", "*", "$-orders2");
const aclFields = {
  resourceType: fc.constantFrom("Topic", "Topic", "Group", "Cluster", "TransactionalId"),
  resourceName,
  patternType: fc.constantFrom("Literal", "Prefixed"),
  principal: fc.constantFrom("User:alice", "User:alice", "User:*", "User:bob", "Group:alice"),
  host: fc.constantFrom("*", "*", "*", "127.0.0.1", "10.0.0.1", "127.0.0.0/8", "10.0.0.0/8"),
  operation: fc.constantFrom("All", ...aclOperations.slice(0, 11)),
  permission: fc.constantFrom("Allow", "Allow", "Allow", "Deny"),
};
const acl = fc
  .record<Acl>(aclFields)
  .map(
    (each): Acl =>
      each.resourceType === "Cluster" ? { ...each, resourceName: "kafka-cluster" } : each,
  );
const invalidAcl = fc
  .tuple(
    acl,
    fc.constantFrom<Partial<Acl>>(
      { principal: "alice" },
      { resourceName: "" },
      { resourceType: "Cluster" },
      { host: "10.0.0.0/33" },
    ),
  )
  .map(([valid, change]) => ({ ...valid, ...change }));
const filter = fc
  .tuple(
    fc.record({ ...aclFields, patternType: fc.constantFrom("Literal", "Prefixed", "Match") }),
    fc.subarray(Object.keys(aclFields), { minLength: 1, maxLength: 3 }),
  )
  .map(([all, kept]) =>
    Object.fromEntries(Object.entries(all).filter(([field]) => kept.includes(field))),
  );

function expand<T>(session: Session, value: T): T {
  return JSON.parse(JSON.stringify(value).replaceAll("$", session.prefix));
}

function compareUnordered(
  session: Session,
  api: ApiName,
  version: number,
  values: readonly unknown[],
): void {
  session.exchanges.push({
    api,
    version,
    response: values.map((each) => JSON.stringify(each)).sort(),
  });
}

async function createAcls(session: Session, version: number, acls: readonly Acl[]): Promise<void> {
  await session.send("CreateAcls", version, { creations: expand(session, acls).map(encodeAcl) });
  await awaitMetadata(session);
}

const setup = command(
  "Setup",
  { acls: fc.array(acl, { minLength: 10, maxLength: 80, size: "max" }) },
  async (session, { acls }) => {
    session.state(State).resources = await createResources(session, `${session.prefix}-orders`);
    await createAcls(session, 3, acls);
  },
);

const requests = probes.flatMap(
  ({ api, request, since = apis[api].versions[0], until = apis[api].versions[1] }, index) =>
    // AlterShareGroupOffsets would turn a deleted group into a share group.
    apis[api].key >= 1000 || api === "AlterShareGroupOffsets"
      ? []
      : command(
          `${api}#${index}`,
          { version: fc.integer({ min: since, max: until }) },
          async (session, { version }) => {
            const state = session.state(State);
            const body = request(state.resources, version);
            const response = await aliceOf(session).query(api, version, body);
            const { operations, ...rest } = accessOf(response, state.resources.name);
            // A listing also has the topics of other sequences.
            session.exchanges.push({
              api,
              version,
              response: probes[index]?.isListing ? rest : { ...rest, operations },
            });
            if (!/^(Create|Delete)|^Metadata/.test(api)) return;
            await awaitMetadata(session);
            if (api !== "DeleteTopics" || rest.denials.length > 0) return;
            state.resources = await createResources(session, state.resources.name);
            await awaitMetadata(session);
          },
        ),
);

/** Kafka withholds a group from a user who may not describe the topics that it is assigned. */
const describeConsumerGroups = command(
  "ConsumerGroupDescribe",
  {
    version: versionOf("ConsumerGroupDescribe"),
    groups: fc.array(fc.constantFrom("$-orders2", "$-orders2", "$-orders", "$-missing", ""), {
      minLength: 1,
      maxLength: 2,
    }),
    hasMember: mostly(true, false),
  },
  async (session, { version, groups, hasMember }) => {
    const { name } = session.state(State).resources;
    const member = { groupId: `${name}2`, memberId: "m", rebalanceTimeoutMs: 60_000 };
    const heartbeat = (memberEpoch: number) =>
      session.query("ConsumerGroupHeartbeat", 1, {
        ...member,
        memberEpoch,
        subscribedTopicNames: [name],
        topicPartitions: [],
      });
    if (hasMember) await heartbeat(0);
    const groupIds = [...new Set(expand(session, groups))];
    const response = await aliceOf(session).query("ConsumerGroupDescribe", version, { groupIds });
    const codes = response.groups.map(({ groupId, errorCode }) => [groupId, errorCode]);
    compareUnordered(session, "ConsumerGroupDescribe", version, codes);
    if (hasMember) await heartbeat(-1);
  },
);

const aclCommands = fc.oneof(
  command(
    "CreateAcls",
    {
      version: versionOf("CreateAcls"),
      acls: fc.array(weighted([5, acl], [1, invalidAcl]), { minLength: 1 }),
    },
    (session, { version, acls }) => createAcls(session, version, acls),
  ),
  command(
    "DescribeAcls",
    { version: versionOf("DescribeAcls"), filter },
    async (session, { version, filter }) => {
      const response = await session.query(
        "DescribeAcls",
        version,
        encodeFilter(expand(session, filter)),
      );
      compareUnordered(session, "DescribeAcls", version, describedAcls(response));
    },
  ),
  command(
    "DeleteAcls",
    { version: versionOf("DeleteAcls"), filters: fc.array(filter, { minLength: 1, maxLength: 2 }) },
    async (session, { version, filters }) => {
      const response = await session.query("DeleteAcls", version, {
        filters: expand(session, filters).map(encodeFilter),
      });
      compareUnordered(session, "DeleteAcls", version, deletedAcls(response));
      await awaitMetadata(session);
    },
  ),
);

const entityType = fc.constantFrom("user", "user", "client-id", "client-id", "ip", "unknown");
const entityName = fc.constantFrom("10.0.0.1", "10.0.0.2", null);
const quotaCommands = fc.oneof(
  command(
    "AlterClientQuotas",
    {
      version: versionOf("AlterClientQuotas"),
      entity: fc.uniqueArray(fc.record({ entityType, entityName }), {
        selector: (each) => each.entityType,
        minLength: 1,
        maxLength: 2,
      }),
      // The limits are too high to throttle the test.
      ops: fc.array(
        fc.record({
          key: fc.constantFrom(...quotaKeys),
          value: mostly(1e9, 1e9 + 0.5, 0, -1, 3e9),
          remove: mostly(false, true),
        }),
        { minLength: 1, maxLength: 2 },
      ),
      validateOnly: mostly(false, true),
    },
    async (session, { version, validateOnly, ...change }) => {
      const { entries } = await session.query("AlterClientQuotas", version, {
        entries: [change],
        validateOnly,
      });
      compareUnordered(
        session,
        "AlterClientQuotas",
        version,
        entries.map(({ errorCode }) => errorCode),
      );
      await awaitMetadata(session);
    },
  ),
  command(
    "DescribeClientQuotas",
    {
      version: versionOf("DescribeClientQuotas"),
      components: fc.array(
        fc
          .tuple(entityType, entityName, fc.constantFrom(1, 2))
          .map(([entityType, match, type]) => ({
            entityType,
            match,
            matchType: match === null ? type : 0,
          })),
        { maxLength: 2 },
      ),
      strict: mostly(false, true),
    },
    async (session, { version, ...request }) => {
      const { errorCode, entries } = await session.query("DescribeClientQuotas", version, request);
      const quotas = (entries ?? []).flatMap(({ entity, values }) =>
        values.map((value) => [componentsOf(entityOf(entity)), value]),
      );
      compareUnordered(session, "DescribeClientQuotas", version, [errorCode, ...quotas]);
    },
  ),
);

export const accessFamily: Family = {
  name: "access",
  description:
    "ACL and quota administration, and each API's denials, listings and authorized operations under generated ACLs, compared with StandardAuthorizer",
  weight: 2,
  isExclusive: true,
  setup,
  commands: weighted(
    [10, fc.oneof(...requests)],
    [1, describeConsumerGroups],
    [1, aclCommands],
    [2, quotaCommands],
  ),
  async cleanUp(session) {
    session.state(State).alice?.close();
    await session.query("DeleteAcls", 3, { filters: [encodeFilter({})] });
    await session.query("DeleteTopics", 5, {
      topicNames: [`${session.prefix}-orders`],
      timeoutMs: 30_000,
    });
    const { entries } = await session.query("DescribeClientQuotas", 1, {});
    await session.query("AlterClientQuotas", 1, {
      entries: entries?.map(({ entity, values }) => ({
        entity,
        ops: values.map(({ key }) => ({ key, remove: true })),
      })),
    });
  },
};
