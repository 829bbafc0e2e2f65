// Certificates of a test's own, made by openssl: an authority for itself, or one that signs others.

import { join } from "node:path";
import { needTool, run } from "./tools.ts";

export interface Pair {
  /** Paths of PEM files. */
  readonly cert: string;
  readonly key: string;
}

const curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];
const here = "subjectAltName=DNS:localhost,IP:127.0.0.1,IP:::1";

/** For this machine; signed by `by`, or by itself. More arguments of `openssl req` win. */
export function makePair(folder: string, name: string, by?: Pair, more: string[] = []): Pair {
  const cert = join(folder, `${name}.pem`);
  const key = join(folder, `${name}.key`);
  const signer = by === undefined ? [] : ["-CA", by.cert, "-CAkey", by.key];
  const about = ["-subj", `/CN=${name}`, "-addext", here, "-days", "2", ...signer, ...more];
  const files = ["-out", cert, "-keyout", key];
  run([needTool("openssl", "openssl"), "req", "-x509", ...curve, ...about, ...files], folder);
  return { cert, key };
}
