// Workers with the least permissions that the guide names.

import { expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { admin, createUser, saslSettings } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";

test("queue: a worker needs only Read, also for its dead letters, and fails without it", async () => {
  const server = await Server.start({ node: saslSettings });
  try {
    const connect = (user: typeof admin) =>
      new Client({ bootstrap: [server.address], sasl: { mechanism: "SCRAM-SHA-256", ...user } });
    await using root = connect(admin);
    await using worker = connect(await createUser(server, "worker"));
    await root.queue("jobs").declare({ attempts: 2, backoffMs: 0 });
    await root.queue("jobs").send("job");
    const work = () =>
      worker
        .queue("jobs")
        .work(() => Promise.reject(new Error("down")), { untilEmpty: true, onError() {} });
    expect((await rejectionOf(work())).message).toContain("GROUP_AUTHORIZATION_FAILED");
    const read = {
      principal: "User:worker",
      host: "*",
      operation: "Read",
      permission: "Allow",
    } as const;
    await root.admin.acls.create(
      (["Topic", "Group"] as const).map((resourceType) => {
        return { ...read, resourceType, resourceName: "jobs", patternType: "Literal" };
      }),
    );
    await work();
    const { promise: letter, resolve } = Promise.withResolvers();
    void root.topic("dlq.jobs").consume("reader", resolve);
    expect(await letter).toMatchObject({
      value: "job",
      headers: { "__dlq.errors.message": "Error: down" },
    });
  } finally {
    await server.dispose();
  }
}, 60_000);
