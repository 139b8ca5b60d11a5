// What would happen if the chosen machines and disks failed now. The server works it out from where the data is.

import type { Signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import type { Disk, Level, Machine, RemovalImpact } from "../../api/types";
import { Loaded } from "../../components/Failure";
import { Mark, Prose, Verdict } from "../../components/Text";
import { useAdmin } from "../../state/query";
import { say, t } from "../../text/sentences";
import { isDown } from "./disk";
import { DiskActions } from "./DiskActions";
import { NOTHING, type Selection } from "./selection";

export function WhatIf({ machines, selection }: { machines: Machine[]; selection: Signal<Selection> }) {
  const chosen = machines.filter(({ name }) => selection.value.nodes.includes(name));
  const disks = machines.flatMap((machine) => machine.disks).filter(({ disk }) => selection.value.disks.includes(disk));
  return (
    <section class="panel words what-if" aria-live="polite">
      <Prediction machines={chosen} disks={disks} />
      {chosen.length + disks.length > 0 && (
        <div class="row">
          {!chosen.length && <DiskActions disks={disks} />}
          <button class="quiet" onClick={() => (selection.value = NOTHING)}>
            {t("what_if.clear")}
          </button>
        </div>
      )}
    </section>
  );
}

function Prediction({ machines, disks }: { machines: Machine[]; disks: Disk[] }) {
  const names = [...machines.map(({ name }) => name), ...disks.map(({ name }) => say(name))];
  const question = t("what_if.failed", { names });
  if (!names.length) {
    return (
      <Outcome question={t("what_if.title")} level="unknown" verdict={t("what_if.choose")}>
        <p class="soft">{t("what_if.about")}</p>
      </Outcome>
    );
  }
  if (names.length === 1 && machines[0]) {
    const { level, sentence, details } = machines[0].if_it_fails;
    return (
      <Outcome question={t("what_if.may_stop", { names })} level={level} verdict={say(sentence)}>
        {details.map((detail) => (
          <p>
            <Prose of={detail} />
          </p>
        ))}
      </Outcome>
    );
  }
  if (names.length === 1 && disks[0] && isDown(disks[0])) return <DeadDisk {...disks[0]} />;
  return <Impact question={question} nodes={machines.map(({ name }) => name)} disks={disks} />;
}

function DeadDisk({ name, died_ms, died_of, share_rebuilt }: Disk) {
  return (
    <Outcome
      question={say(name)}
      level="trouble"
      verdict={died_ms ? t("disk.down_since", { died_ms }) : t("disk.down")}
    >
      {died_of && (
        <p>
          <Prose of={died_of} />
        </p>
      )}
      {share_rebuilt !== null && <p>{t("disk.rebuilt", { share_rebuilt })}</p>}
    </Outcome>
  );
}

function Impact({ question, nodes, disks }: { question: string; nodes: string[]; disks: Disk[] }) {
  // Directories on one file system fail together.
  const failing = [...new Set(disks.flatMap((disk) => [disk.disk, ...disk.shares_filesystem_with]))];
  const query = useAdmin("POST /v1/safe-to-remove", { nodes, disks: failing });
  return (
    <Loaded query={query}>
      {(impact) => (
        <Outcome question={question} level={impact.safe ? "whole" : "trouble"} verdict={verdictOf(impact)}>
          {impact.safe && impact.bytes_to_repair > 0 && <p>{t("what_if.rebuild", { ...impact })}</p>}
          {failing.length > disks.length && <p>{t("what_if.shared", { failing })}</p>}
        </Outcome>
      )}
    </Loaded>
  );
}

function verdictOf({ safe, meta, chunks_lost, bytes_lost }: RemovalImpact): string {
  if (safe) return t("what_if.safe");
  if (meta.left < meta.majority) return t("what_if.stops", meta);
  return chunks_lost ? t("what_if.unreadable", { bytes_lost }) : t("what_if.unsafe");
}

interface OutcomeProps {
  question: string;
  level: Level;
  verdict: string;
  children: ComponentChildren;
}

function Outcome({ question, level, verdict, children }: OutcomeProps) {
  return (
    <>
      <h2 class="question">
        <Mark level={level} />
        {question}
      </h2>
      <Verdict level={level} text={verdict} />
      {children}
    </>
  );
}
