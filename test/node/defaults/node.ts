// The node that the rules of one file share, with a connection for each interface.

import { afterAll, beforeAll } from "bun:test";
import { createClient, type Client as RpcClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { PyralogService } from "../../../src/api/rpc/pyralog.gen.ts";
import { Client } from "../../../src/client/client.ts";
import { type CliOptions, type CliRun, cli } from "../../harness/process/cli.ts";
import type { ServerOptions } from "../../harness/servers/server.ts";
import { type HttpResult, send, startHttp } from "../http/http.ts";

export interface TestNode {
  /** The Kafka listener, as host:port. */
  readonly address: string;
  /** Such as http://127.0.0.1:PORT. */
  readonly base: string;
  readonly client: Client;
  readonly rpc: RpcClient<typeof PyralogService>;
  /** Sends `body` as JSON, unless it is a string or bytes. */
  http(
    method: string,
    path: string,
    body?: unknown,
    headers?: Record<string, string>,
  ): Promise<HttpResult>;
  cli(args: readonly string[], options?: CliOptions): Promise<CliRun>;
  /** Returns a name that no other topic or group of this node has. */
  newName(): string;
  /** Creates a topic with a new name, and returns that. By default, it has one partition. */
  newTopic(settings?: { partitions?: number; config?: Record<string, string> }): Promise<string>;
}

/** Starts a node before the file's tests. The result returns it while they run. */
export function useNode(options: ServerOptions = {}): () => TestNode {
  let running: Awaited<ReturnType<typeof start>>;
  beforeAll(async () => {
    running = await start(options);
  });
  afterAll(() => running.stop());
  return () => running.node;
}

async function start(options: ServerOptions) {
  const settings = { ...options.node, "server.grpc_addr": "127.0.0.1:0" };
  const { server, base } = await startHttp({ ...options, node: settings });
  const baseUrl = `http://${/gRPC\s+(\S+:\d+)/.exec(server.log())?.[1]}`;
  const env = { PYRALOG_BOOTSTRAP: server.address };
  let nameCount = 0;
  const node: TestNode = {
    address: server.address,
    base: base(),
    client: new Client({ bootstrap: [server.address] }),
    rpc: createClient(PyralogService, createGrpcTransport({ baseUrl })),
    http: (method, path, body, headers) => send(base() + path, method, body, headers),
    cli: (args, more) => cli(args, { ...more, env: { ...env, ...more?.env } }),
    newName: () => `name-${(nameCount += 1)}`,
    async newTopic(topic) {
      const name = node.newName();
      const { status, body } = await node.http("POST", "/v1/topics", {
        name,
        partitions: 1,
        ...topic,
      });
      if (status !== 201) throw new Error(JSON.stringify(body));
      return name;
    },
  };
  const stop = async (): Promise<void> => {
    await node.client.close();
    await server.dispose();
  };
  return { node, stop };
}
