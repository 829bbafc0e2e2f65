// Under `pyralog dev` and `pyralog test-cluster`, the node has an IPC channel to its supervisor. The
// node reports its readiness there, executes the supervisor's requests, and stops when it closes.

import { elementAt } from "../../base/arrays.ts";
import { nodeId, type NodeId } from "../../base/ids.ts";
import type {
  NodeSecurity,
  SupervisedMessage,
  SupervisorMessage,
} from "../../contracts/operations/supervision.ts";
import type { Config } from "../config/config.ts";
import { securityProtocolOf } from "../config/listeners.ts";
import type { Api } from "../listeners/api_contract.ts";

export interface Supervised {
  /** Simulates a network partition from exactly these nodes. */
  isolate(nodes: ReadonlySet<NodeId>): void;
  stop(): Promise<void>;
  loadApi(): Promise<Api>;
}

/** Does nothing if the process has no IPC channel. */
export function attachSupervisor(node: Supervised, config: Config): void {
  if (process.send === undefined) return;
  process.on("message", (message: SupervisorMessage) => void handle(node, message));
  process.on("disconnect", () => void node.stop());
  send({ kind: "ready", security: securityOf(config) });
}

function send(message: SupervisedMessage): void {
  // Sending fails only if the supervisor has exited, which stops the node.
  process.send?.(message, undefined, undefined, () => {});
}

async function handle(node: Supervised, message: SupervisorMessage): Promise<void> {
  if (message.kind === "isolate") node.isolate(new Set(message.blockedPeers.map(nodeId)));
  if (message.kind === "stop") return node.stop();
  if (message.kind !== "request") return;
  const api = await node.loadApi();
  const problem = await api.runSupervisorRequest(message.request).then(
    () => null,
    (error: unknown) => (error instanceof Error ? error.message : String(error)),
  );
  send({ kind: "response", id: message.id, problem });
}

function securityOf({ clientListeners, security, bootstrapPassword }: Config): NodeSecurity {
  const kafka = elementAt(clientListeners, 0);
  return {
    protocol: securityProtocolOf(kafka),
    mechanisms: kafka.mechanisms,
    hasHttps: clientListeners.some(({ name, tls }) => name === "http" && tls !== "off"),
    bootstrapUser:
      bootstrapPassword === null
        ? null
        : { name: security.bootstrap_user, password: bootstrapPassword },
  };
}
