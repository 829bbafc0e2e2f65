// Formats aligned columns without borders, accounting for wide characters and color codes.

export type Alignment = "left" | "right";

export function table(
  header: readonly string[],
  rows: readonly (readonly string[])[],
  alignments: readonly Alignment[],
): string {
  const lines = [header, ...rows];
  const widths = header.map((_, column) =>
    lines.reduce((width, line) => Math.max(width, Bun.stringWidth(line[column] ?? "")), 0),
  );
  const padded = (cell: string, column: number): string => {
    const padding = " ".repeat((widths[column] ?? 0) - Bun.stringWidth(cell));
    return alignments[column] === "right" ? padding + cell : cell + padding;
  };
  return lines.map((line) => line.map(padded).join("  ").trimEnd()).join("\n");
}
