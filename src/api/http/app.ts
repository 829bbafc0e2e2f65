// The HTTP API as one Elysia application. Each file in routes/ is a plugin. Handlers throw a
// `Problem`, and the error hook here turns it into an RFC 9457 response.

import { Elysia } from "elysia";
import type { Gateway } from "../gateway/gateway.ts";
import { Problem } from "../gateway/problems.ts";
import { consoleRoutes, type LoadConsole } from "./routes/console.ts";
import { toProblem } from "./errors.ts";
import { documentationRoutes } from "./openapi/routes.ts";
import { trackRequests } from "./responses.ts";
import { metricsGuard } from "./route_group.ts";
import type { EveryRouteHasRule } from "./route_rules.ts";
import { addSchemaChecks } from "./schema_checks.ts";
import { aclRoutes } from "./routes/acls.ts";
import { brokerConfigRoutes } from "./routes/broker_configs.ts";
import { clusterRoutes } from "./routes/cluster.ts";
import { consumeRoutes } from "./routes/consume.ts";
import { groupPollRoutes } from "./routes/group_poll.ts";
import { epochRoutes } from "./routes/epochs.ts";
import { uncleanElectionRoutes } from "./routes/unclean_election.ts";
import { groupRoutes } from "./routes/groups.ts";
import { healthRoutes } from "./routes/health.ts";
import { retryResponse } from "./routes/events.ts";
import { deadJobRoutes } from "./routes/dead_jobs.ts";
import { jobRoutes } from "./routes/jobs.ts";
import { linkReadRoutes, linkRoutes } from "./routes/links.ts";
import { addLinkHeaders, linkPaths } from "./link_path.ts";
import type { Links } from "../../server/access/auth/links.ts";
import { mirrorRoutes } from "./routes/mirrors.ts";
import { monitoringRoutes } from "./routes/monitoring.ts";
import { placementRoutes } from "./routes/placement.ts";
import { produceRoutes } from "./routes/produce.ts";
import { queueRemovalRoutes } from "./routes/queue_removals.ts";
import { queueRoutes } from "./routes/queues.ts";
import { quotaRoutes } from "./routes/quotas.ts";
import { registryErrorResponse, registryPrefix } from "./routes/registry/protocol.ts";
import { registryRoutes } from "./routes/registry/registry.ts";
import { rebalanceRoutes } from "./routes/rebalance.ts";
import { restProxyRoutes } from "./routes/rest_proxy.ts";
import { restoreRoutes } from "./routes/restore.ts";
import { rpcRoutes } from "./routes/rpc.ts";
import { searchRoutes } from "./routes/search.ts";
import { serdeRoutes } from "./routes/serde.ts";
import { topicGroupRoutes } from "./routes/topic_groups.ts";
import { topicRoutes } from "./routes/topics.ts";
import { trafficRoutes } from "./routes/traffic.ts";
import { transactionRoutes } from "./routes/transactions.ts";
import { upgradeRoutes } from "./routes/upgrade.ts";
import { userRoutes } from "./routes/users.ts";
import type { SaslOptions } from "../../server/access/auth/sasl_session.ts";
import { authentication } from "./authentication.ts";
import type { Monitoring } from "../../server/listeners/api_contract.ts";
import { erasureRoutes } from "./routes/erasures.ts";
import { delayRoutes } from "./routes/delays.ts";

export type { NodeDescription } from "./routes/cluster.ts";
export type { UpgradeStatus } from "./routes/upgrade.ts";
export type { VersionView } from "./routes/registry/protocol.ts";
export type { RestartCheck } from "./routes/monitoring.ts";
export type { UncleanElectionDescription } from "./routes/unclean_election.ts";
export type { RebalanceDescription } from "./routes/rebalance.ts";
export type { RedriveResult } from "./routes/dead_jobs.ts";
export type { SearchRequest, SearchResponse } from "./routes/search.ts";
export type { RecordPlacement } from "./routes/placement.ts";

/** Gives a typed client with Eden: `treaty<HttpApi>(url)`. */
export type HttpApi = ReturnType<typeof createApi>;

/** `admit` runs before authentication. It may respond itself, or reject by throwing a `Problem`. */
export function createApi(
  gateway: Gateway,
  monitoring: Monitoring,
  links: Links,
  admit: (request: Request) => Response | void,
  sasl: SaslOptions | null = null,
  loadConsole: LoadConsole = async () => ({}),
) {
  const respond = (error: unknown, path: string, request: Request): Response => {
    if (path.startsWith(registryPrefix)) return registryErrorResponse(error, gateway.log);
    const problem = toProblem(error, gateway.log);
    const response = retryResponse(request, path, problem) ?? problem.response(path);
    return linkPaths.includes(path) ? addLinkHeaders(response) : response;
  };
  // With `normalize`, Elysia would silently drop a misspelled field instead of rejecting it.
  const app = new Elysia({ normalize: false })
    .onRequest(({ request }) => admit(request))
    .use(authentication(sasl, respond))
    // Registered before the error hook, because the REST Proxy API has its own error format.
    .use(restProxyRoutes(gateway))
    .onError(({ error, path, request, set }) => {
      const response = respond(error, path, request);
      // Elysia would replace a status of 200 with that of the error.
      set.status = response.status;
      return response;
    })
    .use(produceRoutes(gateway))
    .use(consumeRoutes(gateway))
    .use(searchRoutes(gateway))
    .use(placementRoutes(gateway))
    .use(epochRoutes(gateway))
    .use(uncleanElectionRoutes(gateway))
    .use(trafficRoutes(gateway))
    .use(topicGroupRoutes(gateway))
    .use(mirrorRoutes(gateway))
    .use(topicRoutes(gateway))
    // Nested, because each link of this chain deepens a type that is near TypeScript's limit.
    .use(
      new Elysia()
        .use(groupRoutes(gateway))
        .use(groupPollRoutes(gateway))
        .use(queueRoutes(gateway))
        .use(queueRemovalRoutes(gateway))
        .use(jobRoutes(gateway))
        .use(deadJobRoutes(gateway))
        .use(delayRoutes(gateway))
        .use(erasureRoutes(gateway))
        .use(linkRoutes(gateway, links))
        .use(linkReadRoutes(gateway, links, sasl !== null)),
    )
    .use(transactionRoutes(gateway))
    .use(aclRoutes(gateway))
    .use(quotaRoutes(gateway))
    .use(upgradeRoutes(gateway))
    .use(userRoutes(gateway, sasl))
    .use(clusterRoutes(gateway))
    .use(brokerConfigRoutes(gateway))
    .use(restoreRoutes(gateway))
    .use(registryRoutes(gateway, registryPrefix))
    .use(serdeRoutes(gateway))
    .use(healthRoutes(gateway))
    .use(rebalanceRoutes(gateway))
    .use(rpcRoutes(gateway))
    .use(
      metricsGuard(gateway).use(
        monitoringRoutes(monitoring, gateway.budgets.logins, gateway.sockets),
      ),
    )
    .use(consoleRoutes(sasl, gateway.budgets.logins, loadConsole))
    .use(documentationRoutes(gateway.version, (): Elysia["routes"] => routes));
  const routes = [...app.routes];

  // Elysia responds with 404 when only the method is wrong. RFC 9110, 15.5.6 calls for 405.
  for (const [path, methods] of Map.groupBy(routes, (route) => route.path)) {
    const allow = methods.map(({ method }) => method).join(", ");
    const detail = `this path does not support the request method. Use ${allow}.`;
    const reject = (): never => {
      throw new Problem("method-not-allowed", detail, {}, { allow });
    };
    app.all(path, reject, { parse: "none", detail: { hide: true } });
  }
  addSchemaChecks(app.routes, gateway.log);
  trackRequests(app, gateway, sasl);
  return app satisfies EveryRouteHasRule<(typeof app)["~Routes"]>;
}

/** Only the schema registry, at the root path, for `server.registry_addr`. */
export function createRegistryApi(
  gateway: Gateway,
  admit: (request: Request) => Response | void,
  sasl: SaslOptions | null,
) {
  const respond = (error: unknown): Response => registryErrorResponse(error, gateway.log);
  const app = new Elysia({ normalize: false })
    .onRequest(({ request }) => admit(request))
    .use(authentication(sasl, respond, () => false))
    .onError(({ error }) => respond(error))
    .use(registryRoutes(gateway, ""));
  addSchemaChecks(app.routes, gateway.log);
  trackRequests(app, gateway, sasl);
  return app;
}
