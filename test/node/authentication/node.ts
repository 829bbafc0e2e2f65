// One node with a listener for every way to authenticate.

import { freePorts, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { startIssuer } from "../../harness/servers/oidc_issuer.ts";
import { Pki } from "../../harness/servers/pki.ts";
import { startHttp } from "../http/http.ts";

export async function startSecuredNode(settings: Readonly<Record<string, string | number>> = {}) {
  const folder = scratchDir("authentication");
  const pki = await Pki.create(folder);
  const issuer = await startIssuer();
  const [mutual = "", plaintext = "", grpc = ""] = freePorts(3).map((port) => `127.0.0.1:${port}`);
  const { server, base } = await startHttp({
    node: {
      ...pki.settings,
      ...issuer.settings,
      "security.authentication": "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER",
      "security.tls.client_ca": pki.path("ca.crt"),
      "security.tls.principal": "common_name",
      "server.grpc_addr": grpc,
      "listeners.mutual.bind_addr": mutual,
      "listeners.mutual.authentication": "mTLS",
      "listeners.plaintext.bind_addr": plaintext,
      "listeners.plaintext.tls": false,
      "listeners.plaintext.authentication": "SCRAM-SHA-256,SCRAM-SHA-512",
      ...settings,
    },
  });
  const dispose = async (): Promise<void> => {
    await server.dispose();
    await issuer.stop();
    removeScratchDir(folder);
  };
  return { server, http: base(), mutual, plaintext, grpc, pki, issuer, dispose };
}

export type SecuredNode = Awaited<ReturnType<typeof startSecuredNode>>;
