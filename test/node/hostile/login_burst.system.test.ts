// Clients that connect together must not be mistaken for an attack.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { connect, type Socket } from "node:net";
import { basic } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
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
