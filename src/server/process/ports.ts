// Checks that the node's ports are free, and explains bind errors.

import { formatAddress, parseAddress } from "../../base/address.ts";
import { findListener } from "../../platform/platform.ts";
import { type Config, replicationAddress } from "../config/config.ts";
import type { ListenerConfig } from "../config/listeners.ts";
import { ExitCode, FatalError } from "./exit.ts";

/** The argument of `--set` that moves a listener to another port. */
export function portSetting({ protocol, setting }: ListenerConfig): string {
  if (protocol === "metrics") return `${setting}=PORT`;
  return `${setting}=127.0.0.1:PORT${setting === "server.http_addr" ? `, or none: ${setting}=off` : ""}`;
}

/**
 * Runs before the data directory is created, so a node started by mistake leaves nothing behind.
 */
export async function probePorts(config: Config): Promise<void> {
  const listeners = config.clientListeners.map((each): [string, string] => [
    each.address,
    portSetting(each),
  ]);
  const { peer_addr } = config.server;
  const replication = replicationAddress(config.server);
  if (peer_addr !== null && replication !== null)
    listeners.push(
      [peer_addr, "server.peer_addr=127.0.0.1:PORT"],
      [replication, "server.replication_addr=127.0.0.1:PORT"],
    );
  await Promise.all(listeners.map(([address, setting]) => requireUnserved(address, setting)));
  const sockets: { stop(closeAll: boolean): void }[] = [];
  try {
    // Hold all ports at once, to detect two listeners configured with the same one.
    for (const [address, setting] of listeners) sockets.push(probe(address, setting));
  } finally {
    for (const each of sockets) each.stop(true);
  }
}

async function requireUnserved(address: string, setting: string): Promise<void> {
  const { host, port } = parseAddress(address);
  const served = await findListener(host, port);
  if (served !== null) throw portInUse(formatAddress({ host: served, port }), setting);
}

function portInUse(address: string, setting: string): FatalError {
  return new FatalError(
    ExitCode.bind,
    `cannot listen on ${address}: another process uses the port. Stop it, or choose another: --set ${setting}`,
  );
}

function probe(address: string, setting: string): { stop(closeAll: boolean): void } {
  try {
    const socket = { data: () => {} };
    const { host, port } = parseAddress(address);
    return Bun.listen({ hostname: host, port, socket });
  } catch (error) {
    throw bindFailure(address, error, setting);
  }
}

export function bindFailure(address: string, error: unknown, setting: string): FatalError {
  const code = error instanceof Error && "code" in error ? error.code : "";
  const remedy = `choose another: --set ${setting}`;
  switch (code) {
    case "EADDRINUSE":
      return portInUse(address, setting);
    case "EADDRNOTAVAIL":
      return new FatalError(
        ExitCode.bind,
        `cannot listen on ${address}: no network interface has that address. Use a local address, or 0.0.0.0 or [::] for all interfaces.`,
      );
    case "EACCES":
      return new FatalError(
        ExitCode.bind,
        `cannot listen on ${address}: permission denied. Ports below 1024 need CAP_NET_BIND_SERVICE. Grant it, or ${remedy}`,
      );
    default: {
      const message = error instanceof Error ? error.message : String(error);
      return new FatalError(
        ExitCode.bind,
        `cannot listen on ${address}: ${message}. Check that the host has an address on this machine, or ${remedy}`,
      );
    }
  }
}
