// TLS on the Kafka, HTTP and gRPC listeners, tested with kcat, curl and openssl.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { copyFileSync, readdirSync, readFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Health } from "../../../src/api/rpc/health.gen.ts";
import { Client } from "../../../src/client/client.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { needTool, run } from "../../harness/tools/tools.ts";
import {
  certificatesProblem,
  peerCertificateProblem,
} from "../../../src/server/config/certificates.ts";
import { lingeringSocketsMax } from "../../../src/server/runtime/close_socket.ts";
import { createTopic } from "../../harness/kafka/apis.ts";
import { createCertificate, type Certificate } from "../../harness/tools/certificates.ts";
import { cli } from "../../harness/process/cli.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { curl, type HttpServer, startHttp } from "../http/http.ts";

const folder = scratchDir("tls");
/** The node's certificate files, which are replaced while it runs. */
const installed: Certificate = { cert: join(folder, "node.pem"), key: join(folder, "node.key") };
let first: Certificate;
let second: Certificate;
let node: HttpServer;

function install({ cert, key }: Certificate): void {
  copyFileSync(cert, installed.cert);
  copyFileSync(key, installed.key);
}

const settings = { "security.tls.cert": installed.cert, "security.tls.key": installed.key };
const trusting = ({ cert }: Certificate) => [
  "-X",
  "security.protocol=ssl",
  "-X",
  `ssl.ca.location=${cert}`,
];

beforeAll(async () => {
  first = createCertificate(folder, "first");
  second = createCertificate(folder, "second");
  install(first);
  node = await startHttp({ node: { ...settings, "server.grpc_addr": "127.0.0.1:0" } });
});

afterAll(async () => {
  await node.server.dispose();
  removeScratchDir(folder);
});

test("server: kcat and the CLI work over TLS", async () => {
  const { address } = node.server;
  await kcat(address, [...trusting(first), "-P", "-t", "t"], "hello\n");
  const read = await kcat(address, [...trusting(first), "-C", "-t", "t", "-e", "-q"]);
  expect(read.toString()).toBe("hello\n");
  const output = await cli(["consume", "t", "--raw", "-b", address, "--tls-ca", first.cert]);
  expect(output).toMatchObject({ code: 0, out: "hello\n" });
});

test("server: the CLI explains a TLS mismatch", async () => {
  const list = ["topic", "list", "-b", node.server.address];
  const plain = await cli(list);
  expect([plain.code, plain.err]).toEqual([
    5,
    `pyralog: ${node.server.address}: the node requires TLS\n` +
      "  next: add --tls, or --tls-ca FILE if the system does not trust the node's CA\n",
  ]);
  for (const trust of [["--tls"], ["--tls-ca", second.cert]]) {
    const untrusted = await cli([...list, ...trust]);
    expect([untrusted.code, untrusted.err]).toEqual([
      5,
      `pyralog: ${node.server.address}: the node's certificate is not trusted (self signed certificate)\n` +
        "  next: add --tls-ca FILE with the node's certificate or its CA's\n",
    ]);
  }
});

test("server: curl gets HTTP/2 and HTTP/1.1 by ALPN on the same port", async () => {
  const url = `${node.base()}/v1/cluster`;
  expect(url).toStartWith("https://");
  const h2 = await curl(["--cacert", first.cert, url]);
  const h1 = await curl(["--cacert", first.cert, "--http1.1", url]);
  expect([h2[1], h2[2], h1[1], h1[2]]).toEqual(["200", "2", "200", "1.1"]);
  expect(h1[0]).toBe(h2[0] ?? "");
});

test.each([
  [{}, "1.1"],
  [{ "server.http2": true }, "2"],
])("server: a secured listener beyond loopback with %j serves HTTP/%s", async (own, version) => {
  const exposed = await startHttp({
    node: {
      ...settings,
      ...own,
      "server.http_addr": "0.0.0.0:0",
      "listeners.http.authentication": "SCRAM-SHA-256",
    },
  });
  try {
    const url = `https://127.0.0.1:${new URL(exposed.base()).port}/readyz`;
    expect((await curl(["--cacert", first.cert, url])).slice(1, 3)).toEqual(["200", version]);
  } finally {
    await exposed.server.dispose();
  }
});

async function metrics(): Promise<string> {
  return (await curl(["--cacert", first.cert, `${node.base()}/metrics`]))[0] ?? "";
}

/** Exit code of `openssl s_client` with these arguments. */
function handshake(args: readonly string[], address = node.server.address): number | null {
  const command = [needTool("openssl", "openssl"), "s_client", "-verify_return_error"];
  const at = ["-connect", address, "-CAfile", first.cert];
  return Bun.spawnSync([...command, ...at, ...args], { stdin: "ignore" }).exitCode;
}

test("server: plaintext, TLS 1.1 and a client that trusts another CA all fail", async () => {
  expect(handshake(["-tls1_2"])).toBe(0);
  expect(handshake(["-tls1_3"])).toBe(0);
  expect(handshake(["-tls1_1", "-cipher", "ALL:@SECLEVEL=0"])).not.toBe(0);
  expect(handshake(["-CAfile", second.cert])).not.toBe(0);
  const [, before] = /pyralog_active_connections (\d+)/.exec(await metrics()) ?? [];
  const idle = connect({ port: node.server.port, host: "127.0.0.1" });
  await until("a connection counts before its handshake", async () =>
    (await metrics()).includes(`pyralog_active_connections ${Number(before) + 1}`),
  );
  idle.destroy();
  const plain = await Connection.open(node.server.address);
  expect((await rejectionOf(createTopic(plain, "plain"))).message).toContain("closed");
});

test("server: a closed client that withholds its close_notify keeps no descriptor", async () => {
  const script = `
import socket, ssl, sys
context = ssl._create_unverified_context()
clients = []
for _ in range(100):
    client = context.wrap_socket(socket.create_connection(("127.0.0.1", ${node.server.port})))
    client.send(bytes(4))
    assert client.recv(1) == b""
    clients.append(client)
print("closed", flush=True)
sys.stdin.read()`;
  const descriptors = () => readdirSync(`/proc/${node.server.pid}/fd`).length;
  const before = descriptors();
  await using clients = Bun.spawn([needTool("python3", "python3"), "-c", script], {
    stdin: "pipe",
  });
  expect((await clients.stdout.getReader().read()).done).toBe(false);
  expect(descriptors()).toBeLessThan(before + lingeringSocketsMax + 10);
  await until("the descriptors are closed", () => descriptors() < before + 10);
});

test("server: renewed files replace the certificates without dropping connections", async () => {
  const url = `${node.base()}/v1/topics/t/records`;
  const before = await Connection.open(node.server.address, readFileSync(first.cert, "utf8"));
  expect((await createTopic(before, "before")).error).toBe(0);
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
  const lines = writable.getWriter();
  const send = (text: string) => lines.write(Buffer.from(`{"value":"${text}"}\n`));
  const media = "application/x-ndjson";
  void send("one");
  const response = await fetch(url, {
    method: "POST",
    headers: { "content-type": media, accept: media },
    body: readable,
    tls: { ca: readFileSync(first.cert, "utf8") },
  });
  const output = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  expect((await output?.read())?.value).toContain('"line":1');

  install(second);
  await until("the certificates are replaced", () =>
    node.server.logTail().includes('"changed":"security.tls"'),
  );
  const [, status] = await curl(["--cacert", second.cert, `${node.base()}/healthz`]);
  expect(status).toBe("200");
  await kcat(node.server.address, [...trusting(second), "-L"]);
  const grpc = /gRPC\s+(\S+:\d+)/.exec(node.server.log())?.[1] ?? "";
  expect(handshake(["-CAfile", second.cert], grpc)).toBe(0);
  expect(handshake(["-CAfile", first.cert], grpc)).not.toBe(0);

  expect((await createTopic(before, "after")).error).toBe(0);
  await send("two");
  expect((await output?.read())?.value).toContain('"line":2');
  await lines.close();
  expect((await output?.read())?.value).toContain('"failed":0');
  before.close();
});

test("server: SIGHUP rejects a mismatched key and keeps the old certificate", async () => {
  copyFileSync(first.key, installed.key);
  process.kill(node.server.pid, "SIGHUP");
  await until("the key is rejected", () => node.server.logTail().includes("reload-failed"));
  expect(node.server.logTail()).toContain("key is not the private key of cert");
  const [, status] = await curl(["--cacert", second.cert, `${node.base()}/healthz`]);
  expect(status).toBe("200");
});

test("server: certificates are validated, and TLS with authentication allows non-loopback listeners", async () => {
  const text = (path: string) => readFileSync(path, "utf8");
  const cert = text(first.cert);
  const key = text(first.key);
  const other = text(second.key);
  expect(certificatesProblem({ cert, key, clientCa: null })).toBeNull();
  expect(certificatesProblem({ cert, key, clientCa: cert })).toBeNull();
  expect(certificatesProblem({ cert: key, key, clientCa: null })).toContain("cert contains no");
  expect(certificatesProblem({ cert, key: cert, clientCa: null })).toContain("key contains no");
  expect(certificatesProblem({ cert, key: other, clientCa: null })).toContain(
    "not the private key",
  );
  const truncated = cert + cert.slice(0, 300);
  expect(certificatesProblem({ cert: truncated, key, clientCa: cert })).toContain("malformed");
  expect(peerCertificateProblem(cert.repeat(40), cert)).toContain("more than 12288 bytes");
  expect(certificatesProblem({ cert, key, clientCa: key })).toContain("client_ca contains no");
  const pair = [`security.tls.cert=${first.cert}`, `security.tls.key=${first.key}`];
  const all = [
    "server.bind_addr=0.0.0.0:9092",
    "server.http_addr=0.0.0.0:8080",
    "security.authentication=PLAIN",
    "security.super_users=User:admin",
    ...pair,
  ];
  const checked = await cli(["config", "check", ...all.flatMap((each) => ["--set", each])]);
  expect(checked).toMatchObject({ code: 0, err: "the configuration is valid\n" });
});

test("server: client_ca admits only clients with a certificate from that CA", async () => {
  const authority = createCertificate(folder, "authority");
  const trusted = createCertificate(folder, "friend", authority);
  install(first);
  const mutualTls = await startHttp({
    node: { ...settings, "security.tls.client_ca": authority.cert },
  });
  try {
    const url = `${mutualTls.base()}/healthz`;
    const pair = ["--cert", trusted.cert, "--key", trusted.key];
    const [, status] = await curl(["--cacert", first.cert, ...pair, url]);
    expect(status).toBe("200");
    expect((await rejectionOf(curl(["--cacert", first.cert, url]))).message).toContain("exit code");
    const untrusted = ["--cert", second.cert, "--key", second.key];
    expect(
      (await rejectionOf(curl(["--cacert", first.cert, ...untrusted, url]))).message,
    ).toContain("exit code");
    const clientConfig = [
      `ssl.certificate.location=${trusted.cert}`,
      `ssl.key.location=${trusted.key}`,
    ];
    const { address } = mutualTls.server;
    const clientArgs = clientConfig.flatMap((each) => ["-X", each]);
    await kcat(address, [...trusting(first), ...clientArgs, "-L"]);
    expect(
      (await rejectionOf(kcat(address, [...trusting(first), "-m", "3", "-L"]))).message,
    ).toContain("exit code");
  } finally {
    await mutualTls.server.dispose();
  }
});

test("server: an unsupported type of key is named", () => {
  const openssl = [needTool("openssl", "openssl"), "req", "-x509", "-nodes", "-subj", "/CN=a"];
  run([...openssl, "-newkey", "rsa-pss", "-out", "pss.pem", "-keyout", "pss.key"], folder);
  const [cert = "", key = ""] = ["pss.pem", "pss.key"].map((name) =>
    readFileSync(join(folder, name), "utf8"),
  );
  expect(certificatesProblem({ cert, key, clientCa: null })).toContain("such as RSA-PSS");
});

test("server: an intermediate CA is trusted without its root, and its sibling is not", async () => {
  const root = createCertificate(folder, "root");
  const issuing = createCertificate(folder, "issuing", root);
  const own = createCertificate(folder, "own", issuing);
  const sibling = createCertificate(folder, "sibling", root);
  const other = createCertificate(folder, "other", sibling);
  const pem = ({ cert, key }: Certificate, ...chain: Certificate[]) => ({
    cert: [cert, ...chain.map((each) => each.cert)].map((path) => readFileSync(path)).join(""),
    key: readFileSync(key, "utf8"),
    ca: readFileSync(issuing.cert, "utf8"),
  });
  const { server, base } = await startHttp({
    node: {
      "security.tls.cert": own.cert,
      "security.tls.key": own.key,
      "security.tls.client_ca": issuing.cert,
      "server.grpc_addr": "127.0.0.1:0",
    },
  });
  const baseUrl = `https://${/gRPC\s+(\S+:\d+)/.exec(server.log())?.[1]}`;
  const tryEachPort = async (tls: ReturnType<typeof pem>) => {
    await using client = new Client({ bootstrap: [server.address], tls, retryMs: 0 });
    const nodeOptions = { ...tls, allowPartialTrustChain: true };
    const results = await Promise.allSettled([
      client.admin.cluster(),
      fetch(`${base()}/readyz`, { tls: nodeOptions }),
      createClient(Health, createGrpcTransport({ baseUrl, nodeOptions })).check({}),
    ]);
    return new Set(results.map(({ status }) => status));
  };
  try {
    expect(await tryEachPort(pem(own))).toEqual(new Set(["fulfilled"]));
    expect(await tryEachPort(pem(other, sibling, root))).toEqual(new Set(["rejected"]));
    const flags = ["--tls-ca", issuing.cert, "--tls-cert", own.cert, "--tls-key", own.key];
    const output = await cli(["cluster", "-b", server.address, "--http", base(), ...flags]);
    expect(output).toMatchObject({ code: 0 });
  } finally {
    await server.dispose();
  }
});
