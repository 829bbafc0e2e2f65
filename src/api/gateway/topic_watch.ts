// Lets requests wait for a topic that does not exist yet. One timer serves them all.

import type { Gateway } from "./gateway.ts";

const checkMs = 50;

interface Watch {
  /** By topic name. */
  readonly waiters: Map<string, Set<() => void>>;
  timer: Timer | undefined;
}

const watches = new WeakMap<Gateway, Watch>();

/** Calls `onCreated` soon after this node knows the topic. The result cancels that. */
export function watchForTopic(gateway: Gateway, name: string, onCreated: () => void): () => void {
  const watch = watches.getOrInsertComputed(gateway, () => ({
    waiters: new Map(),
    timer: undefined,
  }));
  const own = watch.waiters.getOrInsertComputed(name, () => new Set()).add(onCreated);
  watch.timer ??= setInterval(() => check(gateway, watch), checkMs).unref();
  return () => void own.delete(onCreated);
}

function check(gateway: Gateway, watch: Watch): void {
  for (const [name, waiters] of watch.waiters) {
    if (waiters.size > 0 && gateway.describeTopic(name) === undefined) continue;
    watch.waiters.delete(name);
    for (const onCreated of waiters) onCreated();
  }
  if (watch.waiters.size > 0) return;
  clearInterval(watch.timer);
  watch.timer = undefined;
}
