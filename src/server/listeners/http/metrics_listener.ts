// Serves the monitoring routes without the API, on `observability.metrics_port`.

import { Elysia } from "elysia";
import { type Address, formatAddress } from "../../../base/address.ts";
import type { SaslOptions } from "../../access/auth/sasl_session.ts";
import type { ServerTls } from "../../config/certificates.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem } from "../../gateway/problems.ts";
import { authentication } from "./authentication.ts";
import { listen } from "./listen.ts";
import { OriginCheck } from "./origin_check.ts";
import { trackRequests } from "./responses.ts";
import { metricsGuard } from "./route_group.ts";
import { type Monitoring, monitoringRoutes } from "./routes/monitoring.ts";
import { addSchemaChecks } from "./schema_checks.ts";

export interface MetricsListener {
  readonly address: string;
  renew(tls: ServerTls): void;
  stop(): void;
}

/** With `sasl`, /metrics needs the same login and ACL as on the HTTP port. */
export function startMetricsListener(
  monitoring: Monitoring,
  address: Address,
  initialTls: ServerTls | null,
  gateway: Gateway,
  sasl: SaslOptions | null,
  allowedHosts: readonly string[] | null,
): MetricsListener {
  const origins = new OriginCheck(allowedHosts);
  const start = (port: number, tls: ServerTls | null) => {
    const routes = monitoringRoutes(monitoring, gateway.budgets.logins, gateway.sockets);
    // Elysia enables reusePort by default, which would let two nodes silently share the port. Only
    // a certificate reload needs it.
    const app = new Elysia()
      .onRequest(({ request }) => {
        origins.check(request);
      })
      .use(authentication(sasl))
      .onError(({ error, path }) => (error instanceof Problem ? error.response(path) : undefined))
      .use(metricsGuard(gateway, sasl !== null).use(routes));
    addSchemaChecks(app.routes, gateway.log);
    trackRequests(app, gateway, sasl);
    return listen(app, {
      hostname: address.host,
      port,
      reusePort: tls !== null,
      ...(tls !== null && { tls }),
    });
  };
  let current = start(address.port, initialTls);
  const port = current.port ?? 0;
  return {
    address: formatAddress({ ...address, port }),
    renew(tls) {
      const old = current;
      current = start(port, tls);
      void old.stop(false);
    },
    stop: () => void current.stop(true),
  };
}
