import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Machine } from "../../api/types";
import { Command } from "../../components/Command";
import { ChangeDialog, DialogButton, InfoDialog } from "../../components/Dialog";
import { Choice, Field } from "../../components/Fields";
import { NAME_PATTERN } from "../../text/names";
import { t } from "../../text/sentences";
import { chain, sh } from "../../text/shell";

export function AddDisk({ machines }: { machines: Machine[] }) {
  const path = useSignal("");
  const node = useSignal(machines[0]?.name ?? "");
  return (
    <ChangeDialog
      title={t("machines.add_disk")}
      consequence={t("machines.add_disk.about")}
      command={sh`bixi disk add ${path.value || "DIR"} --node ${node.value}`}
      confirm={t("add")}
      run={() => admin("POST /v1/disks", { path: path.value, node: node.value })}
    >
      <Field label={t("disk.directory")} hint={t("disk.directory.hint")} model={path} pattern="/.+" />
      <Choice label={t("machine")} model={node} options={machines.map(({ name }) => [name, name])} />
    </ChangeDialog>
  );
}

export function AddMachine() {
  const name = useSignal("");
  const address = useSignal("");
  const path = useSignal("");
  async function invite() {
    const { token } = await admin<{ token: string }>("POST /v1/cluster/token", { days: 1 });
    const line = chain(
      sh`bixi cluster join ${token} ${path.value} --name ${name.value} --internal-addr ${address.value}`,
      sh`bixi server ${path.value}`,
    );
    return (
      <InfoDialog title={t("machines.add")}>
        <Command label={t("machines.join")} line={line} />
      </InfoDialog>
    );
  }
  return (
    <ChangeDialog
      title={t("machines.add")}
      consequence={t("machines.add.about")}
      command="bixi cluster token"
      confirm={t("continue")}
      run={invite}
    >
      <Field label={t("name")} model={name} pattern={NAME_PATTERN} />
      <Field label={t("machines.address")} hint={t("machines.address.hint")} model={address} pattern=".+:[0-9]+" />
      <Field label={t("disk.directory")} hint={t("disk.directory.hint")} model={path} pattern="/.+" />
    </ChangeDialog>
  );
}

/** The way from one disk to three copies. */
export function AddDisksButton() {
  return (
    <DialogButton label={t("machines.protect")}>
      <AddTwoDisks />
    </DialogButton>
  );
}

function AddTwoDisks() {
  const second = useSignal("");
  const third = useSignal("");
  const paths = [second.value, third.value];
  async function protect() {
    // An earlier attempt may have added one of them.
    const { machines } = await admin<{ machines: Machine[] }>("GET /v1/machines");
    const present = machines.flatMap((machine) => machine.disks.map((disk) => disk.path));
    for (const path of paths.filter((one) => !present.includes(one))) await admin("POST /v1/disks", { path });
    await admin("POST /v1/cluster/redundancy", { policy: "copies:3" });
  }
  const command = chain(
    ...paths.map((path) => sh`bixi disk add ${path || "DIR"}`),
    "bixi cluster set-redundancy copies:3",
  );
  return (
    <ChangeDialog
      title={t("machines.protect")}
      consequence={t("machines.protect.about")}
      command={command}
      confirm={t("add")}
      run={protect}
    >
      <Field label={t("machines.second_disk")} hint={t("disk.directory.hint")} model={second} pattern="/.+" />
      <Field label={t("machines.third_disk")} model={third} pattern="/.+" />
    </ChangeDialog>
  );
}
