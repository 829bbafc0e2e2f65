// Runs the commands of docs/migrating_from_kafka.md in order, from three Kafka brokers to three nodes in
// two stages, and back. Both clusters have TLS and SCRAM.

import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client } from "../../src/client/client.ts";
import { openNetwork, TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import {
  Child,
  freePort,
  output,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { KafkaCluster } from "../harness/servers/kafka_cluster.ts";
import { node, nodeCommand } from "../harness/servers/pyralog.ts";
import { Server } from "../harness/servers/server.ts";
import { createCertificate } from "../harness/tools/certificates.ts";
import { root } from "../harness/tools/tools.ts";
import { Applications, type Site } from "./migrating_applications.ts";

const topics = ["orders", "payments", "accounts"];
const stages = [
  `${topics.join()},input,output,app-.*,forgotten`,
  "numbers,sums,changelog__.*,jobs,dlq.jobs,history",
];
const password = "password-of-shop";
const retryMs = 120_000;
const copyMsMax = 300_000;

/** The code blocks of the guide, and the shell that runs them. */
class Guide {
  readonly folder = scratchDir("migration");
  readonly blocks = [
    ...readFileSync(join(root, "docs/migrating_from_kafka.md"), "utf8").matchAll(
      /```sh\n(.*?)```/gs,
    ),
  ].map(([, text = ""]) => text);
  variables = "";

  constructor() {
    const script = `#!/bin/sh\nexec ${nodeCommand().join(" ")} "$@"\n`;
    writeFileSync(join(this.folder, "pyralog"), script, { mode: 0o755 });
  }

  /** Removes and returns the next block, which must contain `text`. */
  next(text: string): string {
    expect(this.blocks[0]).toContain(text);
    return this.blocks.shift() ?? "";
  }

  command(script: string): string[] {
    const setup = `cd ${this.folder}; export XDG_CONFIG_HOME=$PWD/config PATH=$PWD:$PATH`;
    return ["bash", "-euo", "pipefail", "-c", [setup, this.variables, script].join("\n")];
  }

  /** Returns all output of a script that must exit with 1. */
  fail(script: string): Promise<string> {
    return output(this.command(`exec 2>&1\n${script}`), { codes: [1] });
  }

  run(script: string): Promise<string> {
    return output(this.command(script));
  }
}

function httpUrl(server: Server): string {
  return /HTTP\s+(http\S+)/.exec(server.log())?.[1] ?? "";
}

/** Writes binary values and headers. Partition 3 of `orders` stays empty. */
async function produce(client: Client, first: number, count: number): Promise<void> {
  const producer = client.producer({ compression: "gzip" });
  const records = Array.from({ length: count }, (_, i) => first + i).flatMap((id) => [
    { topic: "orders", partition: id % 3, key: `${id}`, value: Uint8Array.of(0, 255, id) },
    { topic: "accounts", key: `${id % 20}`, value: id % 7 === 0 ? null : `${id}` },
  ]);
  await Promise.all(records.map((each) => producer.send({ ...each, headers: [["trace", "1"]] })));
}

/** Returns the records of each partition, without timestamps. */
async function read(client: Client, topic: string): Promise<unknown[][]> {
  const partitions: unknown[][] = [];
  const options = { untilEnd: true, isolation: "read_committed" } as const;
  for await (const { partition, records } of client.consumer([{ topic }], options))
    for (const { offset, key, value, headers } of records)
      (partitions[partition] ??= []).push([
        offset,
        key?.toBase64(),
        value?.toBase64(),
        headers.length,
      ]);
  return partitions;
}

async function fillKafka(guide: Guide, kafka: Client, address: string): Promise<void> {
  await guide.run(`
    export PYRALOG_BOOTSTRAP=${address}
    echo ${password} | tee kafka.password | pyralog user create admin --password-stdin
    for topic in input output numbers sums jobs forgotten; do pyralog topic create $topic -p 2; done
    pyralog topic create dlq.jobs -c errors.deadletterqueue.group.enable=true
    pyralog topic create history -c retention.bytes=1000
    seq 5000 | pyralog produce history
    pyralog group reset slow --topic history --to offset:50
    pyralog group config workers --set share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.jobs
    pyralog topic create orders -p 4 -c retention.ms=123456789 -c message.timestamp.type=LogAppendTime
    pyralog topic create payments -p 2 -c flush.messages=1000
    pyralog topic create accounts -p 2 -c cleanup.policy=compact
    echo ${password} | tee shop.password | pyralog user create shop --password-stdin
    pyralog acl add shop --producer --consumer --topic 'ord*' --topic accounts --group billing
    pyralog acl add '*' --deny --operation delete --topic orders --host 10.0.0.1
    pyralog quota set user=shop --produce 10MiB
    pyralog quota set 'client-id=*' --fetch 100MiB
    echo '"string"' > order.avsc
    pyralog schema create orders-value order.avsc --http "\${OLD_REGISTRY%/registry}"`);
  await produce(kafka, 0, 600);
  await kafka.admin.deleteRecords("orders", 0, 50);
  for (const group of ["connect-audit", "billing"])
    await kafka.admin.groups.commit(group, [{ topic: "orders", partition: 0, offset: 200 }]);
  const network = openNetwork([address]);
  for (const [id, outcome] of (["commit", "abort", "commit", "abort"] as const).entries()) {
    const producer = new TransactionalProducer(network, `payments-${id}`);
    await producer.init();
    await producer.write("payments", Buffer.from(outcome), 5);
    await producer.end(outcome);
  }
  await network.close();
}

async function startServers(guide: Guide, stack: AsyncDisposableStack) {
  const own = <T extends Server | Cluster | KafkaCluster>(each: T) =>
    stack.adopt(each, () => each.dispose());
  const { cert, key } = createCertificate(guide.folder, "kafka-ca");
  const keystore = join(guide.folder, "keystore.pem");
  writeFileSync(keystore, Buffer.concat([readFileSync(key), readFileSync(cert)]));
  const ports = [freePort(), freePort(), freePort()];
  // Only the brokers and the setup use the plaintext listener.
  const kafkaOptions = (id: number) => ({
    saslPort: ports[id - 1] ?? 0,
    authorization: { superUser: "User:ANONYMOUS;User:admin", allowsUnprotected: false },
    broker: {
      "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_SSL",
      "ssl.keystore.type": "PEM",
      "ssl.keystore.location": keystore,
      "default.replication.factor": 3,
      "offsets.topic.num.partitions": 3,
      "transaction.state.log.num.partitions": 1,
      "share.coordinator.state.topic.num.partitions": 1,
      "group.initial.rebalance.delay.ms": 0,
      "log.retention.hours": 1000,
    },
  });
  const source = own(await KafkaCluster.start(3, kafkaOptions)).server(1);
  const brokers = ports.map((port) => `127.0.0.1:${port}`);
  const registry = own(await Server.start({}, node));
  await guide.run("pyralog init --tls --nodes 3");
  const file = (name: string) => join(guide.folder, "pyralog-cluster/node-1", name);
  const settings = {
    "server.http_addr": "127.0.0.1:0",
    "security.tls.cert": file("tls.crt"),
    "security.tls.key": file("tls.key"),
    "security.authentication": "SCRAM-SHA-256",
    "kafka.offsets_topic_num_partitions": 1,
    "kafka.transaction_state_log_num_partitions": 1,
    "kafka.log_retention_check_interval_ms": 1000,
    "security.super_users": "User:admin",
    "security.bootstrap_password_file": file("admin.password"),
  };
  const cluster = own(await Cluster.start(3, { node: settings }));
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  guide.variables = guide
    .next("KAFKA=")
    .replace("kafka-1:9092", brokers.join())
    .replace("http://registry:8081", `${httpUrl(registry)}/registry`)
    .replace(/TOPICS=.*/, `TOPICS='${stages.join()}'`)
    .replace("pyralog-1:9092", bootstrap.join())
    .replace("https://pyralog-1:8080", httpUrl(cluster.server(1)));
  const logIn = (addresses: string[], ca: string, username: string, secret: string): Site => {
    const sasl = { mechanism: "SCRAM-SHA-256", username, password: secret } as const;
    const client = new Client({
      bootstrap: addresses,
      retryMs,
      sasl,
      tls: { ca: readFileSync(ca) },
    });
    return { client: stack.use(client), bootstrap: addresses.join(), ca, password: secret };
  };
  const old = logIn(brokers, cert, "admin", password);
  await fillKafka(guide, old.client, source.address);
  const next = logIn(
    bootstrap,
    file("ca.crt"),
    "admin",
    readFileSync(file("admin.password"), "utf8").trim(),
  );
  return { cluster, old, next, registry, shop: logIn(bootstrap, next.ca, "shop", password).client };
}

test("migration: the guide moves applications from Kafka in two stages, and goes back", async () => {
  await using stack = new AsyncDisposableStack();
  const guide = stack.adopt(new Guide(), ({ folder }) => removeScratchDir(folder));
  const { cluster, old, next, registry, shop } = await startServers(guide, stack);
  const kafka = old.client;
  const pyralog = next.client;
  const apps = new Applications(guide.folder);
  const inputs = ["input", "numbers", "jobs"];
  await apps.feed(old, ...inputs);
  await Promise.all([apps.runStreams(old), apps.runQuix(old), apps.runWorker(old)]);
  await kafka.admin.configure({ group: "workers" }, { "share.auto.offset.reset": null });
  await apps.feed(old, ...inputs);

  await guide.run(guide.next("profile create"));
  const findings = await guide.fail(guide.next("mirror check"));
  expect(findings.match(/^error  .*/gm)).toEqual([
    expect.stringMatching(/group slow .* retention.bytes/),
  ]);
  expect(findings).toMatch(/warning +payments +flush.messages=1000 is not copied/);
  expect(findings).toMatch(/warning +user shop/);
  await guide.run(guide.next("user create"));

  const mirror = new Child({
    command: guide.command(`exec ${guide.next("pyralog mirror --from")}`),
    logPath: join(guide.folder, "mirror.log"),
  });
  stack.defer(() => mirror.kill("SIGKILL"));
  const until = (what: string, condition: () => Promise<boolean> | boolean) =>
    waitUntil(
      what,
      mirror,
      copyMsMax,
      async () => (await condition()) || void (await Bun.sleep(500)),
    );
  const untilCopied = async () => {
    for (const topic of topics) {
      const records = await read(kafka, topic);
      await until(`${topic} is copied`, async () =>
        Bun.deepEquals(await read(pyralog, topic).catch(String), records),
      );
    }
  };
  await untilCopied();
  await until("the rest is copied", () =>
    /(?=.*\d ACLs)(?=.*\d quotas)(?=.*imported)/s.test(mirror.log()),
  );
  expect(new Set(await pyralog.admin.acls.list())).toEqual(new Set(await kafka.admin.acls.list()));
  expect(new Set(await pyralog.admin.quotas.list())).toEqual(
    new Set(await kafka.admin.quotas.list()),
  );
  expect(await guide.run("pyralog schema get orders-value")).toContain('"string"');
  expect(await guide.run("pyralog topic config orders")).toContain("123456789");
  expect(await guide.run("pyralog topic config accounts")).toMatch(/compact[^]*3600000000/);

  // Node 1 stays up, because a restart would change its HTTP port.
  const victim = cluster.server(cluster.controller === 3 ? 2 : 3);
  for (let first = 600; first < 1200; first += 60) {
    await produce(kafka, first, 60);
    if (first === 900) await victim.kill9();
  }
  await victim.start();
  await kafka.admin.acls.delete([{ permission: "Deny" }]);
  await untilCopied();
  expect(await guide.run(guide.next("mirror verify"))).toMatch(/orders +0 +50 +400 +350 +none/);
  await until("the removed ACL is gone", () => mirror.log().includes("removed 1 ACL"));

  // The group is behind: partition 0 ends at offset 400, with the keys 1194 and 1197.
  const committed = [398, 400, 400, 0].map((offset, partition) => ({
    topic: "orders",
    partition,
    offset,
  }));
  await kafka.admin.groups.commit("billing", committed);
  const promotion = guide.next("mirror promote").trim();
  const promote = (stage: number) => promotion.replace(/STAGE=.*/, `STAGE='${stages[stage]}'`);
  await guide.run(promote(0));
  // Closing the old topics must not affect the new ones.
  await kafka.admin.acls.delete([{ principal: "User:shop" }]);
  await apps.feed(next, "input");
  await Promise.all([apps.runStreams(next), apps.runQuix(old)]);
  await until("the mirror ignores that", () => mirror.log().includes("not copying a change"));
  await produce(shop, 1200, 30);
  const consume =
    "pyralog consume orders -g billing --format '%k\\n' --username shop --password-file shop.password";
  expect(await guide.run(`${consume} | sort`)).toBe(
    await guide.run("seq 1194 3 1197; seq 1200 1229"),
  );
  expect(await pyralog.admin.groups.offsets("connect-audit")).toMatchObject([{ offset: 200 }]);
  await kafka.producer().send({ topic: "forgotten", value: "stray" });
  const inOldRegistry = `XDG_CONFIG_HOME=$PWD/none pyralog schema`;
  await guide.run(`
    echo '"int"' > int.avsc; pyralog schema create input-value int.avsc
    echo '"long"' > long.avsc; ${inOldRegistry} create numbers-value long.avsc --http ${httpUrl(registry)}`);

  await apps.feed(old, "numbers");
  expect(await guide.fail(`${promote(1)} --timeout 1s`)).toMatch(
    /nothing was promoted: group slow/,
  );
  await kafka.admin.configureTopic("history", { "retention.bytes": 1_000_000 });
  await guide.run(promote(1));
  await apps.feed(next, "numbers", "jobs");
  await Promise.all([apps.runQuix(next), apps.runWorker(next)]);
  expect(await guide.run("pyralog group config workers")).toContain("dlq.jobs");
  expect(await guide.run("pyralog schema get numbers-value")).toContain('"long"');
  expect(await guide.run("pyralog consume history -g slow --format '%s\\n'")).toBe(
    await guide.run("seq 51 5000"),
  );
  expect(await guide.run("pyralog mirror status 2>&1")).toMatch(
    /forgotten was promoted, but the source has later records/,
  );
  await until(
    "Kafka Streams has left",
    async () => (await pyralog.admin.groups.describe("app")).state === "Empty",
  );
  expect(await mirror.stop()).toBe(0);

  await apps.feed(next, ...inputs);
  await guide.run("seq 5001 5010 | pyralog produce history");
  const rollback = guide.next("mirror rollback").trim();
  expect(await guide.fail(rollback)).toContain("another producer has written to forgotten");
  // Kafka rejects a record, so the last command has to resume.
  await guide.run("pyralog --profile kafka topic config numbers --set max.message.bytes=50");
  expect(await guide.fail(`${rollback} --ignore-stray-records`)).toMatch(/numbers\/\d from offset/);
  await guide.run("pyralog --profile kafka topic config numbers --set max.message.bytes=1000000");
  await guide.run(`${rollback} --ignore-stray-records`);
  for (const topic of topics) expect(await read(kafka, topic)).toEqual(await read(pyralog, topic));
  expect((await kafka.admin.groups.lag("billing")).map(({ lag }) => lag)).toEqual([0, 0, 0, 0]);
  expect(await guide.run("pyralog --profile kafka consume history -g slow --format '%s\\n'")).toBe(
    await guide.run("seq 5001 5010"),
  );
  const schema = await fetch(`${httpUrl(registry)}/registry/schemas/ids/10000001`);
  expect(await schema.json()).toMatchObject({ schema: '"int"' });
  apps.deleteState("streams");
  await apps.feed(old, ...inputs);
  await Promise.all([apps.runStreams(old), apps.runQuix(old), apps.runWorker(old)]);
  expect(guide.blocks).toEqual([]);
}, 900_000);
