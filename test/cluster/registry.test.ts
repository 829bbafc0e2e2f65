// The registry on three nodes: visibility of new schemas, and registrations under kill -9.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { frameWithSchemaId } from "../../src/contracts/log/schema_frame.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";
import { get, send } from "../node/http/http.ts";
import { baseOf, call, register } from "../node/registry/http.ts";
import { checkRace, contender } from "../node/registry/race.ts";
import { source } from "../node/registry/sources.ts";

let cluster: Cluster;
let client: Client;
const node = (i: number) => cluster.server(1 + (i % 3));

beforeAll(async () => {
  cluster = await Cluster.start(3, { node: { "server.http_addr": "127.0.0.1:0" } });
  client = new Client({ bootstrap: [0, 1, 2].map((i) => node(i).address), retryMs: 60_000 });
}, 120_000);

afterAll(async () => {
  await client.close();
  await cluster.dispose();
});

const configs = { "confluent.value.schema.validation": "true" };

test("registry: every node sees a schema as soon as it is registered", async () => {
  await client.admin.createTopic({ name: "fresh", partitions: 3, configs });
  const producer = client.producer({ lingerMs: 0 });
  for (let i = 0; i < 9; i += 1) {
    const schema = source("JSON", { title: `${i}` });
    const { id } = await register(node(i), "fresh-value", schema);
    const [byId, latest] = await Promise.all([
      call(node(i + 1), `GET /schemas/ids/${id}`),
      call(node(i + 2), "GET /subjects/fresh-value/versions/latest"),
      producer.send({
        topic: "fresh",
        partition: Math.floor(i / 3),
        value: Uint8Array.of(0, 0, 0, 0, id),
      }),
    ]);
    expect([byId.schema, latest.id]).toEqual([schema.text, id]);
  }
  expect((await client.admin.topic("_schemas")).partitions[0]?.replicas).toHaveLength(3);
});

async function race(first: number, count: number, killCount: number): Promise<void> {
  const acknowledged: { subject: string; schema: string; id: number }[] = [];
  let next = 0;
  let kills = 0;
  const attempt = async (i: number): Promise<void> => {
    const { subject, schema } = contender(first + i);
    let retries = 0;
    await until(`registration ${i} has an outcome`, async () => {
      retries += 1;
      const response = await register(node(i + retries), subject, source("AVRO", schema)).catch(
        () => ({}),
      );
      if ("id" in response) acknowledged.push({ subject, schema, id: response.id });
      return "id" in response || response.error_code === 409;
    });
  };
  const killPoint = () => ((kills + 1) * count) / (killCount + 1);
  const work = async (): Promise<void> => {
    while (next < count) {
      // Keeps registrations for every kill, however slowly a node restarts.
      if (next > killPoint() + 24 && kills < killCount) await Bun.sleep(10);
      else await attempt(next++);
    }
  };
  const crash = async (): Promise<void> => {
    while (kills < killCount) {
      await until("the next kill is due", () => next >= killPoint());
      const { body } = await get(`${baseOf(node(0))}/v1/topics/_schemas/partitions`);
      const victim = node((body.items?.[0].leader ?? 1) - (kills % 3 === 2 ? 0 : 1));
      await victim.kill9();
      await victim.start();
      kills += 1;
    }
  };
  await Promise.all([crash(), ...Array.from({ length: 12 }, work)]);
  expect(acknowledged).toHaveLength(count / 3);
  for (const i of [0, 1, 2])
    expect(
      checkRace(acknowledged, await call(node(i), "GET /schemas?subjectPrefix=race-")),
    ).toEqual([]);
}

test(
  "registry: 120 registrations race through three nodes under kill -9",
  () => race(0, 120, 1),
  300_000,
);
test(
  "[long] registry: 1,002 registrations race through three nodes under kill -9",
  () => race(120, 1002, 9),
  900_000,
);

test("registry: without a quorum, known IDs are served and unknown ones are not reported absent", async () => {
  await client.admin.createTopic({ name: "alone", partitions: 1, replicas: 1, configs });
  const survivor = cluster.server((await client.admin.topic("alone")).partitions[0]?.leader ?? 0);
  const { id } = await register(survivor, "alone-value", source("AVRO", '"null"'));
  const produce = async (schemaId: number) => {
    const valueBase64 = frameWithSchemaId(schemaId, new Uint8Array(0)).toBase64();
    return (await send(`${baseOf(survivor)}/v1/topics/alone/records`, "POST", { valueBase64 }))
      .status;
  };
  expect([await produce(id), await produce(id + 1)]).toEqual([200, 422]);
  for (const server of cluster.servers.values()) if (server !== survivor) await server.kill9();
  const lookUp = (schemaId: number) => call(survivor, `GET /schemas/ids/${schemaId}`);
  expect(await Promise.all([lookUp(id), lookUp(id + 1), produce(id + 1)])).toMatchObject([
    { schema: '"null"' },
    { error_code: 503 },
    503,
  ]);
}, 120_000);
