// HTTP, RPC, the client and the CLI work through every node, whatever the listeners are bound to.

import { afterEach, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { connect } from "node:http2";
import { Client, type NodeAddress } from "../../src/client/client.ts";
import { createCertificate } from "../harness/tools/certificates.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

const ids = [1, 2, 3];
const partitions = [0, 1, 2];
const rpcPath = "/pyralog.v1.PyralogService";

let cluster: Cluster;
afterEach(() => cluster?.dispose());

/** The address that the startup banner shows for a listener. */
function listenerOf(id: number, name: string): string {
  return new RegExp(`^ +${name} +(\\S+)`, "m").exec(cluster.server(id).log())?.[1] ?? "";
}

/** `host` is what every node must advertise. `caFile` turns TLS on. */
async function exerciseEveryNode(host: string, caFile?: string): Promise<void> {
  const tls = caFile === undefined ? {} : { tls: { ca: readFileSync(caFile, "utf8") } };
  const http = async (id: number, method: string, path: string, body?: object) => {
    const response = await fetch(listenerOf(id, "HTTP") + path, {
      method,
      headers: { "content-type": "application/json" },
      body: body === undefined ? null : JSON.stringify(body),
      ...tls,
    });
    if (!response.ok) throw new Error(`${path} at node ${id}: ${await response.text()}`);
    return response.json();
  };
  const addresses = ids.map((id) => `${host}:${cluster.server(id).port}`);
  await http(1, "POST", "/v1/topics", { name: "t", partitions: partitions.length });
  for (const id of ids) {
    await using client = new Client({ bootstrap: addresses.slice(id - 1, id), ...tls });
    await client.admin.waitForTopic("t");
    // On a busy machine a node may be fenced for a moment.
    let nodes: readonly NodeAddress[] = [];
    await until("all nodes are listed", async () => {
      ({ nodes } = await client.admin.cluster([]));
      return nodes.length === ids.length;
    });
    expect(nodes.map(({ address }) => address).sort()).toEqual(addresses.toSorted());
    for (const partition of partitions) {
      await client.producer().send({ topic: "t", partition, value: `kafka ${id}` });
      await http(id, "POST", "/v1/topics/t/records", { partition, value: `http ${id}` });
      const records = [{ value: btoa(`rpc ${id}`) }];
      await http(id, "POST", `${rpcPath}/Produce`, { topic: "t", partition, records });
    }
    const offsets = [{ topic: "t", partition: 0, offset: 1 }];
    await http(id, "PUT", `/v1/groups/g${id}/offsets`, { offsets });
  }
  const values = ids.flatMap((id) => [`kafka ${id}`, `http ${id}`, `rpc ${id}`]);
  for (const id of ids) {
    expect(await http(id, "GET", "/v1/topics/t/records")).toMatchObject({
      records: partitions.flatMap((partition) => values.map((value) => ({ partition, value }))),
    });
    expect(await http(id, "GET", "/v1/groups")).toMatchObject({
      items: ids.map((each) => ({ group: `g${each}` })),
    });
  }
  const target = ["-b", addresses.join(), ...(caFile === undefined ? [] : ["--tls-ca", caFile])];
  expect((await cli(["group", "list", ...target])).out).toContain("g3");
  const { out } = await cli(["cluster", "--http", listenerOf(2, "HTTP"), ...target]);
  for (const address of addresses) expect(out).toContain(address);
}

test("[long] cluster: every node serves every partition and group over IPv6", async () => {
  const node = { "server.http_addr": "[::1]:0", "server.grpc_addr": "[::1]:0" };
  cluster = await Cluster.start(3, { kafkaHost: "[::1]", peerHost: "[::1]", node });
  await exerciseEveryNode("[::1]");
  expect(listenerOf(1, "Kafka")).toBe(`[::1]:${cluster.server(1).port}`);
  const session = connect(`http://${listenerOf(1, "gRPC")}`);
  const call = session.request({
    ":method": "POST",
    ":path": `${rpcPath}/GetMetadata`,
    "content-type": "application/grpc+json",
  });
  call.end("\0\0\0\0\x02{}");
  expect((await call.toArray()).join("")).toContain('"host":"::1"');
  session.close();
});

test.each([
  ["", "0.0.0.0", "127.0.0.1"],
  ["[long] ", "[::]", "[::1]"],
])("%scluster: nodes bound to %s advertise %s", async (_, kafkaHost, peerHost) => {
  const node = { "server.http_addr": `${peerHost}:0`, "security.insecure_listeners": "kafka" };
  cluster = await Cluster.start(3, { kafkaHost, peerHost, node });
  await exerciseEveryNode(peerHost);
});

test.each([
  ["[system]", "127.0.0.1"],
  ["[long]", "[::1]"],
])("%s cluster: every node serves every partition and group with TLS (%s)", async (_, host) => {
  const folder = scratchDir("cluster-tls");
  try {
    const { cert, key } = createCertificate(folder, "node");
    const node = {
      "server.http_addr": `${host}:0`,
      "security.tls.cert": cert,
      "security.tls.key": key,
    };
    cluster = await Cluster.start(3, { kafkaHost: host, peerHost: host, node });
    expect(listenerOf(1, "HTTP")).toStartWith("https://");
    await exerciseEveryNode(host, cert);
  } finally {
    removeScratchDir(folder);
  }
});

test.each([true, false])("cluster: server.http2 = %p decides about HTTP/2", async (http2) => {
  const node = { "server.http_addr": "127.0.0.1:0", "server.http2": http2 };
  cluster = await Cluster.start(1, { node });
  const url = listenerOf(1, "HTTP");
  const session = connect(url).on("error", () => {});
  const status = await new Promise((resolve) =>
    session
      .request({ ":path": "/v1/topics" })
      .on("response", (headers) => resolve(headers[":status"]))
      .on("error", () => resolve(null))
      .on("close", () => resolve(null)),
  );
  session.destroy();
  expect([status, (await fetch(`${url}/v1/topics`)).status]).toEqual([http2 ? 200 : null, 200]);
});
