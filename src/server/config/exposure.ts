// The rule for ports beyond loopback: a client listener needs TLS and authentication, and the peer ports
// need TLS and the cluster secret. `security.insecure_listeners` and `security.trusted_network` make
// exceptions (ADR 155). Neither turns off a protection that is configured.

import { isLoopback, parseAddress } from "../../base/address.ts";
import type { ListenerSection, Sections } from "./config_keys.ts";
import { isAuthenticationEnabled, isExposed, type ListenerConfig } from "./listeners.ts";

/** A port beyond loopback that lacks a protection. */
interface OpenPort {
  /** As `security.insecure_listeners` names it. */
  readonly name: string;
  readonly subject: string;
  readonly missing: readonly string[];
}

type Named = Readonly<Record<string, ListenerSection>>;

/** Whether logins or ACLs restrict clients. Peers bypass both. */
function hasAccessControl(
  sections: Sections,
  named: Named,
  listeners: readonly ListenerConfig[],
): boolean {
  return (
    sections.security.authorization === "on" ||
    isAuthenticationEnabled(sections, named) ||
    listeners.some(requiresLogin)
  );
}

function requiresLogin({ tls, mechanisms }: ListenerConfig): boolean {
  return tls === "mutual" || mechanisms.length > 0;
}

/** Whether a node that has no secret accepts peers from beyond loopback. */
export function trustsAnyPeer(
  sections: Sections,
  named: Named,
  listeners: readonly ListenerConfig[],
): boolean {
  return sections.security.trusted_network && !hasAccessControl(sections, named, listeners);
}

/** Omits what `exempt` allows, which never includes peers without a secret. */
function openPortsOf(
  { server, cluster, security }: Sections,
  listeners: readonly ListenerConfig[],
  exempt: readonly string[],
): readonly OpenPort[] {
  const ports = listeners
    .filter((each) => isExposed(each, exempt))
    .map((each) => ({
      name: each.name,
      subject: `${each.setting} = "${each.address}"`,
      missing: [
        ...(each.tls === "off" ? ["TLS"] : []),
        ...(requiresLogin(each) ? [] : ["authentication"]),
      ],
    }));
  const peer = [server.peer_addr, server.replication_addr].find(
    (address) => address !== null && !isLoopback(parseAddress(address).host),
  );
  if (peer !== undefined)
    ports.push({
      name: "peer",
      subject: `the peer listener at ${peer}`,
      missing: [
        ...(security.tls.peer_ca === null && !exempt.includes("peer") ? ["TLS"] : []),
        ...((cluster.secret ?? cluster.secret_file) === null ? ["secret"] : []),
      ],
    });
  return ports.filter(({ missing }) => missing.length > 0);
}

function formatMissing({ missing }: OpenPort): string {
  return missing.map((each) => `no ${each}`).join(" and ");
}

/** Reports all open ports as one problem, with the ways to solve it. */
export function rejectOpenPorts(
  sections: Sections,
  named: Named,
  listeners: readonly ListenerConfig[],
  reject: (problem: string) => void,
): void {
  const { insecure_listeners: exempt, trusted_network: isTrusted } = sections.security;
  const open = openPortsOf(sections, listeners, exempt);
  const lacksSecret = open.some(({ missing }) => missing.includes("secret"));
  const setSecret = "set the same cluster.secret (or secret_file) on all nodes";
  if (lacksSecret && hasAccessControl(sections, named, listeners))
    reject(
      `a cluster with logins or ACLs needs a secret, even on a trusted network, because peers bypass both: ${setSecret}. Generate one with: openssl rand -hex 32`,
    );
  if (isTrusted || open.length === 0) return;
  const names = [...new Set([...exempt, ...open.map(({ name }) => name)])];
  const ways = [
    'To secure the node, run "pyralog init --tls", which writes its configuration and credentials.',
    "If you trust everyone on this network, add:",
    "  [security]",
    "  trusted_network = true",
    `To exempt only these listeners, ${lacksSecret ? `${setSecret}, and ` : ""}add instead:`,
    `  insecure_listeners = [${names.map((name) => `"${name}"`).join(", ")}]`,
    "To accept local connections only, bind to 127.0.0.1.",
  ];
  const facts = open.map(
    (each) => `${each.subject} is open to anyone on the network and has ${formatMissing(each)}.`,
  );
  reject([...facts, ...ways].join("\n"));
}

/**
 * Completes "this node is ..." with what a trusted network leaves unprotected. Null if there is nothing,
 * or the node is not on one.
 */
export function describeOpenPorts(
  sections: Sections,
  listeners: readonly ListenerConfig[],
): string | null {
  if (!sections.security.trusted_network) return null;
  const groups = [...Map.groupBy(openPortsOf(sections, listeners, []), formatMissing)].map(
    ([missing, ports]) => `${missing} on ${ports.map(({ name }) => name).join(", ")}`,
  );
  if (groups.length === 0) return null;
  return `open to its network (security.trusted_network): ${groups.join("; ")}`;
}
