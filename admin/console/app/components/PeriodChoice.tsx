import type { Signal } from "@preact/signals";
import { t } from "../text/sentences";
import { Choice } from "./Fields";

const PERIODS_MS = [0, 1, 6, 24, 168].map((hours) => hours * 3_600_000);

/** How often a job runs, in milliseconds. The stored period stays among the choices. */
export function PeriodChoice({ model, storedMs = 0 }: { model: Signal<string>; storedMs?: number }) {
  const periods = [...new Set([...PERIODS_MS, storedMs])].sort((a, b) => a - b);
  return (
    <Choice label={t("backups.schedule")} model={model} options={periods.map((ms) => [String(ms), periodName(ms)])} />
  );
}

export function periodName(ms: number): string {
  return ms ? t("backups.every", { every: ms / 1000 }) : t("backups.on_request");
}

/** The period as `--every` takes it. */
export function periodArgument(ms: number): string {
  if (!ms) return "off";
  return ms % 3_600_000 ? `${Math.round(ms / 1000)}s` : `${ms / 3_600_000}h`;
}
