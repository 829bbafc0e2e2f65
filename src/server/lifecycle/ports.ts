// The ports of a node: whether they are free, and the words for one that is not.

import { parseAddress } from "../../base/address.ts";
import { type Config, watchHost } from "../config/config.ts";
import { ExitCode, FatalError } from "./exit.ts";

export const httpSetting = "server.http_addr=127.0.0.1:PORT";
export const grpcSetting = "server.grpc_addr=127.0.0.1:PORT";
export const metricsSetting = "observability.metrics_port=PORT";

/** Before anything is made on the disk: a second node started by mistake leaves no trace. */
export function probePorts(config: Config): void {
  const { bind_addr, http_addr, grpc_addr, peer_addr } = config.server;
  const { metrics_port } = config.observability;
  const wanted: [address: string, setting: string][] = [
    [bind_addr, "server.bind_addr=127.0.0.1:PORT"],
  ];
  if (http_addr !== null) wanted.push([http_addr, `${httpSetting}, or none: server.http_addr=off`]);
  if (grpc_addr !== null) wanted.push([grpc_addr, grpcSetting]);
  if (peer_addr !== null) wanted.push([peer_addr, "server.peer_addr=127.0.0.1:PORT"]);
  if (metrics_port !== null) wanted.push([`${watchHost}:${metrics_port}`, metricsSetting]);
  const held: { stop(closeAll: boolean): void }[] = [];
  try {
    // All at the same time, so that the same port for two of them is found out as well.
    for (const [address, setting] of wanted) held.push(probe(address, setting));
  } finally {
    for (const each of held) each.stop(true);
  }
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
  const choose = `choose another: --set ${setting}`;
  switch (code) {
    case "EADDRINUSE":
      return new FatalError(
        ExitCode.bind,
        `cannot listen on ${address}: another process uses the port. Stop it, or ${choose}`,
      );
    case "EADDRNOTAVAIL":
      return new FatalError(
        ExitCode.bind,
        `cannot listen on ${address}: this machine does not have that address. Set server.bind_addr to one that it has, or 0.0.0.0 for all.`,
      );
    case "EACCES":
      return new FatalError(
        ExitCode.bind,
        `cannot listen on ${address}: no permission; ports below 1024 need it. Grant it, or ${choose}`,
      );
    default: {
      const words = error instanceof Error ? error.message : String(error);
      return new FatalError(
        ExitCode.bind,
        `cannot listen on ${address}: ${words}. Check that the host has an address on this machine, or ${choose}`,
      );
    }
  }
}
