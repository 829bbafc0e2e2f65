// Numbers and tables of the generated pages.

import { median } from "../harness/stats.ts";

export function format(value: number, digits = 3): string {
  return value.toLocaleString("en-US", { maximumSignificantDigits: digits });
}

/** The lowest and the highest sample in parentheses, or nothing if they are equal. */
export function rangeOf(samples: readonly number[]): string {
  const low = format(Math.min(...samples));
  const high = format(Math.max(...samples));
  return low === high ? "" : ` (${low}–${high})`;
}

/** The median with its unit, and the range. */
export function summarize(samples: readonly number[], unit = ""): string {
  return format(median(samples)) + unit + rangeOf(samples);
}

export function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  return [header, header.map(() => ":--"), ...rows]
    .map((row) => `| ${row.join(" | ")} |`)
    .join("\n");
}
