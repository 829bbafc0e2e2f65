// The interface that the command line and the planted bugs use to run any simulator.

/** Fixes parameters that the seed would otherwise choose. */
export type Overrides = Readonly<Record<string, string | number>>;

export type Trace = ((line: string) => void) | null;

/** Runs one seed and returns its counters. Throws on a violation. */
export type Simulate = (
  seed: number,
  overrides?: Overrides,
  trace?: Trace,
) => { readonly traceHash: number; readonly limitsReached?: readonly string[] };

/** Loaded on demand, because a planted bug must be installed before the code it changes. */
export const simulators = {
  cluster: async (): Promise<Simulate> => (await import("./simulation.ts")).simulate,
  saturation: async (): Promise<Simulate> => (await import("./saturation.ts")).simulate,
  links: async (): Promise<Simulate> => (await import("./links.ts")).simulate,
  erasure: async (): Promise<Simulate> => (await import("./erasure/simulation.ts")).simulate,
  "job-ids": async (): Promise<Simulate> => (await import("./job_ids.ts")).simulate,
  raft: async (): Promise<Simulate> => (await import("./component/raft/simulation.ts")).simulate,
  replication: async (): Promise<Simulate> =>
    (await import("./component/replication/run.ts")).simulate,
  /** The replication simulation on the Zig storage engine. */
  engine: async (): Promise<Simulate> => {
    const { simulate } = await import("./component/replication/run.ts");
    const engine = await (await import("./component/replication/engine.ts")).buildEngine();
    return (seed, overrides, trace) => simulate(seed, overrides, trace, engine);
  },
};

export type SimulatorName = keyof typeof simulators;

/** The command that traces one run. */
export function commandOf(
  simulator: SimulatorName,
  seed: number,
  overrides: Overrides = {},
): string {
  const sets = Object.entries(overrides).map(([name, value]) => ` --set ${name}=${value}`);
  return `bun run sim --of ${simulator} --seed ${seed}${sets.join("")} --trace`;
}
