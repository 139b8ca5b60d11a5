import { useState } from "preact/hooks";
import { signOut } from "../api/session";
import { ActionButton } from "../components/Action";
import { Mark, Name } from "../components/Text";
import { overview, session, silentSince } from "../state/connection";
import { href } from "../state/route";
import { t } from "../text/sentences";
import { currentPage, PAGES } from "./pages";
import { Preferences } from "./Preferences";
import { showHelp } from "./shortcuts";

export function Sidebar({ onSkip }: { onSkip: () => void }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <header class={isOpen ? "sidebar open" : "sidebar"}>
      <button class="skip" onClick={onSkip}>
        {t("skip")}
      </button>
      <div class="row spread">
        <a class="logo" href={href()}>
          Bixi
        </a>
        <button class="menu" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          {t("menu")}
        </button>
      </div>
      <nav onClick={() => setOpen(false)}>
        {PAGES.filter((page) => page.isAllowed()).map(({ name }) => (
          <a key={name} href={href(name)} aria-current={name === currentPage()?.name ? "page" : undefined}>
            {t(`page.${name}`)}
            {name === "overview" && <ClusterMark />}
          </a>
        ))}
      </nav>
      <div class="account stack">
        <Preferences />
        <div class="row spread">
          <Name of={session.value?.user ?? ""} />
          <button class="quiet" onClick={showHelp}>
            {t("help.title")}
          </button>
          <ActionButton look="quiet" label={t("sign_out")} run={signOut} />
        </div>
      </div>
    </header>
  );
}

/** The worst of the answers and findings. */
function ClusterMark() {
  if (!overview.value || silentSince.value) return <Mark level="unknown" />;
  const { safe, fast, full, findings } = overview.value;
  const levels = [safe, fast, full, ...findings].map(({ level }) => level);
  return <Mark level={(["trouble", "care"] as const).find((level) => levels.includes(level)) ?? safe.level} />;
}
