import { afterEach, expect, spyOn, test } from "bun:test";
import { once } from "node:events";
import { connect as connectTcp, type Socket } from "node:net";
import { readFileSync } from "node:fs";
import { removeScratchDir, scratchDir } from "../../../test/harness/process/child.ts";
import { createCertificate } from "../../../test/harness/tools/certificates.ts";
import { until } from "../../../test/harness/until.ts";
import { stallHandshakes } from "../../../test/node/hostile/stalled_handshake.ts";
import { nodeId, type NodeId } from "../../base/ids.ts";
import { peerFrameBytesMax, peerHandshakeMs, peerUnauthenticatedMax } from "../../limits/limits.ts";
import { resolveLibrary, Store } from "../../storage/storage.ts";
import type { Log } from "../observability/log.ts";
import { ServerHandshake, type Channel } from "./handshake.ts";
import { type PeerAddress, PeerTransport, type PeerSelf, type PeerSink } from "./peers.ts";
import { createAuthority, issueCertificate } from "../../../test/harness/servers/pki.ts";
import { connect, createServer } from "node:net";

const library = resolveLibrary(".");
if (library.kind !== "found") throw new Error(library.tried.join("\n"));
Store.of(library.path, 0); // Loads the native socket calls.

/** A node that records its frames, connection events and log lines. */
class TestNode implements PeerSink {
  readonly frames: string[] = [];
  readonly events: string[] = [];
  readonly lines: string[] = [];
  bytes = 0;
  idles = 0;
  readonly peers: PeerTransport;

  constructor(
    self: Partial<PeerSelf> & { node: NodeId },
    channel: Channel = "data",
    port = 0,
    host = "127.0.0.1",
  ) {
    const line = (event: string, fields: object): void => {
      this.lines.push(`${event} ${JSON.stringify(fields)}`);
    };
    const log: Log = { debug: line, info: line, warn: line, error: line };
    const disk = `disk-${self.node}`.padEnd(22, "x");
    const defaults = {
      disk,
      cluster,
      featureLevelMax: 1,
      featureLevel: 1,
      secrets: ["s"],
      tls: null,
    };
    this.peers = PeerTransport.listen({
      self: { ...defaults, ...self },
      channel,
      host,
      port,
      sink: this,
      log,
    });
    open.push(this.peers);
  }

  get address(): PeerAddress {
    return { node: this.peers.self.node, host: "127.0.0.1", port: this.peers.port };
  }

  onFrame(from: NodeId, frame: Uint8Array): void {
    this.bytes += frame.byteLength;
    if (frame.byteLength < 100) this.frames.push(`${from} ${Buffer.from(frame).toString()}`);
  }
  onIdle(): void {
    this.idles += 1;
  }
  onConnect(node: NodeId): void {
    this.events.push(`up ${node}`);
  }
  onDisconnect(node: NodeId, reason: string): void {
    this.events.push(`${reason} ${node}`);
  }
}

const cluster = "cluster-of-the-tests-1";
const open: { close(): void }[] = [];
const one = nodeId(1);
const two = nodeId(2);
const three = nodeId(3);

afterEach(() => {
  for (const peers of open.splice(0)) peers.close();
});

function text(content: string): Uint8Array {
  return new TextEncoder().encode(content);
}

test("server: all nodes connect to each other, and frames arrive intact and in order", async () => {
  const nodes = [one, two, three].map((node) => new TestNode({ node }));
  for (const { peers } of nodes) peers.setPeers(nodes.map((each) => each.address));
  await until("all are connected", () => nodes.every((each) => each.events.length === 2));
  for (const { peers } of nodes)
    for (const { self } of nodes.map((each) => each.peers))
      for (let i = 0; i < 3; i += 1)
        expect(peers.send(self.node, [text("frame "), text(`${i}`)])).toBe(
          self.node !== peers.self.node,
        );
  for (const { peers } of nodes) peers.flush();
  await until("all frames arrive", () => nodes.every((each) => each.frames.length === 6));
  for (const { frames, peers } of nodes) {
    for (const from of [1, 2, 3].filter((node) => node !== peers.self.node))
      expect(frames.filter((each) => each.startsWith(`${from} `))).toEqual([
        `${from} frame 0`,
        `${from} frame 1`,
        `${from} frame 2`,
      ]);
  }
  expect(nodes.every((each) => each.idles > 0)).toBe(true);
});

test.each(["plaintext", "TLS"])(
  "server: a peer's kernel responds while the peer does not run (%s) [Linux: TCP_INFO]",
  async (kind) => {
    const authority = await createAuthority();
    const certificate = await issueCertificate(authority, "CN=node", ["127.0.0.1"]);
    const tls = kind === "TLS" ? { ...certificate, ca: authority.cert } : null;
    const local = new TestNode({ node: one, tls });
    const peer = new TestNode({ node: two, tls });
    local.peers.setPeers([peer.address]);
    await until("up", () => local.events.length === 1);
    // The peer shares this thread, so it reads nothing from here on.
    const pollAfter = (bytes: number): boolean => {
      if (bytes > 0) local.peers.send(two, [new Uint8Array(bytes)]);
      local.peers.flush();
      // Longer than the longest delay of an acknowledgment.
      Bun.sleepSync(250);
      return local.peers.pollHost(two);
    };
    expect([10, 0, 10].map(pollAfter)).toEqual([true, false, true]);
    expect([8_000_000, 0, 0, 0].map(pollAfter)).toEqual([true, true, true, true]);
    expect(local.peers.pollHost(three)).toBe(false);
  },
);

test.each(["plaintext", "TLS"])(
  "server: both ends count the bytes of an unfinished frame (%s) [Linux: TCP_INFO]",
  async (kind) => {
    const authority = await createAuthority();
    const certificate = await issueCertificate(authority, "CN=node", ["127.0.0.1"]);
    const tls = kind === "TLS" ? { ...certificate, ca: authority.cert } : null;
    const local = new TestNode({ node: one, tls });
    const peer = new TestNode({ node: two, tls });
    local.peers.setPeers([peer.address]);
    await until("up", () => local.events.length === 1);
    const frameBytes = 32_000_000;
    const deliveredBytes = (): number => local.peers.deliveryTo(two)?.deliveredBytes ?? NaN;
    const end = local.peers.sentBytes(two) + 4 + frameBytes;
    const receivedBefore = peer.peers.receivedBytes(one);
    let partialBytes = 0;
    peer.onIdle = () => {
      if (peer.bytes === 0) partialBytes = peer.peers.receivedBytes(one) - receivedBefore;
    };
    local.peers.send(two, [new Uint8Array(frameBytes)]);
    local.peers.flush();
    expect(local.peers.sentBytes(two)).toBe(end);
    // The peer shares this thread, so only its receive buffer has taken any bytes.
    expect(deliveredBytes()).toBeLessThan(frameBytes / 2);
    await until("delivered", () => peer.bytes === frameBytes && deliveredBytes() === end);
    expect(partialBytes).toBeWithin(1, frameBytes + 4);
    expect(peer.peers.receivedBytes(one) - receivedBefore).toBe(4 + frameBytes);
    expect(local.peers.deliveryTo(three)).toBeNull();
  },
);

test("[system] server: peers trust an intermediate CA without its root", async () => {
  const folder = scratchDir("peers");
  const issuing = createCertificate(folder, "issuing", createCertificate(folder, "root"));
  const own = createCertificate(folder, "node", issuing);
  const read = (path: string): string => readFileSync(path, "utf8");
  const tls = { cert: read(own.cert), key: read(own.key), ca: read(issuing.cert) };
  removeScratchDir(folder);
  const local = new TestNode({ node: one, tls });
  const peer = new TestNode({ node: two, tls });
  local.peers.setPeers([peer.address]);
  await until("up", () => local.events.length === 1);
  expect(local.events).toEqual(["up 2"]);
});

test("server: a closed peer is reported immediately and reconnected when it returns", async () => {
  const local = new TestNode({ node: one });
  const peer = new TestNode({ node: two });
  const { address } = peer;
  local.peers.setPeers([address]);
  await until("up", () => local.events.length === 1);
  peer.peers.close();
  await until("refused", () => local.events.at(-1) === "refused 2");
  expect(local.events).toEqual(["up 2", "closed 2", "refused 2"]);
  expect(local.peers.send(two, [text("x")])).toBe(false);
  new TestNode({ node: two }, "data", address.port);
  await until("up again", () => local.events.at(-1) === "up 2");
  expect(local.events).toEqual(["up 2", "closed 2", "refused 2", "up 2"]);
});

test("server: a node without a peer address does not prevent other connections", async () => {
  const local = new TestNode({ node: one });
  const peer = new TestNode({ node: two });
  local.peers.setPeers([{ node: three, host: "", port: 0 }, peer.address]);
  await until("up", () => local.events.length === 1);
  expect(local.events).toEqual(["up 2"]);
});

test("server: a peer that moved is reported as refused only when all its addresses refuse", async () => {
  const old = new TestNode({ node: two });
  old.peers.close();
  const local = new TestNode({ node: one });
  const peer = new TestNode({ node: two });
  local.peers.setPeers([{ ...peer.address, node: null }]);
  await until("up", () => local.events.length === 1);
  local.peers.setPeers([old.address, { ...peer.address, node: null }]);
  await until("refused", () => local.lines.some((line) => line.includes("ECONNREFUSED")));
  expect(local.events).toEqual(["up 2"]);
  peer.peers.close();
  await until("gone", () => local.events.at(-1) === "refused 2");
  expect(local.events).toEqual(["up 2", "closed 2", "refused 2"]);
});

/** A listener whose accept queue is full, so that further connects hang. */
const fullBacklogScript = `
const [fs, net] = [require("fs"), require("net")];
const server = net.createServer().listen({ host: "127.0.0.1", port: 0, backlog: 1 }, () => {
  const { port } = server.address();
  // Linux queues one connection more than the backlog.
  for (let i = 0; i < 2; i += 1) net.connect(port, "127.0.0.1");
  process.nextTick(() => {
    fs.writeSync(1, String(port));
    fs.readFileSync(0);
    process.exit();
  });
});
`;

/** Counts the sockets in SYN_SENT to this port. */
function pendingConnects(port: number): number {
  const sent = `:${port.toString(16).toUpperCase().padStart(4, "0")} 02 `;
  return readFileSync("/proc/net/tcp", "utf8").split(sent).length - 1;
}

test("server: an inbound connection from a peer replaces a hanging connect to it [Linux: /proc]", async () => {
  const host = Bun.spawn(["node", "-e", fullBacklogScript], { stdin: "pipe", stdout: "pipe" });
  const { setTimeout: start } = globalThis;
  // Disable the connect timeout, so that only the peer can trigger a second attempt.
  const timer = spyOn(globalThis, "setTimeout").mockImplementation(
    Object.assign(
      (run: () => void, ms?: number) => start(ms === peerHandshakeMs ? () => {} : run, ms),
      start,
    ),
  );
  try {
    const { value } = await host.stdout.getReader().read();
    const port = Number(new TextDecoder().decode(value));
    const local = new TestNode({ node: one });
    local.peers.setPeers([{ node: two, host: "127.0.0.1", port }]);
    await until("the connect hangs", () => pendingConnects(port) === 1);
    const peer = new TestNode({ node: two });
    peer.peers.setPeers([local.address]);
    await until("a second connect starts", () => pendingConnects(port) > 1);
  } finally {
    timer.mockRestore();
    host.kill();
  }
});

test("server: attempts to reach an unresponsive peer hold two sockets, and succeed once it responds [Linux: /proc]", async () => {
  const host = Bun.spawn(["node", "-e", fullBacklogScript], { stdin: "pipe", stdout: "pipe" });
  const { setTimeout: start } = globalThis;
  const timeouts: (() => void)[] = [];
  const timer = spyOn(globalThis, "setTimeout").mockImplementation(
    Object.assign((run: () => void, ms = 0) => {
      if (ms !== peerHandshakeMs) return start(run, Math.min(ms, 10));
      timeouts.push(run);
      return start(() => {}, 0);
    }, start),
  );
  try {
    const { value } = await host.stdout.getReader().read();
    const port = Number(new TextDecoder().decode(value));
    const local = new TestNode({ node: one });
    local.peers.setPeers([{ node: two, host: "127.0.0.1", port }]);
    for (let attempt = 0; attempt < 8; attempt += 1) {
      const countMin = Math.min(attempt + 1, 2);
      await until("it hangs", () => timeouts.length > attempt && pendingConnects(port) >= countMin);
      expect(pendingConnects(port)).toBe(countMin);
      if (attempt < 7) timeouts[attempt]?.();
    }
    host.kill();
    await host.exited;
    new TestNode({ node: two }, "data", port);
    timeouts.at(-1)?.();
    await until("the peer is connected", () => local.events.includes("up 2"));
  } finally {
    timer.mockRestore();
    host.kill();
  }
});

test("server: a simulated network partition drops frames both ways and keeps connections open", async () => {
  const all = [one, two, three].map((node) => new TestNode({ node }));
  const [local, peer, other] = all;
  if (local === undefined || peer === undefined || other === undefined) throw new Error("three");
  for (const { peers } of all) peers.setPeers(all.map((each) => each.address));
  await until("all are connected", () => all.every((each) => each.events.length === 2));
  const sendText = (from: TestNode, to: NodeId, content: string): void => {
    expect(from.peers.send(to, [text(content)])).toBe(true);
    from.peers.flush();
  };
  local.peers.isolate(new Set([two]));
  sendText(local, two, "lost");
  sendText(peer, one, "lost");
  sendText(local, three, "heard");
  sendText(other, one, "heard");
  // These frames were sent after the dropped ones.
  await until("the other frames arrive", () => other.frames.length + local.frames.length === 2);
  expect([local.events.length, peer.events.length]).toEqual([2, 2]);
  local.peers.isolate(new Set());
  const isBack = ({ events }: TestNode, node: number) =>
    events.filter((each) => each === `up ${node}`).length === 2;
  await until("both have reconnected", () => isBack(local, 2) && isBack(peer, 1));
  sendText(local, two, "again");
  sendText(peer, one, "again");
  await until("both frames arrive", () => local.frames.length === 2 && peer.frames.length === 1);
  expect([local.frames, peer.frames]).toEqual([["3 heard", "2 again"], ["1 again"]]);
});

test("server: a peer that never connected is reported as refused once", async () => {
  const gone = new TestNode({ node: two });
  gone.peers.close();
  const local = new TestNode({ node: one });
  local.peers.setPeers([gone.address]);
  await until("reported", () => local.events.length > 0);
  local.peers.setPeers([]);
  expect(local.events).toEqual(["refused 2"]);
});

test("server: a duplicate node ID is rejected until the original disconnects", async () => {
  const local = new TestNode({ node: one });
  const first = new TestNode({ node: two });
  first.peers.setPeers([local.address]);
  await until("the first is up", () => first.events.length === 1);
  const second = new TestNode({ node: two, disk: "another-disk-xxxxxxxxx" });
  second.peers.setPeers([local.address]);
  await until("the duplicate is rejected", () =>
    second.lines.some((line) => line.includes("two nodes have the same server.node_id")),
  );
  first.peers.send(one, [text("here still")]);
  first.peers.flush();
  await until("the original's frame arrives", () => local.frames.length === 1);
  expect([first.events, second.events]).toEqual([["up 1"], []]);
  first.peers.close();
  await until("the second is accepted", () => second.events.length === 1);
});

test("server: a bootstrap address resolves to the node listening there, including this one", async () => {
  const local = new TestNode({ node: one, cluster: null });
  const peer = new TestNode({ node: two });
  const bootstrap = [local, peer].map((each) => ({ ...each.address, node: null }));
  local.peers.setPeers(bootstrap);
  await until("found", () => local.peers.ownAddresses.length > 0 && local.events.length === 1);
  expect(local.peers.ownAddresses[0]?.port).toBe(local.peers.port);
  expect(local.peers.identityOf(two)).toMatchObject({ node: 2, cluster });
  local.peers.setPeers([peer.address]);
  expect(local.events).toEqual(["up 2"]);
  local.peers.setPeers([]);
  expect(local.events).toEqual(["up 2", "closed 2"]);
});

const mismatches: readonly (readonly [string, Partial<PeerSelf>, Channel, string])[] = [
  ["another secret", { secrets: ["other"], tls: null }, "data", "set the same cluster.secret"],
  ["no secret", { secrets: [], tls: null }, "data", "set the same cluster.secret"],
  ["another cluster", { cluster: "another-cluster-xxxxxx" }, "data", "belongs to another cluster"],
  [
    "the same node id",
    { node: one, disk: "another-disk-xxxxxxxxx" },
    "data",
    "same server.node_id",
  ],
  ["the wrong channel", {}, "control", "are mixed up"],
  ["an older version", { featureLevelMax: 0, featureLevel: 0 }, "data", "upgrade it"],
];

for (const [what, self, channel, remedy] of mismatches) {
  test(`server: a peer with ${what} is rejected, and the remedy is logged`, async () => {
    const local = new TestNode({ node: one });
    const peer = new TestNode({ node: two, ...self }, channel);
    local.peers.setPeers([{ ...peer.address, node: null }]);
    peer.peers.setPeers([{ ...local.address, node: null }]);
    await until("both log it", () =>
      [local, peer].every(({ lines }) =>
        lines.some((line) => line.startsWith("rejected-by-peer") && line.includes(remedy)),
      ),
    );
    expect(local.events).toEqual([]);
    expect(peer.events).toEqual([]);
    const rejections = local.lines.filter((line) => line.startsWith("rejected-by-peer"));
    expect(rejections.length).toBe(1);
  });
}

test("server: a peer with two addresses keeps one connection", async () => {
  const a = new TestNode({ node: one });
  const b = new TestNode({ node: two });
  const alias = { node: null, host: "localhost", port: b.peers.port };
  a.peers.setPeers([b.address]);
  await until("the first address is connected", () => a.events.includes("up 2"));
  a.peers.setPeers([b.address, alias]);
  await until("the second address is reached", () => a.peers.nodesAt([alias]).kind === "found");
  // The polls span several reconnect delays.
  let eventCount = 0;
  let stablePolls = 0;
  await until("the connection stays up", () => {
    stablePolls = a.events.length === eventCount ? stablePolls + 1 : 0;
    eventCount = a.events.length;
    return stablePolls >= 30 && a.peers.identityOf(two) !== null;
  });
  expect(a.events.filter((event) => event === "up 2").length).toBeLessThan(10);
  a.peers.send(two, [text("frame")]);
  a.peers.flush();
  await until("the frame arrives", () => b.frames.includes("1 frame"));
});

test("server: peers that swap their addresses are both connected again", async () => {
  const a = new TestNode({ node: one });
  const b = new TestNode({ node: two });
  const c = new TestNode({ node: three });
  const first = b.address;
  const second = c.address;
  a.peers.setPeers([first, second]);
  await until("both are connected", () => a.events.length === 2);
  for (const { peers } of [b, c]) peers.close();
  await until("both refuse", () => ["refused 2", "refused 3"].every((e) => a.events.includes(e)));
  for (const [node, { port }] of [
    [two, second],
    [three, first],
  ] as const) {
    const { peers } = new TestNode({ node }, "data", port);
    await until(`node ${peers.self.node} is connected`, () => a.peers.identityOf(node) !== null);
  }
});

test("server: an unexpected node at an address connects but gets no frames for the expected one", async () => {
  const local = new TestNode({ node: one });
  const peer = new TestNode({ node: two });
  local.peers.setPeers([{ ...peer.address, node: three }]);
  await until("found out", () => local.lines.some((line) => line.includes("peer-id-mismatch")));
  await until("up", () => local.events.length === 1);
  expect(local.events).toEqual(["up 2"]);
  expect(local.peers.send(three, [text("x")])).toBe(false);
});

/** Nodes 1 to 3 on one port of 127.0.0.1 to 127.0.0.3, and a resolver that responds from `records`. */
function namedNodes(
  records: Record<string, string[] | Promise<string[]>>,
  self: Partial<PeerSelf> = {},
) {
  const lookup = spyOn(Bun.dns, "lookup").mockImplementation(async (name) =>
    ((await records[name]) ?? []).map((address) => ({ address, family: 4, ttl: 0 })),
  );
  open.push({ close: () => lookup.mockRestore() });
  const local = new TestNode({ ...self, node: one });
  const { port } = local.peers;
  for (const node of [two, three]) new TestNode({ ...self, node }, "data", port, `127.0.0.${node}`);
  return { local, at: (host: string, node: NodeId | null = null) => ({ node, host, port }) };
}

test.each([
  ["this node", "127.0.0.1", "this node's own"],
  ["a third node", "127.0.0.3", "peer-id-mismatch"],
])(
  "server: a peer is connected after its name has led to %s [Linux: 127.0.0.2]",
  async (_, stale: string, line) => {
    const records = { b: [stale] };
    const { local, at } = namedNodes(records);
    local.peers.setPeers([at("b", two)]);
    await until("the wrong node is reached", () => local.lines.join().includes(line));
    records.b = ["127.0.0.2"];
    await until("node 2 is connected", () => local.events.includes("up 2"));
    expect(local.peers.ownAddresses).toEqual([]);
  },
);

test("server: a stale name does not evict the connection to the node that has its address [Linux: 127.0.0.2]", async () => {
  const { local, at } = namedNodes({ b: ["127.0.0.3"], c: ["127.0.0.3"] });
  local.peers.setPeers([at("c", three)]);
  await until("up", () => local.events.length > 0);
  // Node 0 is also a bootstrap server, as on Kubernetes.
  local.peers.setPeers([at("c", three), at("b", nodeId(0)), at("b")]);
  await until("it is logged", () => local.lines.join().includes("the address of another node"));
  expect(local.events).toEqual(["up 3"]);
});

test.each(["127.0.0.1", "127.0.0.3"])(
  "server: a bootstrap waits while two names lead to %s [Linux: 127.0.0.2]",
  async (stale: string) => {
    const records = { a: ["127.0.0.1"], b: [stale], c: ["127.0.0.3"] };
    const {
      local: { peers },
      at,
    } = namedNodes(records, { cluster: null });
    const servers = [at("a"), at("b"), at("c")];
    peers.setPeers(servers);
    await until("it is ambiguous", () => peers.nodesAt(servers).kind === "ambiguous");
    records.b = ["127.0.0.2"];
    await until("all are found", () => peers.nodesAt(servers).kind === "found");
    expect(peers.nodesAt(servers)).toEqual({ kind: "found", nodes: [one, two, three] });
  },
);

test("server: a name for this machine and another does not bootstrap a cluster [Linux: 127.0.0.2]", async () => {
  const {
    local: { peers },
    at,
  } = namedNodes({ all: ["127.0.0.1", "127.0.0.2"] }, { cluster: null });
  const listen = Bun.listen.bind(Bun);
  using _ = spyOn(Bun, "listen").mockImplementation(((options: Bun.TCPSocketListenOptions) => {
    if (options.hostname === "127.0.0.2") throw new Error("EADDRNOTAVAIL");
    return listen(options);
  }) as typeof Bun.listen);
  peers.setPeers([at("all")]);
  await until("the other machine can invite it", () => peers.identityOf(two) !== null);
  expect(peers.nodesAt([at("all")]).kind).toBe("ambiguous");
});

test("server: the connect timeout starts after the lookup, and any address of the name will do [Linux: 127.0.0.2]", async () => {
  const { promise, resolve } = Promise.withResolvers<string[]>();
  const { local, at } = namedNodes({ b: promise });
  using timer = spyOn(globalThis, "setTimeout");
  local.peers.setPeers([at("b", two)]);
  expect(timer).not.toHaveBeenCalled();
  resolve(["127.0.0.9", "127.0.0.2"]);
  await until("up", () => local.events.length > 0);
  expect(local.events).toEqual(["up 2"]);
});

test("server: a TLS peer's certificate must have the name, not the address that it resolves to [Linux: 127.0.0.2]", async () => {
  const authority = await createAuthority();
  const certificate = await issueCertificate(authority, "CN=node", ["b", "127.0.0.3"]);
  const { local, at } = namedNodes(
    { b: ["127.0.0.2"], c: ["127.0.0.3"] },
    { tls: { ...certificate, ca: authority.cert } },
  );
  local.peers.setPeers([at("b", two), at("c", three)]);
  await until(
    "both end",
    () => local.events.length > 0 && local.lines.join().includes("peer-tls-failed"),
  );
  expect(local.events).toEqual(["up 2"]);
});

test("server: unauthenticated connections are limited in number and closed on invalid input", async () => {
  const local = new TestNode({ node: one });
  const { port } = local.peers;
  let closed = 0;
  const socket = { data: () => {}, close: () => void (closed += 1) };
  const connect = (): ReturnType<typeof Bun.connect> =>
    Bun.connect({ hostname: "127.0.0.1", port, socket });
  const idle = await connect();
  for (let i = 0; i < peerUnauthenticatedMax; i += 1) await connect();
  await until("the oldest connection is evicted", () => closed === 1);
  expect(idle.readyState).toBeLessThan(1);
  const long = await connect();
  long.write(new Uint8Array([0, 0, 1, 1]));
  await until("an oversized hello is rejected", () => closed === 3);
  const malformed = await connect();
  malformed.write(new Uint8Array([0, 0, 0, 2, 1, 2]));
  await until("a malformed hello is rejected", () => closed === 4);
  expect(local.frames).toEqual([]);
});

test("server: a flood from one address does not evict the handshake of another [Linux: 127.0.0.2]", async () => {
  const { port } = new TestNode({ node: one }).peers;
  const closed: string[] = [];
  const sockets: Socket[] = [];
  for (let i = 0; i <= 2 * peerUnauthenticatedMax; i += 1) {
    const localAddress = i === 0 ? "127.0.0.2" : "127.0.0.3";
    const socket = connectTcp({ host: "127.0.0.1", port, localAddress }).on("error", () => {});
    sockets.push(socket.resume().on("close", () => closed.push(localAddress)));
    await once(socket, "connect");
  }
  await until("the excess is evicted", () => closed.length > peerUnauthenticatedMax);
  expect(closed.slice(0, peerUnauthenticatedMax)).not.toContain("127.0.0.2");
  for (const socket of sockets) socket.destroy();
});

test("server: a flood from many addresses does not evict a handshake from a node's address [Linux: 127.0.0.2]", async () => {
  const local = new TestNode({ node: one });
  const peer = new TestNode({ node: two });
  local.peers.setPeers([peer.address]);
  await until("up", () => local.events.length === 1);
  const closed: string[] = [];
  const sockets: Socket[] = [];
  for (let i = 0; i <= 2 * peerUnauthenticatedMax; i += 1) {
    const localAddress = `127.${i}.0.1`;
    const socket = connectTcp({ host: "127.0.0.1", port: local.peers.port, localAddress });
    sockets.push(socket.on("error", () => {}));
    socket.resume().on("close", () => closed.push(localAddress));
    await once(socket, "connect");
  }
  await until("the excess is evicted", () => closed.length > peerUnauthenticatedMax);
  expect(closed.slice(0, peerUnauthenticatedMax)).not.toContain(peer.address.host);
  for (const socket of sockets) socket.destroy();
});

/** Starts a peer that completes the handshake and then stops reading. */
function stalledPeer(): PeerAddress {
  const self = {
    node: two,
    disk: "disk-2".padEnd(22, "x"),
    cluster,
    featureLevelMax: 1,
    featureLevel: 1,
  };
  const listener = Bun.listen<ServerHandshake>({
    hostname: "127.0.0.1",
    port: 0,
    socket: {
      open: (socket) =>
        void (socket.data = new ServerHandshake(
          self,
          { secrets: ["s"], binding: new Uint8Array(0) },
          "data",
        )),
      data: (socket, chunk) => {
        const step = socket.data.receive(new Uint8Array(chunk).subarray(4));
        if (!("bytes" in step) || step.bytes === null) return;
        socket.write(new Uint8Array([0, 0, 0, step.bytes.byteLength, ...step.bytes]));
        if (step.kind === "authenticated") socket.pause();
      },
    },
  });
  open.push({ close: () => listener.stop(true) });
  return { node: two, host: "127.0.0.1", port: listener.port };
}

test("server: the send buffer for a peer that does not read is bounded", async () => {
  const local = new TestNode({ node: one });
  local.peers.setPeers([stalledPeer()]);
  await until("up", () => local.events.length === 1);
  const part = new Uint8Array(peerFrameBytesMax / 8);
  let queued = 0;
  while (local.peers.send(two, [part, part])) {
    local.peers.flush();
    queued += 1;
    expect(queued).toBeLessThan(20);
  }
  expect(queued).toBeGreaterThan(2);
  expect(local.events).toEqual(["up 2"]);
});

test("server: maximum-size frames survive partial writes", async () => {
  const local = new TestNode({ node: one });
  const peer = new TestNode({ node: two });
  local.peers.setPeers([peer.address]);
  await until("up", () => local.events.length === 1);
  const frame = new Uint8Array(peerFrameBytesMax);
  for (let sent = 0; sent < 2;) {
    if (local.peers.send(two, [frame])) sent += 1;
    local.peers.flush();
    await Bun.sleep(0);
  }
  local.peers.send(two, [text("last")]);
  local.peers.flush();
  await until("all frames arrive", () => peer.frames.length === 1);
  expect(peer.bytes).toBe(2 * peerFrameBytesMax + 4);
});

test.each(["another CA", "another host", "plaintext", "another secret"])(
  "server: a TLS peer rejects %s",
  async (fault) => {
    const authority = await createAuthority();
    const other = await createAuthority();
    const tlsOf = async (issuer = authority, host = "127.0.0.1") => ({
      ...(await issueCertificate(issuer, "CN=node", [host])),
      ca: authority.cert,
    });
    const local = new TestNode({ node: one, tls: await tlsOf() });
    const tls = await tlsOf(
      fault === "another CA" ? other : authority,
      fault === "another host" ? "10.0.0.1" : "127.0.0.1",
    );
    const secrets = [fault === "another secret" ? "guess" : "s"];
    const peer = new TestNode({ node: two, secrets, tls: fault === "plaintext" ? null : tls });
    local.peers.setPeers([peer.address]);
    await until("the outbound connection fails", () =>
      /peer-tls-failed|rejected-by-peer/.test(local.lines.join()),
    );
    if (fault !== "another host") {
      peer.peers.setPeers([local.address]);
      await until("the inbound connection fails", () =>
        local.lines.join().includes("peer-rejected"),
      );
    }
    expect([...local.events, ...peer.events]).toEqual([]);
  },
);

test("server: a TLS peer does not log a probe as a failed handshake", async () => {
  const authority = await createAuthority();
  const certificate = await issueCertificate(authority, "CN=node", ["127.0.0.1"]);
  const tls = { ...certificate, ca: authority.cert };
  const local = new TestNode({ node: one, tls });
  const peer = new TestNode({ node: two, tls });
  using hanging = spyOn(Bun, "connect").mockImplementationOnce(() => new Promise<never>(() => {}));
  local.peers.setPeers([peer.address]);
  expect(hanging).toHaveBeenCalledTimes(1);
  peer.peers.setPeers([local.address]);
  await until("the peer is connected", () => local.events.includes("up 2"));
  expect(peer.lines.join()).not.toContain("peer-rejected");
});

test("server: a TLS peer does not log a node that disconnects before the handshake", async () => {
  const authority = await createAuthority();
  const certificate = await issueCertificate(authority, "CN=node", ["127.0.0.1"]);
  const local = new TestNode({ node: one, tls: { ...certificate, ca: authority.cert } });
  await once(connect(local.peers.port, "127.0.0.1").resume().end(), "close");
  expect(local.lines).toEqual([]);
});

test("server: a TLS peer closes stalled handshakes with large certificates", async () => {
  const authority = await createAuthority();
  const certificate = await issueCertificate(authority, "CN=node", ["127.0.0.1"]);
  const local = new TestNode({ node: one, tls: { ...certificate, ca: authority.cert } });
  const sockets = await stallHandshakes(local.peers.port, 2, 17);
  await until("two are closed", () => sockets.filter((each) => each.destroyed).length >= 2);
  expect(local.lines.join()).toContain("TLS handshake too large");
  for (const socket of sockets) socket.destroy();
});

test.each(["control", "request"] as const)(
  "server: a corrupt %s frame is not delivered",
  async (channel) => {
    const local = new TestNode({ node: one }, channel);
    const peer = new TestNode({ node: two }, channel);
    const relay = createServer((from) => {
      const to = connect(peer.address.port, "127.0.0.1");
      from.on("data", (chunk) =>
        to.write(chunk.toString("latin1").replace("term 1", "term 3"), "latin1"),
      );
      to.on("error", () => {}).pipe(from.on("error", () => {}));
    });
    open.push(relay);
    await new Promise<void>((resolve) => relay.listen(0, "127.0.0.1", resolve));
    local.peers.setPeers([{ ...peer.address, port: (relay.address() as { port: number }).port }]);
    await until("up", () => local.events.length === 1);
    for (const term of ["0", "1", "2"]) local.peers.send(two, [text("term "), text(term)]);
    local.peers.flush();
    await until("the corruption is logged", () =>
      peer.lines.join().includes("peer-checksum-mismatch"),
    );
    expect(peer.frames).toEqual(["1 term 0"]);
  },
);
