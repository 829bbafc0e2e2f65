// Certificate and secret files for a cluster with TLS everywhere, and the steps that rotate them.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  createAuthority,
  issueCertificate,
  type KeyPair,
} from "../../../src/cli/init/certificates.ts";
import { saslSettings } from "./secured.ts";

export { createAuthority, issueCertificate };

/** All nodes share the files, and one certificate covers all their hosts. */
export class Pki {
  readonly #folder: string;
  readonly #hosts: readonly string[];
  readonly #authorities: readonly [current: KeyPair, next: KeyPair];
  readonly secrets = [crypto.randomUUID(), crypto.randomUUID()] as const;

  private constructor(folder: string, hosts: readonly string[], current: KeyPair, next: KeyPair) {
    this.#folder = folder;
    this.#hosts = hosts;
    this.#authorities = [current, next];
  }

  static async create(
    folder: string,
    hosts: readonly string[] = ["localhost", "127.0.0.1"],
  ): Promise<Pki> {
    const pki = new Pki(folder, hosts, await createAuthority(), await createAuthority());
    pki.#trust(0, 1);
    writeFileSync(pki.path("trust.crt"), pki.ca);
    await pki.issue("node");
    return pki;
  }

  path(name: string): string {
    return join(this.#folder, name);
  }

  read(name: string): string {
    return readFileSync(this.path(name), "utf8");
  }

  /** What clients trust: the CAs before and after the rotation. Also in trust.crt. */
  get ca(): string {
    return this.#authorities.map(({ cert }) => cert).join("");
  }

  get settings() {
    return {
      ...saslSettings,
      "security.authentication": "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
      "security.tls.cert": this.path("node.crt"),
      "security.tls.key": this.path("node.key"),
      "security.tls.peer_ca": this.path("ca.crt"),
      "cluster.secret_file": this.path("secret"),
    };
  }

  /** Writes NAME.crt, NAME.key, and NAME.pem with both. Generation 1 is the CA after the rotation. */
  async issue(name: string, generation: 0 | 1 = 0, subject = `CN=${name}`): Promise<KeyPair> {
    const pair = await issueCertificate(this.#authorities[generation], subject, this.#hosts);
    writeFileSync(this.path(`${name}.crt`), pair.cert);
    writeFileSync(this.path(`${name}.key`), pair.key);
    writeFileSync(this.path(`${name}.pem`), pair.key + pair.cert);
    return pair;
  }

  #trust(from: number, to: number): void {
    const authorities = this.#authorities.slice(from, to);
    writeFileSync(this.path("ca.crt"), authorities.map(({ cert }) => cert).join(""));
    writeFileSync(this.path("secret"), this.secrets.slice(from, to).join("\n"));
  }

  /** Replaces the CA, the certificate and the secret. Reload every node after each step. */
  get rotationSteps(): readonly (() => Promise<unknown>)[] {
    return [
      async () => this.#trust(0, 2),
      () => this.issue("node", 1),
      async () => this.#trust(1, 2),
    ];
  }
}
