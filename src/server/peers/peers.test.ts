import { afterEach, expect, spyOn, test } from "bun:test";
import { readFileSync } from "node:fs";
import { until } from "../../../test/harness/until.ts";
import { nodeId, type NodeId } from "../../base/ids.ts";
import { peerFrameBytesMax, peerHandshakeMs, peerStrangersMax } from "../../base/limits.ts";
import { resolveLibrary, Store } from "../../storage/storage.ts";
import type { Log } from "../observability/log.ts";
import { Accepting, type Channel } from "./handshake.ts";
import { type PeerAddress, Peers, type PeerSelf, type PeerSink } from "./peers.ts";

const library = resolveLibrary(".");
if (library.kind !== "found") throw new Error(library.tried.join("\n"));
Store.of(library.path, 0); // loads it

/** A node that writes down what it is told. */
class Witness implements PeerSink {
  readonly frames: string[] = [];
  readonly events: string[] = [];
  readonly lines: string[] = [];
  bytes = 0;
  idles = 0;
  readonly peers: Peers;

  constructor(self: Partial<PeerSelf> & { node: NodeId }, channel: Channel = "data", port = 0) {
    const line = (event: string, fields: object): void => {
      this.lines.push(`${event} ${JSON.stringify(fields)}`);
    };
    const log: Log = { debug: line, info: line, warn: line, error: line };
    const disk = `disk-${self.node}`.padEnd(22, "x");
    const defaults = { disk, cluster, levelKnown: 1, levelUsed: 1, secret: "s" };
    const host = "127.0.0.1";
    this.peers = Peers.listen({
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

  frame(from: NodeId, frame: Uint8Array): void {
    this.bytes += frame.byteLength;
    if (frame.byteLength < 100) this.frames.push(`${from} ${Buffer.from(frame).toString()}`);
  }
  idle(): void {
    this.idles += 1;
  }
  up(node: NodeId): void {
    this.events.push(`up ${node}`);
  }
  down(node: NodeId, why: string): void {
    this.events.push(`${why} ${node}`);
  }
}

const cluster = "cluster-of-the-tests-1";
const open: { close(): void }[] = [];
const [one, two, three] = [nodeId(1), nodeId(2), nodeId(3)];

afterEach(() => {
  for (const peers of open.splice(0)) peers.close();
});

function text(words: string): Uint8Array {
  return new TextEncoder().encode(words);
}

test("server: every node dials every other, and frames arrive whole and in order", async () => {
  const nodes = [one, two, three].map((node) => new Witness({ node }));
  for (const { peers } of nodes) peers.know(nodes.map((each) => each.address));
  await until("all are connected", () => nodes.every((each) => each.events.length === 2));
  for (const { peers } of nodes)
    for (const { self } of nodes.map((each) => each.peers))
      for (let i = 0; i < 3; i += 1)
        expect(peers.send(self.node, [text("frame "), text(`${i}`)])).toBe(
          self.node !== peers.self.node,
        );
  for (const { peers } of nodes) peers.flush();
  await until("all frames are there", () => nodes.every((each) => each.frames.length === 6));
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

test("server: a peer that ends is gone at once, and is dialled until it is back", async () => {
  const [here, there] = [new Witness({ node: one }), new Witness({ node: two })];
  const { address } = there;
  here.peers.know([address]);
  await until("up", () => here.events.length === 1);
  there.peers.close();
  await until("refused", () => here.events.at(-1) === "refused 2");
  expect(here.events).toEqual(["up 2", "closed 2", "refused 2"]);
  expect(here.peers.send(two, [text("x")])).toBe(false);
  new Witness({ node: two }, "data", address.port);
  await until("up again", () => here.events.at(-1) === "up 2");
  expect(here.events).toEqual(["up 2", "closed 2", "refused 2", "up 2"]);
});

test("server: a peer that has moved is not gone when its old address refuses, only when both do", async () => {
  const old = new Witness({ node: two });
  old.peers.close();
  const [here, there] = [new Witness({ node: one }), new Witness({ node: two })];
  here.peers.know([{ ...there.address, node: null }]);
  await until("up", () => here.events.length === 1);
  here.peers.know([old.address, { ...there.address, node: null }]);
  await until("refused", () => here.lines.some((line) => line.includes("ECONNREFUSED")));
  expect(here.events).toEqual(["up 2"]);
  there.peers.close();
  await until("gone", () => here.events.at(-1) === "refused 2");
  expect(here.events).toEqual(["up 2", "closed 2", "refused 2"]);
});

/** A host that answers no dial: one connection fills what it would accept. */
const swallowing = `
import socket, sys
host = socket.socket()
host.bind(("127.0.0.1", 0))
host.listen(0)
first = socket.create_connection(host.getsockname())
print(host.getsockname()[1], flush=True)
sys.stdin.read()
`;

/** Dials to this port of loopback that nobody has answered yet. */
function dialsTo(port: number): number {
  const sent = `:${port.toString(16).toUpperCase().padStart(4, "0")} 02 `;
  return readFileSync("/proc/net/tcp", "utf8").split(sent).length - 1;
}

test("server: a peer that is heard from is dialled anew, though an older dial waits for an answer", async () => {
  const host = Bun.spawn(["python3", "-c", swallowing], { stdin: "pipe", stdout: "pipe" });
  const { setTimeout: start } = globalThis;
  // No dial is given up here: only the peer can bring about another.
  const timer = spyOn(globalThis, "setTimeout").mockImplementation(
    Object.assign(
      (run: () => void, ms?: number) => start(ms === peerHandshakeMs ? () => {} : run, ms),
      start,
    ),
  );
  try {
    const { value } = await host.stdout.getReader().read();
    const port = Number(new TextDecoder().decode(value));
    const here = new Witness({ node: one });
    here.peers.know([{ node: two, host: "127.0.0.1", port }]);
    await until("the dial waits", () => dialsTo(port) === 1);
    const there = new Witness({ node: two });
    there.peers.know([here.address]);
    await until("there is another dial", () => dialsTo(port) > 1);
  } finally {
    timer.mockRestore();
    host.kill();
  }
});

test("server: a cut is silence both ways without the loss of a connection, until it is healed", async () => {
  const all = [one, two, three].map((node) => new Witness({ node }));
  const [here, there, other] = all;
  if (here === undefined || there === undefined || other === undefined) throw new Error("three");
  for (const { peers } of all) peers.know(all.map((each) => each.address));
  await until("all are connected", () => all.every((each) => each.events.length === 2));
  const say = (from: Witness, to: NodeId, words: string): void => {
    expect(from.peers.send(to, [text(words)])).toBe(true);
    from.peers.flush();
  };
  here.peers.cut(new Set([two]));
  say(here, two, "lost");
  say(there, one, "lost");
  say(here, three, "heard");
  say(other, one, "heard");
  // It goes the way of the lost one, behind it.
  await until("others hear", () => other.frames.length + here.frames.length === 2);
  expect([here.events.length, there.events.length]).toEqual([2, 2]);
  here.peers.cut(new Set());
  const isBack = ({ events }: Witness, node: number) =>
    events.filter((each) => each === `up ${node}`).length === 2;
  await until("both have connected anew", () => isBack(here, 2) && isBack(there, 1));
  say(here, two, "again");
  say(there, one, "again");
  await until("both hear", () => here.frames.length === 2 && there.frames.length === 1);
  expect([here.frames, there.frames]).toEqual([["3 heard", "2 again"], ["1 again"]]);
});

test("server: a peer that nobody has met is told to be refused, once", async () => {
  const gone = new Witness({ node: two });
  gone.peers.close();
  const here = new Witness({ node: one });
  here.peers.know([gone.address]);
  await until("told", () => here.events.length > 0);
  here.peers.know([]);
  expect(here.events).toEqual(["refused 2"]);
});

test("server: a node whose id is in use on another disk is refused, until the first one is gone", async () => {
  const [here, first] = [new Witness({ node: one }), new Witness({ node: two })];
  first.peers.know([here.address]);
  await until("the first is up", () => first.events.length === 1);
  const second = new Witness({ node: two, disk: "another-disk-xxxxxxxxx" });
  second.peers.know([here.address]);
  await until("the second is told", () =>
    second.lines.some((line) => line.includes("two nodes have the same server.node_id")),
  );
  first.peers.send(one, [text("here still")]);
  first.peers.flush();
  await until("the first is heard", () => here.frames.length === 1);
  expect([first.events, second.events]).toEqual([["up 1"], []]);
  first.peers.close();
  await until("the second is let in", () => second.events.length === 1);
});

test("server: an address without a node leads to whoever answers, also to the node itself", async () => {
  const [here, there] = [new Witness({ node: one, cluster: null }), new Witness({ node: two })];
  const nameless = [here, there].map((each) => ({ ...each.address, node: null }));
  here.peers.know(nameless);
  await until("found", () => here.peers.ownAddress !== null && here.events.length === 1);
  expect(here.peers.ownAddress?.port).toBe(here.peers.port);
  expect(here.peers.identityOf(two)).toMatchObject({ node: 2, cluster });
  here.peers.know([there.address]);
  expect(here.events).toEqual(["up 2"]);
  here.peers.know([]);
  expect(here.events).toEqual(["up 2", "closed 2"]);
});

const quarrels: readonly (readonly [string, Partial<PeerSelf>, Channel, string])[] = [
  ["another secret", { secret: "other" }, "data", "set the same cluster.secret"],
  ["no secret", { secret: null }, "data", "set the same cluster.secret"],
  ["another cluster", { cluster: "another-cluster-xxxxxx" }, "data", "belongs to another cluster"],
  [
    "the same node id",
    { node: one, disk: "another-disk-xxxxxxxxx" },
    "data",
    "same server.node_id",
  ],
  ["the other listener", {}, "control", "the other listener"],
  ["an older version", { levelKnown: 0, levelUsed: 0 }, "data", "upgrade it"],
];

for (const [what, self, channel, remedy] of quarrels) {
  test(`server: peers do not connect over ${what}, and say what to do`, async () => {
    const here = new Witness({ node: one });
    const there = new Witness({ node: two, ...self }, channel);
    here.peers.know([{ ...there.address, node: null }]);
    there.peers.know([{ ...here.address, node: null }]);
    await until("both complain", () =>
      [here, there].every(({ lines }) => lines.some((line) => line.includes(remedy))),
    );
    expect(here.events).toEqual([]);
    expect(there.events).toEqual([]);
    const complaints = here.lines.filter((line) => line.startsWith("peer-refuses"));
    expect(complaints.length).toBe(1);
  });
}

test("server: another node where one is expected is a peer, and gets no frame of that one", async () => {
  const [here, there] = [new Witness({ node: one }), new Witness({ node: two })];
  here.peers.know([{ ...there.address, node: three }]);
  await until("found out", () => here.lines.some((line) => line.includes("peer-is-another")));
  await until("up", () => here.events.length === 1);
  expect(here.events).toEqual(["up 2"]);
  expect(here.peers.send(three, [text("x")])).toBe(false);
});

test("server: strangers are few, say at most 256 bytes, and are cut off when it is nonsense", async () => {
  const here = new Witness({ node: one });
  const { port } = here.peers;
  let closed = 0;
  const socket = { data: () => {}, close: () => void (closed += 1) };
  const dial = (): ReturnType<typeof Bun.connect> =>
    Bun.connect({ hostname: "127.0.0.1", port, socket });
  const silent = await dial();
  for (let i = 0; i < peerStrangersMax; i += 1) await dial();
  await until("the oldest stranger has made room", () => closed === 1);
  expect(silent.readyState).toBeLessThan(1);
  const long = await dial();
  long.write(new Uint8Array([0, 0, 1, 1]));
  await until("a long hello is refused by its length", () => closed === 3);
  const nonsense = await dial();
  nonsense.write(new Uint8Array([0, 0, 0, 2, 1, 2]));
  await until("nonsense is refused", () => closed === 4);
  expect(here.frames).toEqual([]);
});

/** Lets peers in and reads nothing afterwards. */
function deaf(): PeerAddress {
  const self = { node: two, disk: "disk-2".padEnd(22, "x"), cluster, levelKnown: 1, levelUsed: 1 };
  const listener = Bun.listen<Accepting>({
    hostname: "127.0.0.1",
    port: 0,
    socket: {
      open: (socket) => void (socket.data = new Accepting(self, "s", "data")),
      data: (socket, chunk) => {
        const step = socket.data.take(new Uint8Array(chunk).subarray(4));
        if (!("bytes" in step) || step.bytes === null) return;
        socket.write(new Uint8Array([0, 0, 0, step.bytes.byteLength, ...step.bytes]));
        if (step.kind === "known") socket.pause();
      },
    },
  });
  open.push({ close: () => listener.stop(true) });
  return { node: two, host: "127.0.0.1", port: listener.port };
}

test("server: what waits for a peer that does not read is bounded", async () => {
  const here = new Witness({ node: one });
  here.peers.know([deaf()]);
  await until("up", () => here.events.length === 1);
  const part = new Uint8Array(peerFrameBytesMax / 2);
  let taken = 0;
  while (here.peers.send(two, [part, part])) {
    here.peers.flush();
    taken += 1;
    expect(taken).toBeLessThan(20);
  }
  expect(taken).toBeGreaterThan(2);
  expect(here.events).toEqual(["up 2"]);
});

test("server: the largest frames arrive while the socket takes them bit by bit", async () => {
  const [here, there] = [new Witness({ node: one }), new Witness({ node: two })];
  here.peers.know([there.address]);
  await until("up", () => here.events.length === 1);
  const frame = new Uint8Array(peerFrameBytesMax);
  for (let sent = 0; sent < 8; ) {
    if (here.peers.send(two, [frame])) sent += 1;
    here.peers.flush();
    await Bun.sleep(0);
  }
  here.peers.send(two, [text("last")]);
  here.peers.flush();
  await until("all is there", () => there.frames.length === 1);
  expect(there.bytes).toBe(8 * peerFrameBytesMax + 4);
});
