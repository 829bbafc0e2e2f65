// A live time series chart.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { Card } from "./layout.tsx";

interface Props {
  readonly title: string;
  readonly note?: string | null;
  readonly timesMs: readonly number[];
  /** By label. Null leaves a gap. The labels must not change. */
  readonly series: Readonly<Record<string, readonly (number | null)[]>>;
  readonly format: (value: number | null | undefined) => string;
  /** The values are bytes, so ticks are powers of two. */
  readonly isBinary?: boolean;
}

/** These colors work on both themes. */
const colors = ["#f06424", "#3b8eea"];
const height = 170;
const windowSecondsMin = 30;
/** The line is interrupted where samples are missing, for example while the page was hidden. */
const gapMsMin = 12_000;
/** The default steps from one minute to five, which leaves a narrow chart without labels. */
const tickSeconds = [5, 10, 15, 30, 60, 120, 180, 300, 600];
const powersOfTwo = Array.from({ length: 50 }, (_, i) => 2 ** i);

function createPlot(element: HTMLElement, props: Props, onHover: (index: number | null) => void) {
  const axis = {
    stroke: () => getComputedStyle(element).color,
    font: "11px Inter",
    ticks: { show: false },
  };
  const options: uPlot.Options = {
    width: element.clientWidth,
    height,
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    hooks: { setCursor: [(plot) => onHover(plot.cursor.idx ?? null)] },
    scales: {
      x: {
        range({ data: [times] }) {
          const end = times[times.length - 1] ?? Date.now() / 1000;
          return [Math.min(times[0] ?? end, end - windowSecondsMin), end];
        },
      },
      y: { range: (_plot, _min, max) => [0, Math.max(4, max * 1.15)] },
    },
    axes: [
      {
        ...axis,
        size: 28,
        space: 64,
        incrs: tickSeconds,
        grid: { show: false },
        values: "{HH}:{mm}:{ss}",
      },
      {
        ...axis,
        size: 72,
        grid: { stroke: "#8888882b", width: 1 },
        values: (_, ticks) => ticks.map((tick) => props.format(tick)),
        ...(props.isBinary && { incrs: powersOfTwo }),
      },
    ],
    series: [
      {},
      ...colors
        .slice(0, Object.keys(props.series).length)
        .map((stroke) => ({ stroke, fill: `${stroke}18`, width: 1.75, points: { show: false } })),
    ],
  };
  return new uPlot(options, [], element);
}

export function Chart(props: Props) {
  const { title, timesMs, series, format } = props;
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const [hovered, setHovered] = useState<number | null>(null);
  useLayoutEffect(() => {
    const element = container.current;
    if (element === null) return undefined;
    const created = createPlot(element, props, setHovered);
    plot.current = created;
    const observer = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height }),
    );
    observer.observe(element);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, []);
  useLayoutEffect(() => {
    const isAfterGap = (i: number) => i > 0 && (timesMs[i] ?? 0) - (timesMs[i - 1] ?? 0) > gapMsMin;
    plot.current?.setData([
      timesMs.map((ms) => ms / 1000),
      ...Object.values(series).map((values) =>
        values.map((value, i) => (isAfterGap(i) ? null : value)),
      ),
    ]);
  }, [timesMs.at(-1)]);
  const peak = Math.max(
    0,
    ...Object.values(series).flatMap((values) => values.map((value) => value ?? 0)),
  );
  return (
    <Card>
      <div class="chart-header">
        <h2>{title}</h2>
        {props.note && <span>{props.note}</span>}
        {Object.entries(series).map(([label, values], i) => (
          <span>
            <i style={{ background: colors[i] }} />
            {label} <b>{format(values.at(hovered ?? -1))}</b>
          </span>
        ))}
      </div>
      <div
        class="chart"
        ref={container}
        role="img"
        aria-label={`${title} over time, with a peak of ${format(peak)}`}
      />
    </Card>
  );
}
