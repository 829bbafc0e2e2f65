import { expect, test } from "bun:test";
import { X509Certificate } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { createAuthority, issueCertificate } from "../../harness/servers/pki.ts";
import { needJava, shortRunJavaFlags } from "../../harness/tools/tools.ts";
import type { Acl } from "../../../src/contracts/access/acls.ts";
import { Authorizer } from "../../../src/core/metadata/access/authorizer.ts";
import {
  CertificateLogins,
  type PrincipalSource,
} from "../../../src/server/access/auth/certificate_principal.ts";
import { subjectNamesOf } from "../../../src/server/access/auth/subject_name.ts";

const authority = await createAuthority();
const issue = async (subject: string) =>
  new X509Certificate((await issueCertificate(authority, subject, ["h"])).cert);

/** The DER of a string, in the notation of a subject. */
function encoded(tag: number, text: string, encoding: BufferEncoding = "utf8"): string {
  const bytes = Buffer.from(text, encoding);
  return `#${Buffer.from([tag, bytes.length, ...bytes]).toString("hex")}`;
}

async function principalOf(subject: string, source: PrincipalSource = "subject") {
  const login = new CertificateLogins(source, null, { warn() {} }).logIn(await issue(subject));
  return login.kind === "accepted" ? login.identity.principal : null;
}

const subjects = [
  ["C=US, O=Acme\\, Inc, OU=a, OU=b, CN=jörg", "CN=jörg,OU=b,OU=a,O=Acme\\, Inc,C=US"],
  ["CN=alice, E=a@acme.test", "1.2.840.113549.1.9.1=#160b614061636d652e74657374,CN=alice"],
  [`2.5.4.5=${encoded(0x13, "42")}, CN=alice`, "CN=alice,2.5.4.5=#13023432"],
  ["2.5.4.9=1 Main St, ST=WA, L=Kent, DC=com", "DC=com,L=Kent,ST=WA,STREET=1 Main St"],
  ["0.9.2342.19200300.100.1.1=u1", "UID=u1"],
  ["O=x, CN=a+OU=bb", "CN=a+OU=bb,O=x"],
  [`2.999.18446744073709551=${encoded(0x0c, "v")}`, "2.999.18446744073709551=#0c0176"],
  [
    `CN=${encoded(0x0c, '  a=b#<c>;"+\\ \n\0 \r')}`,
    'CN=\\ \\ a\\=b\\#\\<c\\>\\;\\"\\+\\\\ \n\\00\\ \\\r',
  ],
  [`CN=${encoded(0x1e, "\0a\0b")}`, "CN=ab"],
  [`CN=${encoded(0x14, "ü")}`, "CN=Ã¼"],
  [`CN=${encoded(0x1c, "\0\0\0a")}`, "CN=#1c0400000061"],
  [`CN=${"n".repeat(300)}`, `CN=${"n".repeat(300)}`],
] as const;
/** Java 17 loses characters of these. */
const lossy = [
  [`CN=${encoded(0x14, "Müller", "latin1")}`, "CN=Müller"],
  [`CN=${encoded(0x1e, "\0M\0ö", "latin1")}`, "CN=Mö"],
] as const;

test.each([...subjects, ...lossy])(
  "auth: the principal of the subject %s",
  async (subject, name) => {
    expect(await principalOf(subject)).toBe(`User:${name}`);
  },
);

test.each([
  ["O=Acme, CN=alice, E=a@acme.test", "User:alice"],
  ["CN=eve, CN=admin", null],
  ["O=x\\0ACN=admin", null],
])("auth: the common name of the subject %s", async (subject, principal) => {
  expect(await principalOf(subject, "common_name")).toBe(principal);
});

const javaSource = `
  public class Names {
    public static void main(String[] paths) throws Exception {
      var factory = java.security.cert.CertificateFactory.getInstance("X.509");
      for (var path : paths) {
        var certificate = factory.generateCertificate(new java.io.FileInputStream(path));
        var name = ((java.security.cert.X509Certificate) certificate).getSubjectX500Principal().getName();
        System.out.println(java.util.HexFormat.of().formatHex(name.getBytes("UTF-8")));
      }
    }
  }`;

test("[system] auth: Java gives each subject the same name", async () => {
  const cwd = scratchDir("subjects");
  const all = await Promise.all([...subjects, ...lossy].map(([subject]) => issue(subject)));
  for (const [i, { raw }] of all.entries()) writeFileSync(join(cwd, `${i}`), raw);
  writeFileSync(join(cwd, "Names.java"), javaSource);
  const command = [needJava(), ...shortRunJavaFlags, "Names.java", ...Object.keys(all)];
  const lines = Bun.spawnSync(command, { cwd }).stdout.toString().trim().split("\n");
  removeScratchDir(cwd);
  expect(all.map(({ raw }) => subjectNamesOf(raw).name)).toEqual(
    lines.map((line) => Buffer.from(line, "hex").toString()),
  );
}, 120_000);

test.each([
  ["CN=alice, E=a@acme.test", "emailAddress=a@acme.test,CN=alice"],
  [lossy[0][0], "CN=M\ufffdller"],
])(
  "auth: a Deny for another spelling of %s keeps the certificate out",
  async (subject, spelling) => {
    const certificate = await issue(subject);
    const principal = (await principalOf(subject)) ?? "";
    const authorizer = new Authorizer({ isAuthenticationEnabled: true });
    const warnings: unknown[] = [];
    const warn = (_: string, fields: unknown) => void warnings.push(fields);
    const logins = new CertificateLogins("subject", authorizer, { warn });
    const deny: Acl = {
      resourceType: "Topic",
      resourceName: "secrets",
      patternType: "Literal",
      principal: `User:${spelling}`,
      host: "*",
      operation: "Read",
      permission: "Deny",
    };
    authorizer.apply([{ ...deny, permission: "Allow" }], []);
    const early = logins.logIn(certificate);
    const isEarlyValid = () => early.kind === "accepted" && early.identity.isValid();
    expect(isEarlyValid()).toBe(true);
    authorizer.apply([deny, { ...deny, principal, resourceName: "other" }], []);
    expect(isEarlyValid()).toBe(false);
    expect(logins.logIn(certificate)).toEqual({
      kind: "rejected",
      reason: expect.stringContaining(`${deny.principal}, but its principal is ${principal}`),
    });
    authorizer.apply([{ ...deny, principal }], []);
    expect(logins.logIn(certificate).kind).toBe("accepted");
    expect(warnings).toMatchObject([{ aclPrincipal: deny.principal, principal }]);
  },
);
