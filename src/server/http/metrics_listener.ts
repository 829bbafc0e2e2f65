// Serves the monitoring routes without the API, on `observability.metrics_port`.

import { formatAddress } from "../../base/address.ts";
import { type Monitoring, monitoringRoutes } from "./routes/monitoring.ts";

export interface MetricsListener {
  readonly address: string;
  stop(): void;
}

export function startMetricsListener(
  monitoring: Monitoring,
  host: string,
  port: number,
): MetricsListener {
  // Elysia enables reusePort by default, which would let two nodes silently share the port.
  const { server } = monitoringRoutes(monitoring).listen({
    hostname: host,
    port,
    reusePort: false,
  });
  if (server === null) throw new Error("the metrics server did not start");
  return {
    address: formatAddress({ host, port: server.port ?? 0 }),
    stop: () => void server.stop(true),
  };
}
