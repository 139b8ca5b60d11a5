import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Machine } from "../../api/types";
import { ActionButton } from "../../components/Action";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { Choice } from "../../components/Fields";
import { Mark, Name } from "../../components/Text";
import { duration } from "../../text/format";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";
import { takesData } from "./disk";
import { DrainMachine, RemoveMachine } from "./RemoveMachine";

const HOUR_S = 3600;
const PERIODS_H = [1, 2, 8, 24, 72, 168];

/** What can be done with each machine as a whole. A machine that is alone has nowhere to move its data. */
export function MachineActions({ machines, isAlone }: { machines: Machine[]; isAlone: boolean }) {
  return (
    <ul class="rules machines">
      {machines.map((machine) => (
        <li key={machine.name}>
          <span>
            <Mark level={machine.level} />
            <Name of={machine.name} />
          </span>
          <div class="actions">
            <Actions {...machine} isAlone={isAlone} />
          </div>
        </li>
      ))}
    </ul>
  );
}

function Actions({ name: node, disks, maintenance_until_ms, isAlone }: Machine & { isAlone: boolean }) {
  return (
    <>
      <DialogButton look="quiet" label={maintenance_until_ms ? t("maintenance.change") : t("maintenance")}>
        <Maintenance node={node} />
      </DialogButton>
      {Boolean(maintenance_until_ms) && (
        <ActionButton look="quiet" label={t("maintenance.end")} run={() => maintain(node, 0)} />
      )}
      {!isAlone && (
        <>
          {disks.some(takesData) && (
            <DialogButton look="quiet" label={t("disk.drain")}>
              <DrainMachine node={node} />
            </DialogButton>
          )}
          {disks.some(({ draining, state }) => draining && state !== "lost") && (
            <ActionButton
              look="quiet"
              label={t("disk.undrain")}
              run={() => admin("POST /v1/disks/drain", { node, draining: false })}
            />
          )}
          <DialogButton look="quiet" label={t("machines.remove")}>
            <RemoveMachine node={node} />
          </DialogButton>
        </>
      )}
    </>
  );
}

function Maintenance({ node }: { node: string }) {
  const hours = useSignal("2");
  return (
    <ChangeDialog
      title={t("maintenance")}
      consequence={t("maintenance.about", { name: node })}
      command={sh`bixi node maintenance ${node} --for ${`${hours.value}h`}`}
      confirm={t("disk.drain.begin")}
      run={() => maintain(node, Number(hours.value) * HOUR_S)}
    >
      <Choice
        label={t("share.lifetime")}
        model={hours}
        options={PERIODS_H.map((period) => [String(period), duration(period * HOUR_S)])}
      />
    </ChangeDialog>
  );
}

function maintain(node: string, seconds: number) {
  return admin("POST /v1/nodes/maintenance", { node, seconds });
}
