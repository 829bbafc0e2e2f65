// The HTTP and RPC API of a node. `http` and `rpc` have the listeners and their routes, and `gateway`
// turns their calls into Kafka requests. Each part is loaded on first use, to keep startup fast.

import type { Api, ApiHost } from "../server/listeners/api_contract.ts";
import { Gateway } from "./gateway/gateway.ts";
import type { LoadConsole } from "./http/routes/console.ts";
import { loadedRegistry, loadRegistry } from "./schemas/loader.ts";

export const preloadHttp = () => import("./http/listener.ts");

export function createNodeApi(node: ApiHost, loadConsole: LoadConsole): Api {
  const gateway = new Gateway(node.host, node.dispatcher, node.peers, node.log);
  return {
    listenHttp: async (options) =>
      new (await preloadHttp()).HttpListener({ ...options, gateway, loadConsole }),
    listenGrpc: async (options) =>
      (await import("./rpc/grpc_listener.ts")).GrpcListener.listen({ ...options, gateway }),
    listenMetrics: async (options) =>
      (await import("./http/metrics_listener.ts")).startMetricsListener(gateway, options),
    get loadedRegistry() {
      return loadedRegistry(gateway);
    },
    currentSchemas: async () => (await loadRegistry(gateway)).current(),
    serveDeadJobs: async (...request) =>
      (await import("./records/dead_jobs/dead_jobs.ts")).serveDeadJobs(gateway, ...request),
    runSupervisorRequest: async (request) =>
      (await import("./supervisor_requests.ts")).execute(node.host, gateway, request),
    stop: () => gateway.stop(),
  };
}
