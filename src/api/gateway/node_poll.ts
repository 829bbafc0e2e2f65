// Sends requests to all nodes for a report that is useful without some of them.

import { type NodeId, nodeId } from "../../base/ids.ts";
import type { ApiName } from "../../wire/apis.ts";
import type { RequestBody, ResponseBody } from "../../server/requests/request.ts";
import { Problem } from "./problems.ts";
import type { Session } from "./session.ts";

/** Without a controller, a paused node is not fenced, and its connections stay open. */
const peerTimeoutMs = 2000;

export class NodePoll {
  readonly self: NodeId;
  readonly #session: Session;
  /** A node that fails is removed, so that a report of many requests waits for it only once. */
  readonly #nodes: Set<NodeId>;

  constructor(session: Session, nodes: readonly NodeId[]) {
    this.self = session.gateway.nodeId;
    this.#session = session;
    this.#nodes = new Set([this.self, ...nodes]);
  }

  /** Omits the peers that do not respond in time. A failure of this node is thrown as a `Problem`. */
  async request<N extends ApiName>(
    api: N,
    bodyOf: (node: NodeId) => RequestBody<N>,
    isWanted: (node: NodeId) => boolean = () => true,
    version = this.#session.newestVersion(api),
  ): Promise<{ readonly node: NodeId; readonly response: ResponseBody<N> }[]> {
    const results = [...this.#nodes].filter(isWanted).map(async (node) => {
      const signal = node === this.self ? undefined : AbortSignal.timeout(peerTimeoutMs);
      try {
        const response = await this.#session.requestAt(node, api, bodyOf(node), signal, {
          version,
        });
        return [{ node, response }];
      } catch (error) {
        // A permission that ended during the wait is not a failure of the node.
        this.#session.checkAccess();
        if (!(error instanceof Problem) || node === this.self) throw error;
        this.#nodes.delete(node);
        return [];
      }
    });
    return (await Promise.all(results)).flat();
  }
}

/** Starts a report with the nodes that are not fenced. */
export async function pollNodes(session: Session): Promise<NodePoll> {
  const { brokers } = await session.request("DescribeCluster", {
    includeClusterAuthorizedOperations: false,
    endpointType: 1,
    includeFencedBrokers: false,
    includeHttpUrl: false,
  });
  return new NodePoll(
    session,
    brokers.map(({ brokerId }) => nodeId(brokerId)),
  );
}
