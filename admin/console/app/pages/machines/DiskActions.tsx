import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Disk } from "../../api/types";
import { ActionButton } from "../../components/Action";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { Field } from "../../components/Fields";
import { Name } from "../../components/Text";
import { say, t } from "../../text/sentences";
import { sh } from "../../text/shell";

/** What can be done with the chosen disks in their present state. */
export function DiskActions({ disks }: { disks: Disk[] }) {
  const ids = disks.map(({ disk }) => disk);
  const only = disks.length === 1 ? disks[0] : undefined;
  const allAre = (...states: Disk["state"][]) => disks.every(({ state }) => states.includes(state));
  const setDraining = (draining: boolean) => admin("POST /v1/disks/drain", { disks: ids, draining });
  return (
    <>
      {allAre("in") && (
        <DialogButton look="primary" label={t("disk.drain")}>
          <ChangeDialog
            title={t("disk.drain")}
            consequence={t("disk.drain.about", { names: disks.map(({ name }) => say(name)) })}
            command={`bixi disk drain ${ids.join(" ")}`}
            confirm={t("disk.drain.begin")}
            run={() => setDraining(true)}
          />
        </DialogButton>
      )}
      {allAre("draining", "drained") && <ActionButton label={t("disk.undrain")} run={() => setDraining(false)} />}
      {only && <ReplaceDiskButton disk={only} />}
      {only && allAre("drained", "lost") && (
        <DialogButton label={t("disk.remove")}>
          <ChangeDialog
            title={t("disk.remove")}
            consequence={t("disk.remove.about", { name: say(only.name) })}
            command={sh`bixi disk remove ${only.disk}`}
            confirm={t("disk.remove")}
            run={() => admin("POST /v1/disks/remove", { disk: only.disk })}
          />
        </DialogButton>
      )}
    </>
  );
}

export function ReplaceDiskButton({ disk }: { disk: Disk }) {
  return (
    <DialogButton label={t("disk.replace", { ...disk })}>
      <ReplaceDisk {...disk} />
    </DialogButton>
  );
}

function ReplaceDisk({ disk, node, name, state, path: oldPath }: Disk) {
  const path = useSignal("");
  async function replace() {
    await admin("POST /v1/disks", { path: path.value, node });
    if (state === "lost") await admin("POST /v1/disks/remove", { disk });
    else await admin("POST /v1/disks/drain", { disks: [disk], draining: true });
  }
  return (
    <ChangeDialog
      title={t("disk.replace", { disk })}
      consequence={t("disk.replace.about")}
      command={sh`bixi disk replace ${disk} ${path.value || "DIR"}`}
      confirm={t("replace")}
      run={replace}
    >
      <p>
        {say(name)} · <Name of={oldPath} />
      </p>
      <Field label={t("disk.directory")} hint={t("disk.directory.hint")} model={path} pattern="/.+" />
    </ChangeDialog>
  );
}
