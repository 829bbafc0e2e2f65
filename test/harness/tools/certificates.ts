// Generates self-signed and CA-signed test certificates with openssl.

import { join } from "node:path";
import { needTool, run } from "./tools.ts";

export interface Certificate {
  /** Paths of PEM files. */
  readonly cert: string;
  readonly key: string;
}

const curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];
const altNames = "subjectAltName=DNS:localhost,IP:127.0.0.1,IP:::1";

/** Creates a localhost certificate, signed by `issuer` or self-signed. */
export function createCertificate(
  folder: string,
  name: string,
  issuer?: Certificate,
  extraArgs: string[] = [],
): Certificate {
  const cert = join(folder, `${name}.pem`);
  const key = join(folder, `${name}.key`);
  const signer = issuer === undefined ? [] : ["-CA", issuer.cert, "-CAkey", issuer.key];
  const subject = [
    "-subj",
    `/CN=${name}`,
    "-addext",
    altNames,
    "-days",
    "2",
    ...signer,
    ...extraArgs,
  ];
  const files = ["-out", cert, "-keyout", key];
  run([needTool("openssl", "openssl"), "req", "-x509", ...curve, ...subject, ...files], folder);
  return { cert, key };
}
