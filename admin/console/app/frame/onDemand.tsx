import { signal } from "@preact/signals";
import type { ComponentType } from "preact";
import { useEffect } from "preact/hooks";
import { Placeholder } from "../components/Failure";
import { t } from "../text/sentences";

type Pages = typeof import("./more");

const pages = signal<Pages | "failed" | undefined>(undefined);

/** A page of `more.ts`. Browsers remember a failed import, so only a reload can try again. */
export function onDemand(name: keyof Pages): ComponentType<{ path: string[] }> {
  return function LoadedPage({ path }) {
    useEffect(() => {
      import("./more").then(
        (loaded) => (pages.value = loaded),
        () => (pages.value = "failed"),
      );
    }, []);
    if (!pages.value) return <Placeholder />;
    if (pages.value === "failed") {
      return (
        <p class="failure row spread" role="alert">
          {t("not_loaded")}
          <button onClick={() => location.reload()}>{t("try_again")}</button>
        </p>
      );
    }
    const View = pages.value[name];
    return <View path={path} />;
  };
}
