// The trend of a group's lag in words, for the CLI and the console.

import { count, roughDuration } from "./units.ts";

export const lagTrends = ["caught-up", "steady", "growing", "shrinking"] as const;

export interface LagTrend {
  /** Null until the coordinator has enough samples. */
  readonly trend: (typeof lagTrends)[number] | null;
  /** The change of the lag in records per second; 0 unless it is growing or shrinking. */
  readonly growthRate: number;
  /** When the lag reaches 0 at that rate. Null unless it is shrinking. */
  readonly catchUpSeconds: number | null;
}

/** Records per second, with a decimal if they are few. */
export function formatRate(rate: number): string {
  return `${rate < 10 ? Number(rate.toFixed(1)) : count(rate)}/s`;
}

export function formatTrend({ trend, growthRate, catchUpSeconds }: LagTrend): string {
  if (trend === null) return "trend unknown";
  if (trend === "caught-up") return "caught up";
  if (trend === "steady") return trend;
  const change = `${trend} by ${formatRate(Math.abs(growthRate))}`;
  if (catchUpSeconds === null) return change;
  return `${change}, catches up in ${roughDuration(1000 * catchUpSeconds)}`;
}
