import type { History, Overview } from "../../api/types";
import { date, percent } from "../../text/format";
import { t } from "../../text/sentences";

const PLOT = { width: 396, top: 20, bottom: 110 };
/** With less history, a bar shows only the present. */
const DAYS_MIN = 3;

/** The used share of the room day by day, and where the present pace leads. */
export function RoomChart({ history: { days }, now: { room, now_ms } }: { history: History; now: Overview }) {
  const [first] = days;
  if (!first || days.length < DAYS_MIN) return <RoomBar room={room} />;
  const endMs = room.full_at_ms ?? now_ms;
  const x = (atMs: number) => (PLOT.width * (atMs - first.at_ms)) / (endMs - first.at_ms);
  const y = (share: number) => PLOT.bottom - (PLOT.bottom - PLOT.top) * share;
  const past = days.map((day) => `${x(day.at_ms)} ${y(1 - day.free_bytes / (day.total_bytes || 1))}`);
  const today = { x: x(now_ms), y: y(room.share_used) };
  return (
    <svg class="chart" viewBox="0 0 400 130" role="img" aria-label={t("chart.room")}>
      <text y="13">{t("chart.full", room)}</text>
      <path class="axis" d={`M0 ${PLOT.top}h${PLOT.width}M0 ${PLOT.bottom}h${PLOT.width}`} />
      <path d={`M${past.join("L")}L${today.x} ${today.y}`} />
      {room.full_at_ms && <path class="forecast" d={`M${today.x} ${today.y}L${PLOT.width} ${PLOT.top}`} />}
      <circle cx={today.x} cy={today.y} r="3.5" />
      <text class="value" x={Math.max(today.x, 30)} y={today.y + (room.share_used > 0.5 ? 20 : -10)} text-anchor="end">
        {percent(room.share_used)}
      </text>
      <text y="127">{date(first.at_ms)}</text>
      <text x={PLOT.width} y="127" text-anchor="end">
        {date(endMs)}
      </text>
    </svg>
  );
}

function RoomBar({ room }: Pick<Overview, "room">) {
  return (
    <div class="room">
      <progress value={room.share_used} aria-label={t("used")} />
      <div class="row spread">
        <small>{t("chart.used", room)}</small>
        <small>{t("chart.free", room)}</small>
      </div>
    </div>
  );
}
