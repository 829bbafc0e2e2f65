// Maps a verified client certificate to a principal (ADR 50).
//
// Stored ACLs can spell a subject in another way than its principal does: in OpenSSL's, or with
// characters that Java has lost. Such an ACL matches no client. A Deny must not lapse unnoticed, so the
// certificate cannot log in until that Deny also exists for its principal.

import type { X509Certificate } from "node:crypto";
import type { Acl } from "../../../contracts/access/acls.ts";
import type { Authorizer } from "../../../core/metadata/metadata.ts";
import { fitsInString } from "../../../limits/limits.ts";
import type { Log } from "../../observability/log.ts";
import { expiringIdentity, type Login } from "./identity.ts";
import { subjectNamesOf } from "./subject_name.ts";

export type PrincipalSource = "subject" | "common_name";

type Certificate = Pick<X509Certificate, "raw" | "subject" | "validTo">;

export const unusableCertificate = {
  kind: "rejected",
  reason: "no usable client certificate",
} as const satisfies Login;

export class CertificateLogins {
  readonly #source: PrincipalSource;
  readonly #authorizer: Authorizer | null;
  readonly #log: Pick<Log, "warn">;
  /** The ACLs by principal, at one version. Built only for a subject that has another spelling. */
  #index: { readonly version: number; readonly acls: Map<string, Acl[]> } | null = null;
  /** The spellings that have been logged. Each is the principal of an ACL. */
  readonly #logged = new Set<string>();

  /** `authorizer` is null if no ACL applies to the certificates' principals. */
  constructor(source: PrincipalSource, authorizer: Authorizer | null, log: Pick<Log, "warn">) {
    this.#source = source;
    this.#authorizer = authorizer;
    this.#log = log;
  }

  /** The login ends when the certificate expires, which a resumed TLS session does not check. */
  logIn(certificate: Certificate): Login {
    const [principal, ...spellings] = principalsOf(certificate, this.#source);
    // Messages between nodes carry the principal as a string.
    if (principal === undefined || !fitsInString(principal)) return unusableCertificate;
    const identity = expiringIdentity(principal, "mTLS", Date.parse(certificate.validTo));
    if (!identity.isValid()) return unusableCertificate;
    const authorizer = this.#authorizer;
    if (authorizer === null || spellings.length === 0) return { kind: "accepted", identity };
    const findDeny = (): Acl | undefined =>
      this.#unmatchedAcls(authorizer, principal, spellings).find(
        ({ permission }) => permission === "Deny",
      );
    let version = authorizer.version;
    let deny = findDeny();
    if (deny !== undefined)
      return {
        kind: "rejected",
        reason: `a Deny ACL names this certificate ${deny.principal}, but its principal is ${principal}. Create that name's ACLs for the principal`,
      };
    const isValid = (): boolean => {
      if (version !== authorizer.version) [version, deny] = [authorizer.version, findDeny()];
      return deny === undefined && identity.isValid();
    };
    return { kind: "accepted", identity: { ...identity, isValid } };
  }

  /** Returns, and logs, the ACLs of the spellings that the principal does not have. */
  #unmatchedAcls({ acls, version }: Authorizer, principal: string, spellings: string[]): Acl[] {
    if (this.#index?.version !== version)
      this.#index = { version, acls: Map.groupBy(acls.values(), (acl) => acl.principal) };
    const index = this.#index.acls;
    const unmatched = spellings
      .flatMap((spelling) => index.get(spelling) ?? [])
      .filter((acl) => !acls.has({ ...acl, principal }));
    for (const { principal: aclPrincipal } of unmatched) {
      if (this.#logged.has(aclPrincipal)) continue;
      this.#logged.add(aclPrincipal);
      const remedy = "create the ACLs of aclPrincipal for principal";
      this.#log.warn("acl-principal-outdated", { aclPrincipal, principal, remedy });
    }
    return unmatched;
  }
}

/** Returns the principal and then its other spellings, or nothing if there is no name, or several. */
function principalsOf({ raw, subject }: Certificate, source: PrincipalSource): string[] {
  // An empty subject is undefined.
  if (!subject) return [];
  // OpenSSL writes one escaped attribute per line, in the reverse of RFC 2253's order.
  const attributes = subject.split("\n");
  if (source === "subject") {
    const { name, java17Name } = subjectNamesOf(raw);
    const names = new Set([name, java17Name, attributes.toReversed().join()]);
    return Array.from(names, (each) => `User:${each}`);
  }
  const [name, second] = attributes.filter((each) => each.startsWith("CN="));
  return name === undefined || second !== undefined ? [] : [`User:${name.slice("CN=".length)}`];
}
