// The principals that no user logs in as, in Kafka's `type:name` form.

/** The principal of a client on a listener without logins. */
export const anonymous = "User:ANONYMOUS";

/** The server itself. A client's principal starts with "User:". */
export const internalPrincipal = "Node:internal";

const linkType = "Link:";

/**
 * The principal of everyone who holds a link that this user has made. It has pools and quotas of its
 * own, so that strangers cannot use up those of the user (ADR 325).
 */
export function linkPrincipalOf(user: string): string {
  return linkType + user;
}

/** Returns the principal of a link's maker, or null for any other principal. */
export function makerOf(principal: string): string | null {
  return principal.startsWith(linkType) ? `User:${principal.slice(linkType.length)}` : null;
}
