// Users who share one HTTP/2 connection, as they do behind a proxy, or one shared reader. The node runs
// in this process, so the tests can choose the time of its sweeps and fill its pools.

import { afterAll, describe, expect, spyOn, test } from "bun:test";
import { once } from "node:events";
import { type ClientHttp2Session, connect } from "node:http2";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { FetchMemory } from "../../../src/api/gateway/fetch_memory.ts";
import { Poll } from "../../../src/api/gateway/poll.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { createApi } from "../../../src/api/http/app.ts";
import { listen } from "../../../src/api/http/listen.ts";
import { GrpcListener } from "../../../src/api/rpc/grpc_listener.ts";
import { parseAddress } from "../../../src/base/address.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import { compressBatch } from "../../../src/client/records/compression.ts";
import { receiveTimeoutMs } from "../../../src/limits/limits.ts";
import { nodeOwner } from "../../../src/limits/memory_plan.ts";
import { Links } from "../../../src/server/access/auth/links.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { basic } from "../../harness/servers/secured.ts";
import { until } from "../../harness/until.ts";
import { caller, recordOf, startGateway } from "./in_process_gateway.ts";

const { node, gateway, host, responses, connections } = await startGateway();
const expired = new Set<string>();
const authenticator = {
  identifyNow: () => null,
  singleSignOn: async () => null,
  checkPassword: async ({ user }: { user: string }) => ({
    kind: "accepted",
    identity: { principal: `User:${user}`, isValid: () => !expired.has(user) },
  }),
};
const sasl = { authenticator, mechanisms: ["PLAIN"], sessionMsMax: 0 } as never;
const address = { hostname: "127.0.0.1", port: 0 };
const links = new Links(host.node.broker.image, () => []);
const api = createApi(gateway, {} as never, links, () => {}, sasl);
const http = listen(api, { ...address, http2: true });
const monitoring = { notReadyReasons: () => [] } as never;
const options = { ...address, monitoring, gateway, idleMsMax: 60_000, tls: null, sasl };
const grpc = await GrpcListener.listen(options);
const ports = { http: http.port ?? 0, grpc: parseAddress(grpc.address).port };
for (const port of Object.values(ports))
  gateway.sockets.watch(port, {
    requiresLogin: true,
    requiresCertificate: false,
    connectionBytes: 1,
  });
afterAll(async () => {
  grpc.stopAccepting();
  grpc.closeAll();
  await http.stop(true);
});

type Protocol = keyof typeof ports;

async function write(topic: string, value: string): Promise<void> {
  const session = new Session(gateway, caller);
  session.release();
  const batch = buildBatch([{ key: null, value: Buffer.from(value), timestamp: 1 }]);
  await session.produce(session.topic(topic), partitionIndex(0), batch, -1);
}

/** One connection, and unique names for the users and topics of a test. */
function openProxy(protocol: Protocol) {
  const session: ClientHttp2Session = connect(`http://127.0.0.1:${ports[protocol]}`);
  session.on("error", () => {});
  async function follow(username: string, topic: string) {
    if (gateway.describeTopic(topic) === undefined) node.createTopic(topic, 1);
    const login = basic({ username, password: "p" });
    const consume = { ":method": "POST", ":path": "/pyralog.v1.PyralogService/Consume" };
    const stream =
      protocol === "http"
        ? session.request({
            ":path": `/v1/topics/${topic}/records`,
            accept: "text/event-stream",
            ...login,
          })
        : session
            .request({ ...consume, "content-type": "application/grpc+json", ...login })
            .end(encodeEnvelope(0, Buffer.from(JSON.stringify({ topic }))));
    let text = "";
    stream.on("error", () => {}).on("data", (chunk) => (text += chunk));
    await once(stream, "data");
    for (gateway.sockets.scanSoon(); gateway.sockets.tick(0););
    const expectDelivery = async (): Promise<void> => {
      const value = crypto.randomUUID();
      await write(topic, value);
      const shown = protocol === "http" ? value : btoa(value);
      await until(`${username} gets a record`, () => text.includes(shown) || stream.closed);
      expect(text.slice(-1000)).toContain(shown);
    };
    return { stream, expectDelivery };
  }
  return { session, follow, [Symbol.dispose]: () => session.destroy() };
}

function passDeadlines(): void {
  for (const now of [host.now(), host.now() + receiveTimeoutMs + 1]) {
    host.connectionTable.sweep(now);
    gateway.sweep(now, Infinity);
  }
}

/** Leaves the owner, or all owners, no room in the pool. */
function fill(pool: typeof responses, owner: string, amount = pool.roomFor(owner)) {
  const holding = pool.hold(owner);
  holding.resize(amount);
  return { [Symbol.dispose]: () => holding.resize(0) };
}

describe.each(["http", "grpc"] as const)("proxy over %s [Linux: /proc]", (protocol) => {
  test("an expired login ends only its own streams, and the last one the connection", async () => {
    using proxy = openProxy(protocol);
    const alice = await proxy.follow(`alice-${protocol}`, "logins");
    const bob = await proxy.follow(`bob-${protocol}`, "logins");
    expired.add(`bob-${protocol}`);
    passDeadlines();
    await until("Bob's stream ends", () => bob.stream.closed);
    await alice.expectDelivery();
    expired.add(`alice-${protocol}`);
    passDeadlines();
    await until("the connection ends", () => proxy.session.destroyed);
  });

  test("a user at its connection limit does not close another user's connection", async () => {
    using proxy = openProxy(protocol);
    const alice = await proxy.follow("alice", "limits");
    using _ = fill(host.budgets.descriptors, "User:bob");
    await proxy.follow("bob", "limits");
    await alice.expectDelivery();
  });

  test("an unread stream is reset without its connection, and its memory returns", async () => {
    using proxy = openProxy(protocol);
    const alice = await proxy.follow("alice", "small");
    const bob = await proxy.follow("bob", `large-${protocol}`);
    bob.stream.pause();
    for (let i = 0; i < 4; i += 1) await write(`large-${protocol}`, "x".repeat(500_000));
    await until("Bob's output waits", () => responses.heldBy("User:bob") > 500_000);
    {
      using _ = fill(responses, "User:bob");
      const before = responses.heldBy("User:bob");
      await until("Bob's output is dropped", () => {
        passDeadlines();
        return responses.heldBy("User:bob") < before - 400_000;
      });
    }
    await alice.expectDelivery();
    bob.stream.resume();
    await until("Bob's stream ends", () => bob.stream.closed);
    const held = () => responses.heldBy("User:bob") + connections.heldBy("User:bob");
    await until("Bob holds nothing", () => held() === 0);
    await alice.expectDelivery();
  });
});

test("subscribers: the shared readers of one user delay no other user, even on one topic", async () => {
  using proxy = openProxy("http");
  const owner = "shared reads of User:heavy";
  using slices = spyOn(host.slices, "tryStart");
  const heavy = await proxy.follow("heavy", "common");
  await until("its shared reader has a record", async () => {
    await heavy.expectDelivery();
    return responses.heldBy(owner) > 0;
  });
  const common = await proxy.follow("light", "common");
  const own = await proxy.follow("light", "own");
  // Kept ranges expire, which must not make room.
  using _ = fill(responses, owner, responses.roomFor(owner) + 1_000_000);
  for (const each of [own, common, own, common]) await each.expectDelivery();
  expect(responses.rejections).toBe(0);
  const queues = slices.mock.calls.map(([each]) => each);
  expect(queues).toContain("shared reads of User:light");
  expect(queues).not.toContain(nodeOwner);
});

test.each(["next", "readOnce"] as const)(
  "polls: a batch that decompresses to more than its owner's room waits for room (%s)",
  async (read) => {
    node.createTopic(read, 1);
    const session = new Session(gateway, { ...caller, principal: `User:${read}` });
    const topic = session.topic(read);
    const batch = compressBatch(buildBatch([recordOf(900_000)]), "zstd");
    await session.produce(topic, partitionIndex(0), batch, -1);
    const poll = new Poll(session, topic, new Map([[partitionIndex(0), 0]]), 1_000_000, false);
    using waits = spyOn(FetchMemory.prototype, "waitForRoom");
    const full = fill(responses, session.owner, responses.roomFor(session.owner) - 100_000);
    const before = responses.heldBy(session.owner);
    const page = poll[read](10, 0);
    await until(
      "it waits",
      () => waits.mock.calls.length > 0 || Bun.peek.status(page) !== "pending",
    );
    expect(responses.heldBy(session.owner)).toBe(before);
    full[Symbol.dispose]();
    expect((await page).count).toBe(1);
    session.release();
    expect(responses.heldBy(session.owner)).toBe(0);
  },
);
