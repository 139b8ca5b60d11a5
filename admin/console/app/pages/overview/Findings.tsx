import type { Finding, Machine } from "../../api/types";
import { Section } from "../../components/Heading";
import { Mark, Prose } from "../../components/Text";
import { say, t } from "../../text/sentences";
import { ReplaceDiskButton } from "../machines/DiskActions";

/** What needs attention, in the same words as `bixi status`, `bixi doctor` and the alerts. */
export function Findings({ findings, machines }: { findings: Finding[]; machines: Machine[] }) {
  if (!findings.length) return null;
  const disks = machines.flatMap((machine) => machine.disks);
  return (
    <Section title={t("overview.findings")}>
      {findings.map(({ code, level, disk, title, cause, remedy }) => {
        const dead = code === "disk_dead" && disks.find((one) => one.disk === disk);
        return (
          <div class="panel words finding">
            <h3>
              <Mark level={level} />
              {say(title)}
            </h3>
            <p>
              <Prose of={cause} />
            </p>
            <p>
              <Prose of={remedy} />
            </p>
            {dead && <ReplaceDiskButton disk={dead} />}
          </div>
        );
      })}
    </Section>
  );
}

/** One line above the answers, because the findings themselves may be out of view. Notes are not urgent enough for it. */
export function FindingsSummary({ findings }: { findings: Finding[] }) {
  const urgent = findings.filter(({ level }) => level !== "note");
  const [worst] = urgent;
  if (!worst) return null;
  return (
    <p class="banner row spread">
      <span>
        <Mark level={worst.level} />
        {[...new Set(urgent.map(({ title }) => say(title)))].join(" ")}
      </span>
      <button class="quiet" onClick={() => document.querySelector(".finding")?.scrollIntoView({ block: "center" })}>
        {t("overview.what_to_do")}
      </button>
    </p>
  );
}
