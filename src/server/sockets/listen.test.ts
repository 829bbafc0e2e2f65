import { expect, test } from "bun:test";
import { generateKeyPairSync, X509Certificate } from "node:crypto";
import { connect, type Socket } from "node:net";
import { Duplex } from "node:stream";
import { connect as connectTls } from "node:tls";
import { createAuthority, issueCertificate } from "../../../test/harness/servers/pki.ts";
import { until } from "../../../test/harness/until.ts";
import { Budget } from "../../limits/budget.ts";
import { LargeReads, listen } from "./listen.ts";

test("server: four addresses with a failed large read end those of all addresses for an hour", () => {
  const reads = new LargeReads();
  expect(reads.tryStart("good", 0)).toBe(true);
  reads.onTrusted("good");
  const addresses = ["a", "a", "b", "c", "d", "good"];
  expect(addresses.filter((each) => reads.tryStart(each, 0))).toEqual(["a", "b", "c", "d"]);
  expect([3_599_999, 3_600_000].map((now) => reads.tryStart("good", now))).toEqual([false, true]);
});

function der(tag: number, ...parts: Uint8Array[]): Buffer {
  const body = Buffer.concat(parts);
  const { length } = body;
  const size =
    length < 128 ? [length] : length < 256 ? [0x81, length] : [0x82, length >> 8, length];
  return Buffer.concat([Buffer.from([tag, ...size]), body]);
}

/** Forty P-521 certificates, each of which names the next as its issuer and has a wrong signature. */
function expensiveChain(): { key: string; cert: string } {
  const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "secp521r1" });
  const hex = (text: string) => Buffer.from(text, "hex");
  const algorithm = hex("300a06082a8648ce3d040302");
  const name = (index: number) =>
    der(0x30, der(0x31, der(0x30, hex("0603550403"), der(12, Buffer.from(`${index}`)))));
  const times = ["250101000000Z", "490101000000Z"].map((each) => der(23, Buffer.from(each)));
  const spki = publicKey.export({ type: "spki", format: "der" });
  const certificates = Array.from({ length: 40 }, (_, index) => {
    const issuer = name(Math.min(index + 1, 39));
    const body = der(
      0x30,
      hex("020101"),
      algorithm,
      issuer,
      der(0x30, ...times),
      name(index),
      spki,
    );
    return new X509Certificate(
      der(0x30, body, algorithm, hex("0309003006020107020165")),
    ).toString();
  });
  const key = privateKey.export({ type: "pkcs8", format: "pem" }).toString();
  return { key, cert: certificates.join("") };
}

test.each([
  ["finishes", 0],
  ["never finishes", 1],
])("server: an address that %s expensive handshakes loses only its own", async (_, cutBytes) => {
  const authority = await createAuthority();
  const trusted = await issueCertificate(authority, "CN=node", ["127.0.0.1"]);
  const reasons: string[] = [];
  let trustedCount = 0;
  using listener = listen({
    hostname: "127.0.0.1",
    port: 0,
    tls: { ...trusted, ca: authority.cert, requestCert: true, rejectUnauthorized: true },
    handshakes: {
      memory: new Budget(2 ** 30),
      largeReads: null,
      onExceeded: (_socket, reason) => void reasons.push(reason),
      onTrusted: () => void (trustedCount += 1),
    },
    socket: { data() {} },
  });
  const sockets: Socket[] = [];
  /** Resolves once the listener has read the certificates or reset the connection. */
  const attempt = async (localAddress: string, pair: typeof trusted, cut: number) => {
    const tcp = connect({ host: "127.0.0.1", port: listener.port, localAddress });
    const { promise, resolve } = Promise.withResolvers<unknown>();
    let hasResponse = false;
    const relay = new Duplex({
      read() {},
      write(chunk: Buffer, _encoding, done) {
        // TLS 1.2 has a separate record for Finished, which follows the signature.
        const flight = hasResponse ? chunk.subarray(0, chunk.length - cut) : chunk;
        tcp.write(flight, hasResponse ? resolve : undefined);
        done();
      },
    });
    tcp.on("error", resolve).on("close", resolve);
    tcp.on("data", (chunk) => {
      hasResponse = true;
      relay.push(chunk);
    });
    const options = { ...pair, socket: relay, ca: authority.cert, host: "127.0.0.1" };
    sockets.push(tcp, connectTls({ ...options, maxVersion: "TLSv1.2" }).on("error", resolve));
    await promise;
    await Bun.sleep(5);
  };
  const chain = expensiveChain();
  for (let count = 0; count < 18 && reasons.length === 0; count += 1)
    await attempt("127.0.0.2", chain, cutBytes);
  expect(reasons).toEqual(["too many untrusted TLS certificates"]);
  await attempt("127.0.0.1", trusted, 0);
  await until("another address is trusted", () => trustedCount === 1);
  for (const socket of sockets) socket.destroy();
});
