// Serves the monitoring routes without the API, on `observability.metrics_port`.

import { Elysia } from "elysia";
import { formatAddress } from "../../base/address.ts";
import type { ServerTls } from "../../server/config/certificates.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Problem } from "../gateway/problems.ts";
import { authentication } from "./authentication.ts";
import { listen } from "./listen.ts";
import { OriginCheck } from "./origin_check.ts";
import { trackRequests } from "./responses.ts";
import { metricsGuard } from "./route_group.ts";
import { monitoringRoutes } from "./routes/monitoring.ts";
import { addSchemaChecks } from "./schema_checks.ts";
import type {
  MetricsListener,
  MetricsListenerOptions,
} from "../../server/listeners/api_contract.ts";

/** With `sasl`, /metrics needs the same login and ACL as on the HTTP port. */
export function startMetricsListener(
  gateway: Gateway,
  { hostname, monitoring, sasl, hostRule, ...initial }: MetricsListenerOptions,
): MetricsListener {
  const origins = new OriginCheck(hostRule);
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
      hostname,
      port,
      reusePort: tls !== null,
      ...(tls !== null && { tls }),
    });
  };
  let current = start(initial.port, initial.tls);
  const port = current.port ?? 0;
  return {
    address: formatAddress({ host: hostname, port }),
    renew(tls) {
      const old = current;
      current = start(port, tls);
      void old.stop(false);
    },
    stop: () => void current.stop(true),
  };
}
