// Runs the commands of docs/operations/securing.md from the archive, and captures all traffic.

import { afterAll, expect, test } from "bun:test";
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { stepsOf } from "./docs/markdown.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Sandbox } from "../harness/process/sandbox.ts";
import { raftTimeoutsEnv } from "../harness/servers/cluster.ts";
import { needTool, root, run } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";

const folder = scratchDir("securing");
const name = `pyralog-v${version}-linux-${process.arch}`;
const unpacked = join(folder, name);
const environment = Object.entries({
  ...raftTimeoutsEnv,
  XDG_CONFIG_HOME: folder,
  PYRALOG_OBSERVABILITY_LOG_LEVEL: "debug",
  PYRALOG_SERVER_GRPC_ADDR: "127.0.0.1:0",
})
  .map((entry) => entry.join("="))
  .join(" ");
let sandbox: Sandbox;

afterAll(() => {
  sandbox?.close();
  removeScratchDir(folder);
});

const read = (path: string) => readFileSync(join(unpacked, path), "latin1");
const start = (line: string) => sandbox.start(`export ${environment}; ${line}`, unpacked);

async function succeed(line: string): Promise<string> {
  const result = await start(line).end();
  expect({ line, ...result }).toMatchObject({ code: 0 });
  return result.text;
}

test("release: six documented commands secure a cluster, which leaks no record or secret", async () => {
  for (const tool of ["tcpdump", "curl", "kcat"]) needTool(tool, tool);
  run(["tar", "xzf", join(root, "dist/release", `${name}.tar.gz`)], folder);
  sandbox = await Sandbox.open(folder);
  const capture = start("exec tcpdump -i lo -Z root -B 65536 -U -w - > capture.pcap");
  await until("the capture runs", () => capture.text.includes("listening on"));

  const blocks = Map.groupBy(stepsOf(read("docs/operations/securing.md")), ({ line }) => line);
  const [setup = [], usage = []] = blocks.values().map((steps) => steps.map(({ text }) => text));
  expect(setup.length).toBeWithin(1, 7);
  const nodes: ReturnType<typeof start>[] = [];
  let output = "";
  for (const line of setup) {
    if (line.endsWith(" &")) {
      nodes.push(start(`exec ${line.slice(0, -2)}`));
      continue;
    }
    await until("the nodes are ready", () => nodes.every(({ text }) => text.includes("ready in")));
    output += await succeed(line);
  }
  expect(nodes).toHaveLength(3);
  const record = "first order";
  expect((await succeed(usage.join(" && "))).split(record)).toHaveLength(3);
  const alice = "./pyralog --username alice --password-file alice.password";
  for (const command of ["topic create payroll", "user create eve"])
    expect((await start(`${alice} ${command}`).end()).text).toContain("AUTHORIZATION_FAILED");

  // Two of the three nodes forward each of these requests to the leader.
  const curl = "curl -fsS --cacert pyralog-cluster/ca.crt -u alice:$(cat alice.password)";
  for (const { text } of nodes) {
    const http = /HTTP +(\S+)/.exec(text)?.[1];
    const grpc = /gRPC +(\S+)/.exec(text)?.[1];
    await succeed(
      `${curl} --json '{"value":"${record.repeat(9000)}"}' ${http}/v1/topics/orders/records`,
    );
    await succeed(`${curl} --json {} https://${grpc}/pyralog.v1.PyralogService/GetMetadata`);
  }
  const oldCertificate = read("pyralog-cluster/node-1/tls.crt");
  output += await succeed(
    "./pyralog init --renew --nodes 3 && ./pyralog cluster && ./pyralog profile list -o json",
  );
  await until("the cluster is healthy", async () => {
    const { code, text } = await start("./pyralog health").end();
    output += text;
    return code === 0;
  });
  expect(read("pyralog-cluster/node-1/tls.crt")).not.toBe(oldCertificate);
  output += await succeed("./pyralog config show pyralog-cluster/node-1/node.toml");

  // The capture is complete once it holds a request that is deliberately not encrypted.
  await start("curl -s http://127.0.0.1:8080/plaintext-control").end();
  await until("the capture is complete", () => read("capture.pcap").includes("plaintext-control"));
  expect((await capture.interrupt()).text).toContain("\n0 packets dropped by kernel");
  for (const node of nodes) output += (await node.interrupt()).text;

  const privateFiles = ["secret", "admin.password", "ca.key", "node-1/tls.key"].map(
    (each) => `pyralog-cluster/${each}`,
  );
  for (const path of privateFiles) expect(statSync(join(unpacked, path)).mode & 0o777).toBe(0o600);
  const secrets = [...privateFiles, "alice.password"].map(
    (path) => /^[^-].*/m.exec(read(path))?.[0] ?? "",
  );
  const traffic = read("capture.pcap");
  expect(
    [...secrets, record, "orders", "alice", "Basic "].filter((each) => traffic.includes(each)),
  ).toEqual([]);
  expect(secrets.filter((each) => output.includes(each))).toEqual([]);
});
