import type { History, Service } from "../../api/types";
import { latency, time } from "../../text/format";
import { t } from "../../text/sentences";

const HOUR_MS = 3_600_000;
/** With fewer requests in the last hour, percentiles say little. */
const REQUESTS_MIN = 100;
const PLOT = { width: 290, top: 28, bottom: 130 };
const LABEL_HEIGHT = 32;

/** The latency of the busiest service in the last hours, over a band that shows what is usual. */
export function LatencyChart({ history, nowMs }: { history: History; nowMs: number }) {
  const lastHour = history.steps.filter((step) => step.at_ms > nowMs - HOUR_MS);
  const load = (service: Service) => lastHour.reduce((sum, step) => sum + step[service].requests, 0);
  const service = (["s3", "volumes", "files"] as const).reduce((a, b) => (load(b) > load(a) ? b : a));
  const points = history.steps.flatMap(({ at_ms, [service]: { p50_us, p99_us } }) =>
    p50_us === null || p99_us === null ? [] : [{ at_ms, p50: p50_us, p99: p99_us }],
  );
  const [first, last] = [points[0], points.at(-1)];
  if (!first || !last || first === last || load(service) < REQUESTS_MIN) return null;

  const usual = history.usual[service] ?? 0;
  const highest = Math.max(1, usual, ...points.map((point) => point.p99));
  const x = (atMs: number) => (PLOT.width * (atMs - first.at_ms)) / (last.at_ms - first.at_ms);
  const y = (us: number) => PLOT.bottom - ((PLOT.bottom - PLOT.top) * us) / highest;
  const upperLabel = Math.min(y(last.p99), PLOT.bottom - LABEL_HEIGHT);
  const labelY = { p99: upperLabel, p50: Math.max(y(last.p50), upperLabel + LABEL_HEIGHT) };
  // A period without requests leaves a gap in the line.
  const line = (series: "p50" | "p99") =>
    points.map((point, index) => {
      const follows = points[index - 1]?.at_ms === point.at_ms - history.step_ms;
      return `${follows ? "L" : "M"}${x(point.at_ms)} ${y(point[series])}h0`;
    });
  const title = t(usual ? "chart.latency_usual" : "chart.latency", { service: t(`service.${service}`) });
  return (
    <svg class="chart" viewBox="0 0 400 150" role="img" aria-label={title}>
      <text y="12">{title}</text>
      <rect y={y(usual)} width={PLOT.width} height={PLOT.bottom - y(usual)} />
      <path class="axis" d={`M0 ${PLOT.bottom}h${PLOT.width}`} />
      {(["p50", "p99"] as const).map((series) => (
        <g key={series}>
          <path class={series} d={line(series).join("")} />
          <text x={PLOT.width + 8} y={labelY[series] - 14}>
            {t(`rate.${series}`)}
          </text>
          <text x={PLOT.width + 8} y={labelY[series]} class="value">
            {latency(last[series])}
          </text>
        </g>
      ))}
      <text y="147">{time(first.at_ms)}</text>
      <text x={PLOT.width} y="147" text-anchor="end">
        {time(last.at_ms)}
      </text>
    </svg>
  );
}
