import { expect, spyOn, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { Connection } from "../../src/client/network/connection.ts";
import { apis } from "../../src/wire/apis.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

const topic = "__consumer_offsets";

test("cluster: a list of groups is complete although their coordinator moves meanwhile", async () => {
  await using cleanup = new AsyncDisposableStack();
  const cluster = await Cluster.start(3, {
    node: { "kafka.offsets_topic_num_partitions": 1 },
  });
  cleanup.defer(() => cluster.dispose());
  await using client = new Client({ bootstrap: [cluster.server(1).address] });
  const { admin } = client;
  await admin.createTopic({ name: "t", partitions: 1 });
  await admin.groups.commit("g", [{ topic: "t", partition: 0, offset: 0 }]);
  const old = (await admin.topic(topic)).partitions[0]?.leader ?? -1;
  const { address } = cluster.server(old);
  await using atOld = new Client({ bootstrap: [address] });

  // The successor responds before the move, and the old coordinator after it.
  const request = Reflect.get(Connection.prototype, "request");
  using spy = spyOn(Connection.prototype, "request");
  const move = async (): Promise<void> => {
    const others = [1, 2, 3].filter((id) => id !== old);
    await atOld.admin.reassignPartition(topic, 0, others);
    await until("the coordinator has moved", async () => {
      const leader = (await atOld.admin.topic(topic)).partitions[0]?.leader ?? -1;
      return leader > 0 && leader !== old;
    });
  };
  const delays = new Map<Connection, Promise<void>>();
  spy.mockImplementation(async function (this: Connection, api: unknown, ...rest: unknown[]) {
    if (api === apis.ListGroups && this.address === address && delays.size === 0)
      delays.set(this, move());
    // A connection keeps its requests in order.
    await delays.get(this);
    return Reflect.apply(request, this, [api, ...rest]);
  });
  expect((await admin.groups.list()).map(({ group }) => group)).toEqual(["g"]);
});
