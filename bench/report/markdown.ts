// Numbers and tables of the generated pages.

export function format(value: number, digits = 3): string {
  return value.toLocaleString("en-US", { maximumSignificantDigits: digits });
}

export function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  return [header, header.map(() => ":--"), ...rows]
    .map((row) => `| ${row.join(" | ")} |`)
    .join("\n");
}
