// Each disk is a slab on its machine's back, as the tortoise Bixi carries a stele.

import type { Signal } from "@preact/signals";
import type { Disk, Machine } from "../../api/types";
import { Mark, Name } from "../../components/Text";
import { href } from "../../state/route";
import { percent } from "../../text/format";
import { say, t } from "../../text/sentences";
import { isDown, shareUsed } from "./disk";
import { toggleDisk, toggleMachine, type Selection } from "./selection";

/** With more machines, only those that need attention are drawn. */
const DRAWN_MAX = 12;

/** With `selection`, machines and disks can be chosen; without, each machine links to its what-if answer. */
export function Rack({ machines, selection }: { machines: Machine[]; selection?: Signal<Selection> }) {
  const drawn = machines.filter(
    (machine) =>
      machines.length <= DRAWN_MAX ||
      needsAttention(machine) ||
      machine.maintenance_until_ms ||
      selection?.value.nodes.includes(machine.name),
  );
  const others = machines.length - drawn.length;
  const isUnsure = machines.some(({ level }) => level === "unknown");
  const rest = isUnsure ? "machines.unknown" : drawn.length ? "machines.others" : "machines.all";
  return (
    <div class={selection ? "rack large" : "rack"}>
      {drawn.map((machine) =>
        selection ? (
          <ChoosableMachine key={machine.name} machine={machine} selection={selection} />
        ) : (
          <LinkedMachine key={machine.name} machine={machine} />
        ),
      )}
      {others > 0 && <p class="soft">{t(rest, { others })}</p>}
    </div>
  );
}

function LinkedMachine({ machine }: { machine: Machine }) {
  return (
    <a class="machine" href={href("machines", machine.name)}>
      <span class="slabs">
        {machine.disks.map((disk) => (
          <Slab key={disk.disk} disk={disk} />
        ))}
      </span>
      <span class="shell">
        {needsAttention(machine) && <Mark level={machine.level} />}
        <Name of={machine.name} />
      </span>
    </a>
  );
}

function ChoosableMachine({ machine, selection }: { machine: Machine; selection: Signal<Selection> }) {
  const isChosen = selection.value.nodes.includes(machine.name);
  return (
    <div class="machine">
      <div class="slabs">
        {machine.disks.map((disk) => (
          <button
            key={disk.disk}
            aria-label={t("disk.numbered", { ...disk })}
            title={say(disk.name)}
            aria-pressed={isChosen || selection.value.disks.includes(disk.disk)}
            onClick={() => (selection.value = toggleDisk(selection.value, disk))}
          >
            <Slab disk={disk} />
            {disk.disk}
          </button>
        ))}
      </div>
      <button
        class="shell"
        aria-pressed={isChosen}
        onClick={() => (selection.value = toggleMachine(selection.value, machine))}
      >
        <Name of={machine.name} />
        <small>
          {machine.awaited ? (
            t("disk.state.other")
          ) : machine.answering ? (
            <Name of={machine.host ?? machine.address} />
          ) : (
            <span class="trouble">{t("disk.state.silent")}</span>
          )}
        </small>
        {machine.holds_metadata && <small>{t("machines.holds_metadata")}</small>}
        {machine.maintenance_until_ms ? <small>{t("maintenance.until", { ...machine })}</small> : null}
      </button>
    </div>
  );
}

function Slab({ disk }: { disk: Disk }) {
  if (isDown(disk))
    return (
      <span class="slab down">
        <Mark level="trouble" />
      </span>
    );
  if (disk.state === "other") return <span class="slab" />;
  const isStriped = needsAttention(disk) || disk.state === "draining";
  return (
    <span class="slab">
      <span class={isStriped ? "fill striped" : "fill"} style={{ height: percent(shareUsed(disk)) }} />
    </span>
  );
}

function needsAttention({ level }: Machine | Disk): boolean {
  return level === "care" || level === "trouble";
}
