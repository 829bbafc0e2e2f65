// What `pyralog dev` reports about its nodes, to its subcommands and to the web console.

export type DevNodeState = "running" | "paused" | "stopped" | "killed" | "failed";

export interface NodeView {
  readonly node: number;
  readonly state: DevNodeState;
  readonly pid: number | null;
  readonly kafka: string;
  readonly http: string;
  readonly log: string;
  /** Nodes separated from this one by a simulated network partition. */
  readonly isolatedFrom: readonly number[];
}

export interface ControlResponse {
  readonly nodes: readonly NodeView[];
  readonly problem: string | null;
}

/** Set on every response of the dev cluster's console port. */
export const devHeader = "pyralog-dev";
