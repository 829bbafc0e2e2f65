// Tokens with the claims and sizes that real issuers use, and an issuer that responds slowly.

import { afterAll, expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { startIssuer } from "../../harness/servers/oidc_issuer.ts";
import { until } from "../../harness/until.ts";
import { startHttp } from "../http/http.ts";

const issuer = await startIssuer();
afterAll(() => issuer.stop());

async function startNode(settings: Record<string, string> = {}) {
  const logins = { "security.authentication": "OAUTHBEARER", "security.super_users": "User:admin" };
  const { server, base } = await startHttp({
    node: { ...logins, ...issuer.settings, ...settings },
  });
  const whoami = async (claims: object) => {
    const headers = { authorization: `Bearer ${await issuer.token(claims)}` };
    const response = await fetch(`${base()}/v1/whoami`, { headers });
    return `${response.status} ${await response.text()}`;
  };
  return { server, base, whoami, [Symbol.asyncDispose]: () => server.dispose() };
}

test.each([
  ["client_id", "pyralog", "pyralog other"],
  ["scope", "openid pyralog", "openid pyralog/other"],
])("authentication: a token without aud, as Cognito's, logs in by %s", async (claim, good, bad) => {
  await using node = await startNode({ "security.oidc.audience_claim": claim });
  expect(await node.whoami({ aud: undefined, [claim]: good })).toStartWith("200");
  expect(await node.whoami({ [claim]: bad })).toMatch(new RegExp(`^401 .*${bad}`));
  expect(await node.whoami({ [claim]: undefined })).toMatch(/^401 .*claim is missing/);
});

test("authentication: the log has the claim that a token was rejected for", async () => {
  await using node = await startNode();
  expect(await node.whoami({ aud: ["other", "pyralog"] })).toStartWith("200");
  for (const [claims, value] of [
    [{ iss: "https://sts.windows.net/tenant/" }, "https://sts.windows.net/tenant/"],
    [{ aud: ["api://other"] }, "api://other"],
    [{ exp: 1_600_000_000 }, "1600000000"],
    [{ nbf: 4_000_000_000 }, "4000000000"],
    [{ sub: 123_456_789 }, "123456789"],
    [{ typ: "Refresh" }, "Refresh"],
  ] as const) {
    expect(await node.whoami(claims)).toStartWith("401");
    await until(`the log has ${value}`, () => node.server.log().includes(value));
  }
});

test("authentication: a token can have 15 KB over HTTP, and 32 KB over Kafka's protocol", async () => {
  await using node = await startNode();
  const claimsOf = (bytes: number) => ({ groups: "g".repeat(0.75 * (bytes - 700)) });
  expect(await node.whoami(claimsOf(15_000))).toStartWith("200");
  expect(await node.whoami(claimsOf(17_000))).toStartWith("431");
  const logIn = async (bytes: number) => {
    const sasl = { mechanism: "OAUTHBEARER", token: () => issuer.token(claimsOf(bytes)) } as const;
    await using client = new Client({ bootstrap: [node.server.address], sasl, retryMs: 0 });
    await client.admin.cluster();
  };
  await logIn(32_000);
  await rejectionOf(logIn(34_000));
});

test("console: a node starts its discovery at once, and the callback waits for it", async () => {
  const started = Promise.withResolvers<void>();
  const finished = Promise.withResolvers<void>();
  using slow = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch({ url }) {
      started.resolve();
      await finished.promise;
      const { origin } = new URL(url);
      return Response.json({ authorization_endpoint: origin, token_endpoint: `${origin}/token` });
    },
  });
  const { origin } = slow.url;
  const settings = { "security.oidc.issuer": origin, "security.oidc.console_client_id": "console" };
  await using node = await startNode(settings);
  await started.promise;
  const policyOf = async (path: string) =>
    (await fetch(node.base() + path)).headers.get("content-security-policy");
  const callback = policyOf("/console/callback?code=c&state=s");
  expect(await policyOf("/console")).not.toContain(origin);
  finished.resolve();
  expect(await callback).toContain(origin);
});
