// What a connection may do as time passes, on a node in this process whose clocks the tests set.

import { afterEach, expect, jest, setSystemTime, test } from "bun:test";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { requestBytesMax } from "../../../src/limits/limits.ts";
import { planMemory } from "../../../src/limits/memory_plan.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { quotaChangeOf } from "../../../src/contracts/access/quotas.ts";
import { createBudgets } from "../../../src/limits/memory_plan.ts";
import { anonymous } from "../../../src/base/principals.ts";
import type { Gateway } from "../../../src/api/gateway/gateway.ts";
import { CertificateLogins } from "../../../src/server/access/auth/certificate_principal.ts";
import { KafkaListener } from "../../../src/server/listeners/kafka/listener.ts";
import { GrpcListener } from "../../../src/api/rpc/grpc_listener.ts";
import { type AnyApi, apis } from "../../../src/wire/apis.ts";
import { encodeRequestFrame } from "../../../src/wire/frame.ts";
import { defaultOf } from "../../../src/wire/layout.ts";
import { Writer } from "../../../src/wire/writer.ts";
import { InProcessNode, MemorySocket } from "../../fuzz/in_process_node.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { createAuthority, issueCertificate } from "../../harness/servers/pki.ts";

const authority = await createAuthority();
const pair = {
  ...(await issueCertificate(authority, "CN=alice", ["localhost"])),
  ca: authority.cert,
};
const serverTls = { ...pair, requestCert: true, rejectUnauthorized: true };
const afterExpiry = new Date("2200-01-01");

afterEach(() => {
  jest.useRealTimers();
  setSystemTime();
});

function listenWithMutualTls() {
  const node = new InProcessNode({});
  node.host.defer = (run) => void setImmediate(run);
  const listener = new KafkaListener(node.host, {
    idleMsMax: Infinity,
    bytesMax: requestBytesMax,
    memory: planMemory(4e9),
  });
  const { address } = listener.bind(
    {
      host: "127.0.0.1",
      port: 0,
      name: undefined,
      advertised: null,
      certificateLogins: new CertificateLogins("subject", null, { warn() {} }),
      onCertificateRejected() {},
      startSasl: () => null,
    },
    serverTls,
  );
  const open = () =>
    Connection.open(address, {
      clientId: "app",
      connectTimeoutMs: 30_000,
      requestTimeoutMs: 30_000,
      tls: { ...pair, serverName: "localhost" },
    });
  return { host: node.host, listener, open };
}

test("certificates: a Kafka connection ends when its certificate expires", async () => {
  const { host, listener, open } = listenWithMutualTls();
  try {
    const active = await open();
    await open();
    const call = () => active.call("DescribeHealth", { includeCluster: false });
    await call();
    setSystemTime(afterExpiry);
    await rejectionOf(call());
    for (const now of [0, 60_000]) host.connectionTable.sweep(now);
    listener.sweep(0);
    expect(listener.connectionCount).toBe(0);
    // The TLS library has the real time, so it accepts the certificate as in a resumed session.
    await rejectionOf(open());
    setSystemTime();
    await open();
  } finally {
    listener.stopAccepting();
    listener.closeAll();
  }
});

test("certificates: a gRPC connection ends when its certificate expires", async () => {
  const rejections: string[] = [];
  const sockets: Partial<Gateway["sockets"]> = { identify: () => null };
  const gateway: Partial<Gateway> = {
    sockets: sockets as Gateway["sockets"],
    budgets: createBudgets({}),
    endOfTurn: Promise.resolve(),
    sweep() {},
    endStreams() {},
    countRejection: (reason) => void rejections.push(reason),
  };
  const listener = await GrpcListener.listen({
    monitoring: { notReadyReasons: () => [] } as never,
    hostname: "127.0.0.1",
    port: 0,
    gateway: gateway as Gateway,
    idleMsMax: 600_000,
    tls: serverTls,
    sasl: null,
  });
  const session = connectHttp2(`https://${listener.address}`, { ...pair, servername: "localhost" });
  try {
    await once(session, "remoteSettings");
    listener.sweep(0);
    expect(rejections).toEqual([]);
    const closed = new Promise((resolve) => session.on("error", () => {}).on("close", resolve));
    setSystemTime(afterExpiry);
    listener.sweep(0);
    expect(rejections).toContain("session expired");
    await closed;
  } finally {
    session.destroy();
    listener.stopAccepting();
  }
});

function startLimited(values: Parameters<typeof quotaChangeOf>[1]) {
  const node = new InProcessNode({});
  jest.useFakeTimers();
  node.host.node.broker.image.quotas.apply(quotaChangeOf({ clientId: "app" }, values));
  /** Sends a request on a new connection. */
  const send = (api: AnyApi, clientId = "app"): void => {
    const writer = new Writer();
    encodeRequestFrame(
      api,
      api.versions[1],
      1,
      clientId,
      writer,
      defaultOf(api.request.root.spec) as never,
    );
    node.receive(node.connect(new MemorySocket()), writer.written());
  };
  const client = { principal: anonymous, clientId: "app", clientAddress: "127.0.0.1" };
  return { send, client, quotas: node.host.quotas, started: () => node.host.counters.requests };
}

test("quotas: a Produce on a new connection waits only while its client is far over its quota", () => {
  const { send, client, quotas, started } = startLimited({ producer_byte_rate: 1 });
  quotas.chargeBytes(client, "producer_byte_rate", 100);
  send(apis.Produce);
  expect(started()).toBe(1);
  quotas.chargeBytes(client, "producer_byte_rate", 1000);
  send(apis.Produce);
  // Its client has given up long before the debt is paid, so that one is never executed.
  jest.advanceTimersByTime(965_000);
  send(apis.Produce);
  expect(started()).toBe(1);
  send(apis.Produce, "other");
  send(apis.Metadata);
  expect(started()).toBe(3);
  jest.advanceTimersByTime(100_000);
  expect(started()).toBe(4);
});

test("quotas: the first request of a connection waits for the request quota, for at most a second", () => {
  const { send, client, quotas, started } = startLimited({ request_percentage: 1 });
  quotas.chargeTime(client, 60_000);
  send(apis.Metadata);
  expect(started()).toBe(0);
  jest.advanceTimersByTime(1000);
  expect(started()).toBe(1);
});
