// Workers with the least permissions that the guide names.

import { expect, test } from "bun:test";
import { Client, PermanentError } from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { admin, createUser, saslSettings } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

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

    // Without Create and AlterConfigs, a first use must accept expiry. It gets the group's defaults, but no topic.
    await root.topic("new").declare({ partitions: 1 });
    await root.topic("new").send("job");
    await root.admin.acls.create(
      (["Topic", "Group"] as const).map((resourceType) => {
        return { ...read, resourceType, resourceName: "new", patternType: "Literal" };
      }),
    );
    const fail = () => Promise.reject(new PermanentError("down"));
    const refused = worker.queue("new").work(fail, { untilEmpty: true });
    expect((await rejectionOf(refused)).message).toContain("allowExpiry");
    await worker.queue("new").work(fail, { untilEmpty: true, allowExpiry: true, onError() {} });
    const report = async () =>
      root.admin.groups.explainLag(await root.admin.groups.describe("new"));
    expect(await report()).toMatchObject({
      lag: 1,
      causes: [{ reason: expect.stringContaining("topic dlq.new does not exist") }],
    });
    expect((await rejectionOf(worker.queue("new").declare())).message).toContain("AlterConfigs");
    const alter = { ...read, operation: "AlterConfigs", patternType: "Literal" } as const;
    await root.admin.acls.create([{ ...alter, resourceType: "Group", resourceName: "new" }]);
    expect((await rejectionOf(worker.queue("new").declare())).message).toContain("allowExpiry");
    const expiring = await worker.queue("new").declare({ allowExpiry: true });
    expect(expiring).toMatchObject({ holdsJobs: false });
    expect(await root.admin.queues.describe("new")).toMatchObject([
      { hold: null, retentionMs: 604_800_000, status: "blocked" },
    ]);
    for (const settings of [{ configs: { "retention.ms": -1 } }, { partitions: 2 }])
      expect((await rejectionOf(worker.queue("new").declare(settings))).message).toContain(
        "TOPIC_AUTHORIZATION_FAILED",
      );
    expect((await root.admin.cluster(["dlq.new"])).topics).toEqual([]);
    expect(await root.queue("new").declare()).toMatchObject({ holdsJobs: true });
    await until("the dead letter", async () => (await report()).lag === 0);

    // A declaration that creates the topic sets the hold without AlterConfigs, and a repeat finds it.
    await root.admin.acls.create([
      { ...alter, resourceType: "Group", resourceName: "own" },
      { ...alter, resourceType: "Group", resourceName: "own", operation: "Describe" },
      { ...alter, resourceType: "Topic", resourceName: "own", operation: "Create" },
      { ...alter, resourceType: "Topic", resourceName: "own", operation: "Describe" },
    ]);
    for (const _ of [1, 2]) expect((await worker.queue("own").declare()).holdsJobs).toBe(true);

    await root.queue("hidden").declare();
    const listed = (await worker.admin.queues.list()).queues.map(({ group }) => group);
    expect(listed).toEqual(["jobs", "new", "own"]);

    // A Deny on a queue's topic covers its dead letters.
    const letters = { ...alter, resourceType: "Topic", operation: "Read" } as const;
    const readLetters = () => worker.topic("dlq.new").read({ key: "none" });
    await root.admin.acls.create([{ ...letters, resourceName: "dlq.new" }]);
    await readLetters();
    await root.admin.acls.create([{ ...letters, resourceName: "new", permission: "Deny" }]);
    expect((await rejectionOf(readLetters())).message).toContain("TOPIC_AUTHORIZATION_FAILED");

    // A first use does not make the node copy the records of a topic that the worker may not read.
    const copies = "errors.deadletterqueue.copy.record.enable";
    await root.topic("secret").declare({ partitions: 1 });
    await root.topic("secret").send("job");
    await root.queue("secret").work(() => {}, { untilEmpty: true });
    await root.admin.configure({ group: "secret" }, { [copies]: null });
    await root.admin.acls.create([
      { ...read, resourceType: "Group", resourceName: "secret", patternType: "Literal" },
    ]);
    await worker
      .queue("jobs", { group: "secret" })
      .work(() => {}, { untilEmpty: true, allowExpiry: true });
    const configs = await root.admin.groups.configs("secret");
    expect(configs.find(({ name }) => name === copies)?.value).toBe("false");
  } finally {
    await server.dispose();
  }
}, 60_000);

test("queue: a clear or a deletion spares a queue that the caller cannot see, and a denial changes nothing", async () => {
  const server = await Server.start({ node: saslSettings });
  try {
    const connect = (user: typeof admin) =>
      new Client({ bootstrap: [server.address], sasl: { mechanism: "SCRAM-SHA-256", ...user } });
    await using root = connect(admin);
    await using service = connect(await createUser(server, "service"));
    for (const group of ["jobs", "hidden"]) await root.queue("jobs", { group }).declare();
    await root.queue("jobs").send("job");
    const grant = (
      operation: "Read" | "Delete" | "AlterConfigs",
      resourceType: "Topic" | "Group",
      resourceName = "jobs",
    ) =>
      root.admin.acls.create([
        { principal: "User:service", operation, resourceType, resourceName },
      ]);
    const failureOf = async (call: Promise<unknown>) => (await rejectionOf(call)).message;
    const queue = service.queue("jobs");
    await grant("Read", "Topic");
    await grant("Read", "Group");
    expect(await failureOf(queue.clear({ delayed: true }))).toContain("has 1 other queue, which");
    expect((await queue.clear()).lost.waiting).toBe(1);
    await grant("AlterConfigs", "Group");
    expect(await failureOf(queue.delete({ topic: true }))).toContain("has 1 other queue, which");
    expect(await failureOf(queue.delete())).toContain("Delete on topic dlq.jobs");
    await grant("Delete", "Topic", "dlq.jobs");
    expect(await failureOf(queue.delete())).toContain("Delete on group jobs");
    await root.admin.topic("dlq.jobs");
    await grant("Delete", "Group");
    expect((await queue.delete()).deletedTopics).toEqual(["dlq.jobs"]);
    expect(await root.admin.queues.describe("jobs")).toMatchObject([
      { group: "hidden", waiting: 1 },
    ]);
  } finally {
    await server.dispose();
  }
}, 60_000);
