// Every version of every Kafka API: without a login, as a user who lacks one of the ACLs that it
// needs, and as a user who has only those.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { type Acl, denialCodes } from "../../../src/contracts/access/acls.ts";
import { encodeAcl, encodeFilter } from "../../../src/wire/acls.ts";
import { apis } from "../../../src/wire/apis.ts";
import { Session } from "../../compat/differential/session.ts";
import { node } from "../../harness/servers/pyralog.ts";
import { admin, createUser, saslSettings } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { accessOf, allow, createResources, type Probe, probes } from "./probes.ts";

let server: Server;
let root: Session;
let alice: Session;
let anonymous: Session;

beforeAll(async () => {
  const kafka = { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 };
  server = await Server.start({ node: saslSettings, kafka }, node);
  const target = { name: "pyralog", address: server.address } as const;
  root = new Session({ ...target, user: admin });
  alice = new Session({ ...target, user: await createUser(server, "alice") });
  anonymous = new Session(target);
});
afterAll(() => server.dispose());

function versionsOf({ api, since = apis[api].versions[0], until = apis[api].versions[1] }: Probe) {
  return Array.from({ length: until - since + 1 }, (_, i) => since + i);
}

async function setAcls(acls: readonly Acl[]): Promise<void> {
  await root.query("DeleteAcls", 3, { filters: [encodeFilter({})] });
  await root.query("CreateAcls", 3, { creations: acls.map(encodeAcl) });
}

test("access: only the APIs of the login have no probe for some version", () => {
  const uncovered = Object.values(apis).filter(
    ({ name, versions: [min, max] }) =>
      new Set(probes.filter(({ api }) => api === name).flatMap(versionsOf)).size <= max - min,
  );
  expect(uncovered.map(({ name }) => name).sort()).toEqual([
    "ApiVersions",
    "SaslAuthenticate",
    "SaslHandshake",
  ]);
});

for (const [index, probe] of probes.entries()) {
  const { api, needs, isListing } = probe;
  test(`access: ${api} needs ${needs.map((need) => need.join(" on ")).join(", ") || "a login"}`, async () => {
    const name = `resource-${index}`;
    const resources = await createResources(root, name);
    const sendAll = async (session: Session) => {
      const responses = [];
      for (const version of versionsOf(probe))
        responses.push(await session.send(api, version, probe.request(resources, version)));
      return responses;
    };
    const isRedrive = api === "AlterDeadJobs";
    const further = isRedrive ? [allow("alice", ["Read", "Group"], `${name}.redrive`)] : [];
    const observe = async (acls: readonly Acl[]) => {
      await setAcls([...acls, ...further]);
      const responses = await sendAll(alice);
      expect(responses).not.toContain(null);
      return responses.map((response) => accessOf(response, name));
    };

    expect(new Set(await sendAll(anonymous))).toEqual(new Set([null]));
    const granted = needs.map((need) => allow("alice", need, name));
    for (const [i, need] of needs.entries()) {
      const notGranted = granted.with(i, allow("bob", need, name));
      const overruled: Acl[] = [
        ...granted,
        allow("alice", ["All", need[1]], name),
        { ...allow("alice", need, name), permission: "Deny" },
      ];
      // ClusterAction is an alternative for the first API, and Delete for the second.
      if (api === "WriteTxnMarkers" || api === "DescribeErasures") overruled.splice(-2, 1);
      const code =
        api === "Fetch" || api === "CreateTopics"
          ? denialCodes.Topic
          : api === "InitProducerId" && need[1] === "Topic"
            ? denialCodes.Cluster
            : denialCodes[need[1]];
      for (const each of [...(await observe(notGranted)), ...(await observe(overruled))])
        expect(each).toMatchObject(isListing ? { isNamed: false } : { denials: [code] });
    }
    for (const each of await observe(granted))
      expect(each).toMatchObject({ denials: [], ...(isListing && { isNamed: true }) });
  });
}
