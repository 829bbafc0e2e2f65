// Loads the schema registry on first use, so that it costs an unused node no memory or startup time.

import type { Gateway } from "../gateway/gateway.ts";
import type { NodeRegistry } from "./node_registry.ts";

const registries = new WeakMap<Gateway, NodeRegistry>();

export function loadedRegistry(gateway: Gateway | null): NodeRegistry | undefined {
  return gateway === null ? undefined : registries.get(gateway);
}

export async function loadRegistry(gateway: Gateway): Promise<NodeRegistry> {
  const loaded = registries.get(gateway);
  if (loaded !== undefined) return loaded;
  const { NodeRegistry } = await import("./node_registry.ts");
  const registry = registries.get(gateway) ?? new NodeRegistry(gateway);
  registries.set(gateway, registry);
  return registry;
}
