import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Machine } from "../../api/types";
import { ActionButton } from "../../components/Action";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { Choice } from "../../components/Fields";
import { duration } from "../../text/format";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

const HOUR_S = 3600;
const PERIODS_H = [1, 2, 8, 24, 72, 168];

/** What can be done with one machine as a whole. */
export function MachineActions({ name: node, disks, maintenance_until_ms }: Machine) {
  const setDraining = (draining: boolean) => admin("POST /v1/disks/drain", { node, draining });
  const inUse = disks.filter(({ state }) => state !== "lost");
  return (
    <>
      <DialogButton label={maintenance_until_ms ? t("maintenance.change") : t("maintenance")}>
        <Maintenance node={node} />
      </DialogButton>
      {Boolean(maintenance_until_ms) && <ActionButton label={t("maintenance.end")} run={() => maintain(node, 0)} />}
      {inUse.some(({ draining }) => !draining) && (
        <DialogButton label={t("disk.drain")}>
          <ChangeDialog
            title={t("disk.drain")}
            consequence={t("disk.drain.about", { names: [node] })}
            command={sh`bixi node drain ${node}`}
            confirm={t("disk.drain.begin")}
            run={() => setDraining(true)}
          />
        </DialogButton>
      )}
      {inUse.some(({ draining }) => draining) && (
        <ActionButton label={t("disk.undrain")} run={() => setDraining(false)} />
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
