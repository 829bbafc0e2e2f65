// The registry of a running node: connects it to `_schemas` and to the schema worker.

import { internalCaller } from "../../contracts/host/node_contract.ts";
import { SchemaRegistry } from "../../registry/registry.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Session } from "../gateway/session.ts";
import { SchemaWorker } from "./schema_worker.ts";
import { TopicLog } from "./topic_log.ts";

/** Known IDs are served from memory, so another node's deletion takes up to this long to show. */
const refreshMs = 1000;

export class NodeRegistry extends SchemaRegistry {
  readonly worker: SchemaWorker;

  constructor(gateway: Gateway) {
    const worker = new SchemaWorker();
    super(new TopicLog(new Session(gateway, internalCaller)), worker.run);
    this.worker = worker;
    // A failure is reported to the next request that needs the log.
    const refresh = () => this.store.state.end > 0 && void Promise.allSettled([this.store.sync()]);
    setInterval(refresh, refreshMs).unref();
  }
}
