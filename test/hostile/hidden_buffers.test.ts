// Bun fills these buffers without calling a handler, and a client must still be charged for them.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect, type Socket } from "node:net";
import { peakRssBytes } from "../harness/process/proc.ts";
import { basic } from "../harness/servers/secured.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";
import { http2Frame, http2Requests, messageHeader, openWebSocket, rpc } from "./attacks.ts";
import { call, poolsOf, settingsFor, type Target, targetOf, userOf } from "./target.ts";

let server: Server;
let target: Target;

beforeAll(async () => {
  server = await Server.start({ node: settingsFor("512MB") });
  target = targetOf(server);
});

afterAll(() => server.dispose());

function open(port: number, localAddress: string): Socket {
  return connect({ port, host: "127.0.0.1", localAddress }).on("error", () => {});
}

async function heldBy(pool: string, owner: string): Promise<number> {
  const { holders = [] } = (await poolsOf(target)).find(({ name }) => name === pool) ?? {};
  return holders.find((each) => each.owner === owner)?.held ?? 0;
}

test.each([
  ["grpc", "127.0.0.2"],
  ["http", "127.0.0.3"],
] as const)("memory: unread acknowledgments of pings are charged (%s)", async (name, address) => {
  const ping = http2Frame(6, 0, 0, Buffer.alloc(8));
  const socket = open(target[name], address).pause();
  socket.write(http2Requests(0, {}));
  try {
    // Few enough at once for the gRPC listener, and in all for the HTTP listener.
    for (let i = 0; i < 80; i += 1) {
      socket.write(Buffer.alloc(500 * ping.length, ping));
      await poolsOf(target);
    }
    await until("they are charged", async () => (await heldBy("logins", address)) > 200_000);
  } finally {
    socket.destroy();
  }
  await until("they are released", async () => (await heldBy("logins", address)) === 0);
});

test.each([
  [1, true],
  [256, false],
])("memory: a gRPC call with unread frames of %d bytes is reset: %p", async (size, isReset) => {
  const settings = { initialWindowSize: 0 };
  const session = connectHttp2(`http://127.0.0.1:${target.grpc}`, { settings });
  // The call fails without reading its message, and the error cannot be sent.
  const headers = { "content-type": "application/json", "content-encoding": "unknown" };
  const stream = session.request({ ...rpc("admin", "GetMetadata"), ...headers });
  try {
    await once(
      stream.on("error", () => {}),
      "response",
    );
    for (let i = 0; i < 200 && !stream.closed; i += 1) {
      stream.write(Buffer.alloc(size));
      await new Promise((resolve) => session.ping(resolve));
    }
    expect(stream.closed).toBe(isReset);
  } finally {
    session.destroy();
  }
});

test("memory: small WebSocket messages do not hide an unfinished one", async () => {
  const stop = Buffer.from('{"op":"stop","id":1}');
  const message = Buffer.concat([messageHeader(stop.length), stop]);
  const socket = open(target.http, "127.0.0.1");
  try {
    await call(target.http, "admin", "PUT /v1/users/guest", { password: userOf("guest").password });
    await openWebSocket(socket, "guest");
    socket.write(Buffer.alloc(1000 * message.length, message));
    // Its error shows that the other messages no longer wait, which is charged too.
    socket.write(messageHeader(0));
    await once(socket, "data");
    socket.write(Buffer.concat([messageHeader(100_001), Buffer.alloc(100_000)]));
    await until("it is charged", async () => (await heldBy("requests", "User:guest")) > 100_000);
    expect(socket.destroyed).toBe(false);
  } finally {
    socket.destroy();
  }
});

test("memory: an unfinished HTTP head is charged before a login", async () => {
  const socket = open(target.http, "127.0.0.5");
  try {
    socket.write(`GET / HTTP/1.1\r\nx: ${"x".repeat(15_000)}`);
    await until("it is charged", async () => (await heldBy("logins", "127.0.0.5")) > 20_000);
  } finally {
    socket.destroy();
  }
  await until("it is released", async () => (await heldBy("logins", "127.0.0.5")) === 0);
});

test("memory: simultaneous uploads before their user's first login do not fill the logins pool", async () => {
  const user = userOf("fleet");
  await call(target.http, "admin", "PUT /v1/users/fleet", { password: user.password });
  const head = `POST /missing HTTP/1.1\r\nHost: localhost\r\nAuthorization: ${basic(user).authorization}\r\nContent-Length: 100000\r\n\r\n`;
  const sockets = Array.from({ length: 200 }, () => open(target.http, "127.0.0.4"));
  try {
    await until("they are found", async () => (await heldBy("logins", "127.0.0.4")) > 800_000);
    const statuses = sockets.map(
      (socket) =>
        new Promise((resolve) =>
          socket.on("close", resolve).on("data", (data) => resolve(String(data).split(" ")[1])),
        ),
    );
    process.kill(server.pid, "SIGSTOP");
    for (const socket of sockets) socket.write(head);
    process.kill(server.pid, "SIGCONT");
    expect(new Set(await Promise.all(statuses))).toEqual(new Set(["404"]));
  } finally {
    for (const socket of sockets) socket.destroy();
  }
});

test("memory: input that arrives during a pause cannot exceed the limit in one turn", async () => {
  const ping = http2Frame(6, 0, 0, Buffer.alloc(8));
  const pings = Buffer.concat([http2Requests(0, {}), Buffer.alloc(50_000 * ping.length, ping)]);
  // No address has enough of them to get small receive buffers.
  const sockets = Array.from({ length: 1200 }, (_, index) =>
    open(target.http, `127.${1 + (index % 4)}.0.${1 + Math.floor(index / 160)}`).pause(),
  );
  try {
    await Promise.all(sockets.map((socket) => once(socket, "connect")));
    await until("they are found", async () => (await heldBy("logins", "127.1.0.1")) > 150_000);
    process.kill(server.pid, "SIGSTOP");
    try {
      for (const socket of sockets) socket.write(pings);
    } finally {
      process.kill(server.pid, "SIGCONT");
    }
    await until("most are evicted", () => sockets.filter((each) => each.destroyed).length > 600);
    await poolsOf(target);
    expect(peakRssBytes(server.pid)).toBeLessThan(512e6);
  } finally {
    for (const socket of sockets) socket.destroy();
  }
});
