import { t } from "../text/sentences";

const PLOT = { width: 400, top: 34, bottom: 124 };
/** A young history is drawn in thin bars from the right, not as one wide block. */
const BARS_MIN = 24;

interface BarsProps {
  title: string;
  points: { atMs: number; value: number }[];
  stepMs: number;
  writeValue: (value: number) => string;
  writeMoment: (unixMs: number) => string;
}

/** One bar for each step. A step that the history lacks leaves a gap. */
export function Bars({ title, points, stepMs, writeValue, writeMoment }: BarsProps) {
  const [first, last] = [points[0], points.at(-1)];
  if (!first || !last) return null;
  const stepsBack = (atMs: number) => Math.floor(last.atMs / stepMs) - Math.floor(atMs / stepMs);
  const slots = Math.max(BARS_MIN, stepsBack(first.atMs) + 1);
  const width = PLOT.width / slots;
  const highest = Math.max(...points.map(({ value }) => value));
  const summary = t("graphs.summary", { last: writeValue(last.value), highest: writeValue(highest) });
  return (
    <svg class="chart bars" viewBox="0 0 400 144" role="img" aria-label={`${title}. ${summary}`}>
      <text class="value" y="11">
        {title}
      </text>
      <text y="27">{summary}</text>
      <path class="axis" d={`M0 ${PLOT.top}h${PLOT.width}M0 ${PLOT.bottom}h${PLOT.width}`} />
      {points.map(({ atMs, value }) => {
        const height = ((PLOT.bottom - PLOT.top) * value) / (highest || 1);
        return (
          <rect
            x={PLOT.width - width * (stepsBack(atMs) + 0.8)}
            y={PLOT.bottom - height}
            width={width * 0.8}
            height={height}
          >
            <title>{`${writeMoment(atMs)}: ${writeValue(value)}`}</title>
          </rect>
        );
      })}
      <text y="141">{writeMoment(last.atMs - (slots - 1) * stepMs)}</text>
      <text x={PLOT.width} y="141" text-anchor="end">
        {writeMoment(last.atMs)}
      </text>
    </svg>
  );
}
