import { expect, spyOn, test } from "bun:test";
import dns from "node:dns";
import { isIP, type LookupFunction } from "node:net";
import { Client } from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { createAuthority, issueCertificate } from "../../harness/servers/pki.ts";

test("client: each connection looks its host up anew, and checks the certificate for that name", async () => {
  const authority = await createAuthority();
  const tls = await issueCertificate(authority, "CN=node", ["pod.invalid", "127.0.0.1"]);
  let requestCount = 0;
  const data = (socket: Bun.Socket): void => {
    requestCount += 1;
    socket.end();
  };
  using listener = Bun.listen({ hostname: "127.0.0.1", port: 0, tls, socket: { data } });
  using lookup = spyOn(dns, "lookup");
  const isReached = async (host: string, address: string): Promise<boolean> => {
    requestCount = 0;
    const resolve: LookupFunction = (_, { all }, done) =>
      setImmediate(() =>
        done(null, all ? [{ address, family: isIP(address) }] : address, isIP(address)),
      );
    lookup.mockImplementation(resolve as never);
    const bootstrap = [`${host}:${listener.port}`];
    await using client = new Client({ bootstrap, tls: { ca: authority.cert }, retryMs: 0 });
    await rejectionOf(client.admin.cluster());
    return requestCount > 0;
  };
  expect(await isReached("pod.invalid", "::1")).toBe(false);
  expect(await isReached("pod.invalid", "127.0.0.1")).toBe(true);
  expect(await isReached("other.invalid", "127.0.0.1")).toBe(false);
});
