// Maps a verified client certificate to a principal.

export type PrincipalSource = "subject" | "common_name";

/**
 * `subject` is `X509Certificate.subject`: one escaped attribute per line, in the reverse of the
 * RFC 2253 order that Kafka uses. Returns null if it yields no name, or more than one.
 */
export function certificatePrincipal(subject: string, source: PrincipalSource): string | null {
  if (subject === "") return null;
  const attributes = subject.split("\n");
  if (source === "subject") return `User:${attributes.toReversed().join(",")}`;
  const [name, second] = attributes.filter((each) => each.startsWith("CN="));
  return name === undefined || second !== undefined ? null : `User:${name.slice("CN=".length)}`;
}
