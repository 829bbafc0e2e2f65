// An OpenID Connect issuer on loopback. It gives a token to any client, for the user "admin".

import { OAuth2Server } from "oauth2-mock-server";

const claims = { sub: "admin", aud: "pyralog" };

export async function startIssuer() {
  const server = new OAuth2Server();
  await server.issuer.keys.generate("RS256");
  await server.start(0, "127.0.0.1");
  const url = `http://127.0.0.1:${server.address().port}`;
  server.issuer.url = url;
  server.service.on("beforeTokenSigning", ({ payload }: { payload: object }) =>
    Object.assign(payload, claims),
  );
  return {
    url,
    settings: { "security.oidc.issuer": url, "security.oidc.audience": claims.aud },
    token: (payload: object = {}, header: object = {}): Promise<string> =>
      server.issuer.buildToken({
        scopesOrTransform: (ownHeader, ownPayload) => {
          Object.assign(ownHeader, header);
          Object.assign(ownPayload, claims, payload);
        },
      }),
    stop: () => server.stop(),
  };
}
