// The principals that no user logs in as, in Kafka's `type:name` form.

/** The principal of a client on a listener without logins. */
export const anonymous = "User:ANONYMOUS";

/** The server itself. A client's principal starts with "User:". */
export const internalPrincipal = "Node:internal";
