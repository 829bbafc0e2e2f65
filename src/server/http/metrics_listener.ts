// Serves the monitoring routes without the API, on `observability.metrics_port`.

import { type Address, formatAddress } from "../../base/address.ts";
import type { SaslOptions } from "../auth/sasl_session.ts";
import type { ServerTls } from "../config/certificates.ts";
import { authentication } from "./authentication.ts";
import { type Monitoring, monitoringRoutes } from "./routes/monitoring.ts";

export interface MetricsListener {
  readonly address: string;
  renew(tls: ServerTls): void;
  stop(): void;
}

export function startMetricsListener(
  monitoring: Monitoring,
  address: Address,
  initialTls: ServerTls | null,
  sasl: SaslOptions | null,
): MetricsListener {
  const listen = (port: number, tls: ServerTls | null) => {
    // Elysia enables reusePort by default, which would let two nodes silently share the port. Only
    // a certificate reload needs it.
    const { server } = authentication(sasl)
      .use(monitoringRoutes(monitoring))
      .listen({
        hostname: address.host,
        port,
        reusePort: tls !== null,
        ...(tls !== null && { tls }),
      });
    if (server === null) throw new Error("the metrics server did not start");
    return server;
  };
  let current = listen(address.port, initialTls);
  const port = current.port ?? 0;
  return {
    address: formatAddress({ ...address, port }),
    renew(tls) {
      const old = current;
      current = listen(port, tls);
      void old.stop(false);
    },
    stop: () => void current.stop(true),
  };
}
