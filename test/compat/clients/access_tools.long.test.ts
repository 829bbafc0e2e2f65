// Kafka's own kafka-acls.sh and kafka-configs.sh against Pyralog.

import { expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { output } from "../../harness/process/child.ts";
import { node } from "../../harness/servers/pyralog.ts";
import { Server } from "../../harness/servers/server.ts";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { needJava, shortRunJavaFlags } from "../../harness/tools/tools.ts";

test("tools: kafka-acls.sh and kafka-configs.sh manage ACLs, quotas and credentials", async () => {
  const server = await Server.start(
    { node: { "security.authorization": "on", "security.super_users": "User:ANONYMOUS" } },
    node,
  );
  const java = [needJava(), ...shortRunJavaFlags, "-cp", `${kafkaLibs()}/*`];
  const tool = (main: string) => (args: string) =>
    output([...java, main, "--bootstrap-server", server.address, ...args.split(" ")], {
      timeoutMs: 120_000,
    });
  const acls = tool("org.apache.kafka.tools.AclCommand");
  const configs = tool("org.apache.kafka.tools.ConfigCommand");
  try {
    await using client = new Client({ bootstrap: [server.address] });
    await acls(
      "--add --allow-principal User:alice --consumer --topic ord --group g --resource-pattern-type prefixed",
    );
    expect(await acls("--list --topic orders --resource-pattern-type match")).toContain(
      "principal=User:alice, host=*, operation=READ, permissionType=ALLOW",
    );
    await acls("--remove --force --topic ord --resource-pattern-type prefixed");
    expect(await client.admin.acls.list()).toMatchObject([
      { resourceType: "Group", operation: "Read" },
    ]);

    await configs(
      "--alter --user alice --add-config producer_byte_rate=1024,request_percentage=12.5",
    );
    await configs(
      "--alter --user alice --add-config SCRAM-SHA-256=[iterations=8192,password=password-of-alice]",
    );
    const description = await configs("--describe --entity-type users");
    for (const text of [
      "producer_byte_rate=1024",
      "request_percentage=12.5",
      "SCRAM-SHA-256=iterations=8192",
    ])
      expect(description).toContain(text);
  } finally {
    await server.dispose();
  }
}, 300_000);
