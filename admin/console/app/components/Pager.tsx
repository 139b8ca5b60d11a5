import type { Signal } from "@preact/signals";
import { t } from "../text/sentences";

/** Turns the pages of a list that the server hands out by cursors. `trail` holds those that led to this page. */
export function Pager<C>({ trail, next }: { trail: Signal<C[]>; next: C | null }) {
  const page = trail.value.length + 1;
  if (page === 1 && next === null) return null;
  return (
    <div class="row end">
      <small>{next === null ? t("page_last", { page }) : t("page_more", { page })}</small>
      <button disabled={page === 1} onClick={() => (trail.value = trail.value.slice(0, -1))}>
        {t("previous")}
      </button>
      <button disabled={next === null} onClick={() => next !== null && (trail.value = [...trail.value, next])}>
        {t("next")}
      </button>
    </div>
  );
}
