// A client that sends a large certificate and never completes its TLS handshake.

import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { createAuthority, issueCertificate } from "../../harness/servers/pki.ts";

const host = "127.0.0.1";
const recordBytesMax = 16_384;

/** In TLS 1.2 the certificate is not encrypted, so it needs no key. */
async function clientHello(): Promise<Buffer> {
  const { promise, resolve } = Promise.withResolvers<Buffer>();
  const server = createServer((socket) => socket.once("data", resolve).on("error", () => {}));
  await once(server.listen(0, host), "listening");
  const { port } = server.address() as AddressInfo; // proof: it listens on a TCP port
  const client = connectTls({ host, port, maxVersion: "TLSv1.2" }).on("error", () => {});
  const hello = await promise;
  client.destroy();
  server.close();
  return hello;
}

function withLength(lengthBytes: number, body: Buffer): Buffer {
  const length = Buffer.alloc(lengthBytes);
  length.writeUIntBE(body.length, 0, lengthBytes);
  return Buffer.concat([length, body]);
}

/** Source: RFC 5246, sections 6.2.1 and 7.4.2. */
async function certificateRecords(kilobytes: number): Promise<Buffer> {
  const names = Array.from({ length: kilobytes }, () => "x".repeat(1000));
  const { cert } = await issueCertificate(await createAuthority(), "CN=stranger", names);
  const chain = withLength(3, withLength(3, new X509Certificate(cert).raw));
  const message = Buffer.concat([Buffer.of(11), withLength(3, chain)]);
  const parts = [];
  for (let at = 0; at < message.length; at += recordBytesMax)
    parts.push(Buffer.of(22, 3, 3), withLength(2, message.subarray(at, at + recordBytesMax)));
  return Buffer.concat(parts);
}

/** The caller must destroy the sockets. */
export async function stallHandshakes(
  port: number,
  count: number,
  kilobytes: number,
): Promise<Socket[]> {
  const hello = await clientHello();
  const records = await certificateRecords(kilobytes);
  const stall = async (): Promise<Socket> => {
    const socket = connect(port, host).on("error", () => {});
    socket.write(hello);
    await once(socket, "data");
    socket.resume().write(records);
    return socket;
  };
  return Promise.all(Array.from({ length: count }, stall));
}
