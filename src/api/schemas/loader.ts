// Loads the schema registry on first use, so that it costs an unused node no memory or startup time.

import type { Gateway } from "../gateway/gateway.ts";
import type { SchemaRegistry } from "../../registry/registry.ts";
import type { Session } from "../gateway/session.ts";
import type { NodeRegistry } from "./node_registry.ts";

const registries = new WeakMap<Gateway, NodeRegistry>();

export function loadedRegistry(gateway: Gateway | null): NodeRegistry | undefined {
  return gateway === null ? undefined : registries.get(gateway);
}

/** For a client's request that may parse, compare or apply schemas. */
export async function registryOf(session: Session): Promise<SchemaRegistry> {
  return (await loadRegistry(session.gateway)).usedBy(session);
}

export async function loadRegistry(gateway: Gateway): Promise<NodeRegistry> {
  const loaded = registries.get(gateway);
  if (loaded !== undefined) return loaded;
  const { NodeRegistry } = await import("./node_registry.ts");
  const registry = registries.get(gateway) ?? new NodeRegistry(gateway);
  registries.set(gateway, registry);
  return registry;
}
