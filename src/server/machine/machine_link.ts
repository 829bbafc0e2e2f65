// A node's end of the channel to its machine's supervisor. The first node serves the probes and the
// metrics of the whole machine, and gets those of the other nodes from here.

import type { FromNode, NodeStatus, StopCause, ToNode } from "./messages.ts";

/** Below Prometheus's default timeout, so that a stalled node hides only its own metrics. */
const scrapeTimeoutMs = 3000;

interface LinkedNode {
  reload(): void;
  metricsText(): Promise<string>;
}

interface Scrape {
  readonly texts: Map<number, string | null>;
  readonly done: PromiseWithResolvers<void>;
}

export class MachineLink {
  /** Resolves when the machine stops, or the supervisor has died. */
  readonly stopRequested: Promise<StopCause>;
  /** On the first node: the other nodes. */
  statuses: readonly NodeStatus[] = [];
  readonly #stop = Promise.withResolvers<StopCause>();
  /** Null until the node serves requests. */
  #node: LinkedNode | null = null;
  #isReloadDue = false;
  #reported: string | null = null;
  /** Concurrent requests share one. */
  #scrape: Scrape | null = null;

  constructor() {
    this.stopRequested = this.#stop.promise;
    process.on("message", (message: ToNode) => this.#onMessage(message));
    process.on("disconnect", () => this.#stop.resolve("signal"));
  }

  attach(node: LinkedNode): void {
    this.#node = node;
    if (this.#isReloadDue) node.reload();
  }

  /** Sends only changes, and nothing before `attach`. */
  reportReadiness(reasons: readonly string[]): void {
    if (this.#node === null || this.#reported === reasons.join()) return;
    this.#reported = reasons.join();
    send({ kind: "readiness", reasons });
  }

  shutDownMachine(): void {
    send({ kind: "shut-down" });
  }

  /** On the first node: the metrics of each other node that responds in time. */
  async scrapeOthers(): Promise<readonly string[]> {
    if (this.#scrape === null) {
      const done = Promise.withResolvers<void>();
      const timer = setTimeout(done.resolve, scrapeTimeoutMs);
      this.#scrape = { texts: new Map(), done };
      void done.promise.then(() => {
        clearTimeout(timer);
        this.#scrape = null;
      });
      send({ kind: "scrape-others" });
    }
    const { texts, done } = this.#scrape;
    await done.promise;
    return this.statuses.flatMap(({ node }) => texts.get(node) ?? []);
  }

  #onMessage(message: ToNode): void {
    switch (message.kind) {
      case "stop":
        return this.#stop.resolve(message.cause);
      case "reload":
        this.#isReloadDue = true;
        return this.#node?.reload();
      case "statuses":
        this.statuses = message.statuses;
        return;
      case "scrape":
        return void this.#node?.metricsText().then((text) => send({ kind: "metrics", text }));
      case "scraped":
        this.#scrape?.texts.set(message.node, message.text);
        if (this.#scrape?.texts.size === this.statuses.length) this.#scrape.done.resolve();
    }
  }
}

function send(message: FromNode): void {
  if (process.connected) process.send?.(message);
}

/** Joins texts from prom-client. The exposition format allows each metric's header only once. */
export function mergeMetrics(texts: readonly string[]): string {
  const families = new Map<string, string[]>();
  for (const family of texts.flatMap((text) => text.trimEnd().split("\n\n"))) {
    const [header = ""] = /^# HELP .*\n# TYPE .*/.exec(family) ?? [];
    const parts = families.get(header) ?? [header];
    families.set(header, parts);
    parts.push(family.slice(header.length));
  }
  return `${Array.from(families.values(), (parts) => parts.join("")).join("\n\n")}\n`;
}
