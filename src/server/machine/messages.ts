// Messages between a machine's supervisor and its nodes, over the IPC channel of each process.

/** A signal often stops the other machines too, so the nodes wait less for them. */
export type StopCause = "signal" | "api";

export interface NodeStatus {
  readonly node: number;
  readonly isRunning: boolean;
  /** Why the node is not ready. */
  readonly reasons: readonly string[];
}

export type ToNode =
  | { readonly kind: "stop"; readonly cause: StopCause }
  | { readonly kind: "reload" }
  /** To the first node, whenever the status of another one changes. */
  | { readonly kind: "statuses"; readonly statuses: readonly NodeStatus[] }
  /** The response is `metrics`. */
  | { readonly kind: "scrape" }
  /** To the first node: the metrics of another node, or null if it is not serving. */
  | { readonly kind: "scraped"; readonly node: number; readonly text: string | null };

export type FromNode =
  /** Sent once the node has started, and whenever the reasons change. */
  | { readonly kind: "readiness"; readonly reasons: readonly string[] }
  /** The node has accepted a ShutdownNode request, which stops its machine. */
  | { readonly kind: "shut-down" }
  /** From the first node. The responses are one `scraped` for each other node. */
  | { readonly kind: "scrape-others" }
  | { readonly kind: "metrics"; readonly text: string };
