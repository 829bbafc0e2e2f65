// The newer options of Confluent's Python serializers, on topics that validate schema IDs.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { Server } from "../../harness/servers/server.ts";
import { get } from "../http/http.ts";
import { baseOf, call } from "./http.ts";
import { pythonPath, runLines } from "./tools.ts";

test("registry: serializers put GUIDs in headers and select versions by metadata", async () => {
  const env = { PYTHONPATH: pythonPath() };
  const server = await Server.start();
  try {
    const base = baseOf(server);
    const topics = ["avro", "json", "protobuf"];
    const configs = { "confluent.value.schema.validation": "true" };
    const client = new Client({ bootstrap: [server.address] });
    for (const name of topics) await client.admin.createTopic({ name, partitions: 1, configs });
    await client.close();
    const command = [
      "python3",
      join(import.meta.dir, "serializers.py"),
      `${base}/registry`,
      server.address,
    ];
    expect(await runLines(command, [], env)).toEqual(
      topics.flatMap((topic) => [`${topic} a gift 1`, `${topic} a gift 0`]),
    );
    for (const topic of topics) {
      const { body } = await get(`${base}/v1/topics/${topic}/records?valueFormat=schema`);
      const versions = await call(server, `GET /schemas?subjectPrefix=${topic}`);
      const value = { value: "a gift" };
      expect(body.records).toMatchObject(
        [0, 1].map((i) => ({ value, valueSchemaId: versions[i].id })),
      );
    }
  } finally {
    await server.dispose();
  }
}, 600_000);
