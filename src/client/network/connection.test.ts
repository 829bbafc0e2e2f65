import { afterEach, describe, expect, test } from "bun:test";
import { rejectionOf } from "../../../test/harness/rejection.ts";
import { readFileSync } from "node:fs";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../../test/harness/process/child.ts";
import { needTool, run } from "../../../test/harness/tools/tools.ts";
import { apis } from "../../wire/apis.ts";
import { encodeResponseFrame } from "../../wire/frame.ts";
import { Writer } from "../../wire/writer.ts";
import { Connection, parseAddress } from "./connection.ts";
import { TlsMismatchError, UnreachableError } from "../errors.ts";

const options = {
  clientId: "t",
  connectTimeoutMs: 5000,
  requestTimeoutMs: 200,
  tls: false,
} as const;
const listeners: Bun.TCPSocketListener[] = [];
afterEach(() => {
  for (const listener of listeners.splice(0)) listener.stop(true);
});

/** Generates a self-signed certificate for localhost. */
function certificate(): { readonly key: string; readonly cert: string } {
  const folder = scratchDir("client-tls");
  const key = join(folder, "key.pem");
  const cert = join(folder, "cert.pem");
  const openssl = needTool("openssl", "openssl");
  const names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"];
  const kind = [
    "-newkey",
    "ec",
    "-pkeyopt",
    "ec_paramgen_curve:prime256v1",
    "-nodes",
    "-days",
    "2",
  ];
  run([openssl, "req", "-x509", ...kind, "-keyout", key, "-out", cert, ...names], folder);
  const pair = { key: readFileSync(key, "utf8"), cert: readFileSync(cert, "utf8") };
  removeScratchDir(folder);
  return pair;
}

type Responder = (correlationId: number, apiKey: number) => Uint8Array | null;

/**
 * Starts a server that responds to each frame with `respond`, or not at all if that returns null.
 */
function startServer(respond: Responder, tls: Bun.TLSOptions | null = null): string {
  const listener = Bun.listen({
    hostname: "127.0.0.1",
    port: 0,
    ...(tls === null ? {} : { tls }),
    socket: {
      data(socket, chunk) {
        // Test requests are small enough to arrive in one chunk. A TLS alert is shorter.
        for (let at = 0; at + 12 <= chunk.length; at += 4 + chunk.readInt32BE(at)) {
          const response = respond(chunk.readInt32BE(at + 8), chunk.readInt16BE(at + 4));
          if (response !== null) socket.write(response);
        }
      },
    },
  });
  listeners.push(listener);
  return `127.0.0.1:${listener.port}`;
}

function versions(
  correlationId: number,
  ranges = [
    [18, 0, 5],
    [16, 0, 5],
  ],
): Uint8Array {
  const writer = new Writer();
  encodeResponseFrame(apis.ApiVersions, 3, correlationId, writer, {
    errorCode: 0,
    apiKeys: ranges.map(([apiKey = 0, minVersion = 0, maxVersion = 0]) => ({
      apiKey,
      minVersion,
      maxVersion,
    })),
    throttleTimeMs: 0,
    supportedFeatures: [],
    finalizedFeaturesEpoch: -1,
    finalizedFeatures: [],
    zkMigrationReady: false,
  });
  return writer.written().slice();
}

function groups(correlationId: number, name: string): Uint8Array {
  const writer = new Writer();
  const group = { groupId: name, protocolType: "", groupState: "", groupType: "" };
  const value = { throttleTimeMs: 0, errorCode: 0, groups: [group] };
  encodeResponseFrame(apis.ListGroups, 5, correlationId, writer, value);
  return writer.written().slice();
}

const listRequest = { statesFilter: [], typesFilter: [] };

describe("client: a connection", () => {
  test("client: pipelined requests are matched with responses that arrive byte by byte", async () => {
    const pending: number[] = [];
    let serverSocket: Bun.Socket | null = null;
    const listener = Bun.listen({
      hostname: "127.0.0.1",
      port: 0,
      socket: {
        async data(socket, chunk) {
          serverSocket = socket;
          for (let at = 0; at + 4 <= chunk.length; at += 4 + chunk.readInt32BE(at)) {
            const correlationId = chunk.readInt32BE(at + 8);
            if (chunk.readInt16BE(at + 4) === 18) socket.write(versions(correlationId));
            else pending.push(correlationId);
          }
          if (pending.length < 3) return;
          const all = Buffer.concat(pending.splice(0).map((id) => groups(id, `group-${id}`)));
          for (const byte of all) {
            serverSocket.write(new Uint8Array([byte]));
            await Bun.sleep(0);
          }
        },
      },
    });
    listeners.push(listener);
    const connection = await Connection.open(`127.0.0.1:${listener.port}`, {
      ...options,
      requestTimeoutMs: 20_000,
    });
    const responses = await Promise.all(
      [1, 2, 3].map(() => connection.request(apis.ListGroups, 5, listRequest)),
    );
    expect(responses.map(({ groups: [first] }) => first?.groupId)).toEqual([
      "group-2",
      "group-3",
      "group-4",
    ]);
    connection.close();
  });

  test("client: a request timeout closes the connection and fails all pending requests", async () => {
    const address = startServer((id, key) => (key === 18 ? versions(id) : null));
    const connection = await Connection.open(address, options);
    const first = connection.request(apis.ListGroups, 5, listRequest);
    const second = connection.request(apis.ListGroups, 5, listRequest);
    const errors = await Promise.all([rejectionOf(first), rejectionOf(second)]);
    for (const error of errors) {
      expect(error).toBeInstanceOf(UnreachableError);
      expect(error.message).toContain("ListGroups request timed out");
    }
    expect(connection.isClosed).toBe(true);
  });

  test("client: later requests do not extend the timeout of a dead connection", async () => {
    const address = startServer((id, key) => (key === 18 ? versions(id) : null));
    const connection = await Connection.open(address, options);
    const error = rejectionOf(connection.request(apis.ListGroups, 5, listRequest));
    while (!connection.isClosed) {
      await connection.sendWithoutResponse(apis.ListGroups, 5, listRequest).catch(() => {});
      await Bun.sleep(10);
    }
    expect((await error).message).toContain("ListGroups request timed out");
  });

  test("client: a request does not time out while the node is reading it", async () => {
    const requestTimeoutMs = 1500;
    // Far more than the kernel buffers.
    const authBytes = new Uint8Array(64 * 2 ** 20);
    const server = createServer((socket) => {
      const startedAt = performance.now();
      let count = 0;
      socket.on("error", () => {});
      socket.on("data", (chunk: Buffer) => {
        if (count === 0) socket.write(versions(1));
        count += chunk.length;
        const aheadMs = count / 10_000 - (performance.now() - startedAt);
        if (count > authBytes.length) socket.end();
        else if (aheadMs > 0 && performance.now() - startedAt < 1.5 * requestTimeoutMs) {
          socket.pause();
          setTimeout(() => socket.resume(), aheadMs);
        }
      });
    }).listen(0, "127.0.0.1");
    await once(server, "listening");
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    const connection = await Connection.open(address, { ...options, requestTimeoutMs });
    const error = await rejectionOf(connection.request(apis.SaslAuthenticate, 1, { authBytes }));
    server.close();
    expect(error.message).toContain("the node closed the connection");
  }, 20_000);

  test("client: an out-of-order or malformed response closes the connection", async () => {
    const misordered = startServer((id, key) => (key === 18 ? versions(id) : groups(id + 1, "x")));
    const connection = await Connection.open(misordered, options);
    expect(
      (await rejectionOf(connection.request(apis.ListGroups, 5, listRequest))).message,
    ).toContain("out of order");
    const http = startServer(() => new TextEncoder().encode("HTTP/1.1 400 Bad Request\r\n\r\n"));
    expect((await rejectionOf(Connection.open(http, options))).message).toContain("does not speak");
  });

  test("client: version negotiation falls back to ApiVersions v0", async () => {
    let requestCount = 0;
    const address = startServer((id, key) => {
      if (key !== 18) return null;
      requestCount += 1;
      const writer = new Writer();
      encodeResponseFrame(apis.ApiVersions, 0, id, writer, {
        errorCode: requestCount === 1 ? 35 : 0,
        apiKeys: [{ apiKey: 16, minVersion: 0, maxVersion: 2 }],
        throttleTimeMs: 0,
        supportedFeatures: [],
        finalizedFeaturesEpoch: -1,
        finalizedFeatures: [],
        zkMigrationReady: false,
      });
      return writer.written().slice();
    });
    const connection = await Connection.open(address, options);
    expect(requestCount).toBe(2);
    expect(connection.versionOf(apis.ListGroups)).toBe(2);
    expect(() => connection.versionOf(apis.Fetch)).toThrow("UNSUPPORTED_VERSION");
    connection.close();
  });

  test("[system] client: TLS connects only to a server with a trusted certificate", async () => {
    const pair = certificate();
    const respond: Responder = (id, key) => (key === 18 ? versions(id) : groups(id, "secret"));
    const address = startServer(respond, pair);
    const longTimeout = { ...options, requestTimeoutMs: 10_000 };
    const trusting = { ...longTimeout, tls: { ca: pair.cert } };
    const connection = await Connection.open(address, trusting);
    const found = await connection.request(apis.ListGroups, 5, listRequest);
    expect(found.groups[0]?.groupId).toBe("secret");
    connection.close();
    for (const tls of [true, { ca: certificate().cert }]) {
      const error = await rejectionOf(Connection.open(address, { ...longTimeout, tls }));
      expect(error).toBeInstanceOf(TlsMismatchError);
      expect(error).toMatchObject({ problem: "not-trusted" });
    }
    const plaintext = startServer(respond);
    expect(await rejectionOf(Connection.open(plaintext, trusting))).toMatchObject({
      problem: "no-tls",
    });
    expect(await rejectionOf(Connection.open(address, longTimeout))).toMatchObject({
      problem: "only-tls",
    });
  });

  test("client: addresses have a host and a port", () => {
    expect(parseAddress("[::1]:9092")).toEqual({ host: "::1", port: 9092 });
    expect(parseAddress("node1")).toEqual({ host: "node1", port: 9092 });
    for (const wrong of ["", "a:b", "a:0", "a:70000", "a b:1"])
      expect(parseAddress(wrong)).toBeNull();
  });
});
