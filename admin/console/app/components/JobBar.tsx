import type { JobProgress } from "../api/types";
import { t } from "../text/sentences";
import { Name } from "./Text";

/** How far a long job is: a bar, the figures that are known, and its problem. */
export function JobBar({ done_bytes, total_bytes, bytes_per_second, problem }: JobProgress) {
  const values = { done: done_bytes, total: total_bytes, rate: bytes_per_second };
  const figures = [total_bytes ? t("jobs.done_of", values) : t("jobs.done", values)];
  if (bytes_per_second) figures.push(t("jobs.rate", values));
  if (bytes_per_second && total_bytes && total_bytes > done_bytes) {
    figures.push(t("jobs.left", { left: Math.ceil((total_bytes - done_bytes) / bytes_per_second) }));
  }
  return (
    <>
      <progress value={total_bytes ? done_bytes / total_bytes : undefined} aria-label={t("activity.under_way")} />
      <small>{figures.join(" · ")}</small>
      {problem && (
        <p>
          <Name of={problem} />
        </p>
      )}
    </>
  );
}
