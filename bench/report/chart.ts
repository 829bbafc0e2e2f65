// Draws bar charts as standalone SVG files.

import * as Plot from "@observablehq/plot";
import { parseHTML } from "linkedom";
import { median } from "../harness/stats.ts";
import { format } from "./markdown.ts";
import type { Row } from "./rows.ts";

export interface Panel {
  readonly title: string;
  readonly rows: readonly Row[];
}

// An opaque background keeps the text readable on both light and dark pages.
const colors = { background: "#ffffff", text: "#1f2328", ours: "#e8590c", theirs: "#8c959f" };
const labelWidth = 210;
const panelWidth = 320;
const rowHeight = 46;
const legendHeight = 40;
const titleHeight = 30;

/** Each row has its own scale, because workloads differ by orders of magnitude. */
function drawPanel({ title, rows }: Panel, index: number, height: number): string {
  const bars = rows.flatMap(({ label, ours, theirs, unit }) => {
    const scale = Math.max(...ours, ...theirs);
    return [
      { samples: ours, color: colors.ours },
      { samples: theirs, color: colors.theirs },
    ]
      .filter(({ samples }) => samples.length > 0)
      .map(({ samples, color }) => ({
        label,
        color,
        value: median(samples) / scale,
        low: Math.min(...samples) / scale,
        high: Math.max(...samples) / scale,
        text: format(median(samples)) + unit,
      }));
  });
  const position = { fy: "label", y: "color" };
  const marginLeft = index === 0 ? labelWidth : 0;
  const svg = Plot.plot({
    document: parseHTML("<html></html>").document,
    width: marginLeft + panelWidth,
    height,
    marginLeft,
    marginRight: 95,
    marginTop: titleHeight,
    marginBottom: 8,
    x: { axis: null, domain: [0, 1] },
    y: { axis: null, domain: [colors.ours, colors.theirs] },
    fy: {
      axis: index === 0 ? "left" : null,
      label: null,
      domain: rows.map(({ label }) => label),
      padding: 0.22,
    },
    marks: [
      Plot.barX(bars, { ...position, x: "value", fill: "color" }),
      Plot.ruleY(bars, { ...position, x1: "low", x2: "high" }),
      Plot.text(bars, { ...position, x: "high", text: "text", textAnchor: "start", dx: 6 }),
    ],
  });
  svg.querySelector("style")?.remove();
  return `<g transform="translate(${labelWidth + index * panelWidth - marginLeft},${legendHeight})">
<text x="${marginLeft}" y="22" font-weight="bold">${title}</text>
<g text-anchor="middle">${svg.innerHTML}</g></g>`;
}

/** Draws panels side by side. They must have the same row labels. */
export function drawChart(panels: readonly Panel[], caption: string): string {
  const rows = panels[0]?.rows ?? [];
  const plotHeight = titleHeight + rowHeight * rows.length + 8;
  const width = labelWidth + panelWidth * panels.length;
  const height = legendHeight + plotHeight + 24;
  const key = (x: number, color: string, text: string) =>
    `<rect x="${x}" y="17" width="12" height="12" fill="${color}"/><text x="${x + 18}" y="28">${text}</text>`;
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" role="img" font-family="Helvetica, Arial, sans-serif" font-size="13" color="${colors.text}" fill="currentColor">
<title>${panels.map(({ title }) => title).join("; ")}</title>
<rect width="${width}" height="${height}" rx="8" fill="${colors.background}"/>
${key(labelWidth, colors.ours, "Pyralog, default settings (fsync)")}
${key(labelWidth + panelWidth, colors.theirs, "Apache Kafka, default settings (no fsync)")}
${panels.map((panel, index) => drawPanel(panel, index, plotHeight)).join("\n")}
<text x="${width / 2}" y="${height - 12}" font-size="11" text-anchor="middle">Medians and ranges; each row has its own scale. ${caption}</text>
</svg>
`;
}
