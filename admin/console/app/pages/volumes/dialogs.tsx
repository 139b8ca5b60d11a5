import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Volume } from "../../api/types";
import { ChangeDialog } from "../../components/Dialog";
import { Choice, Field, TypedConfirmation } from "../../components/Fields";
import { announce } from "../../components/Toast";
import { useQuery } from "../../state/query";
import { navigate } from "../../state/route";
import { GIB } from "../../text/format";
import { VOLUME_PATTERN } from "../../text/names";
import { redundancyOptions } from "../../text/redundancy";
import { t } from "../../text/sentences";
import { flags, sh } from "../../text/shell";

interface SnapshotName {
  /** The volume. */
  name: string;
  snapshot: string;
}

export function NewVolume() {
  const name = useSignal("");
  const gib = useSignal("20");
  const cipher = useSignal("");
  const redundancy = useSignal("");
  async function create() {
    await admin("POST /v1/volumes", {
      name: name.value,
      size: Number(gib.value) * GIB,
      cipher: cipher.value,
      redundancy: redundancy.value,
    });
    navigate("volumes", name.value);
  }
  return (
    <ChangeDialog
      title={t("volumes.new")}
      consequence={t("volumes.new.about")}
      command={
        sh`bixi volume create ${name.value || "NAME"} --size ${Number(gib.value)}G` +
        flags({ encrypt: cipher.value, redundancy: redundancy.value })
      }
      confirm={t("create")}
      run={create}
    >
      <Field label={t("name")} hint={t("name_rule")} model={name} pattern={VOLUME_PATTERN} />
      <Field label={t("size_gib")} model={gib} type="number" min={1} />
      <Choice
        label={t("encryption")}
        model={cipher}
        options={[
          ["", t("option.none")],
          ["aes-256-xts", "AES-256-XTS"],
          ["sm4-xts", "SM4-XTS"],
        ]}
      />
      <Choice
        label={t("redundancy")}
        model={redundancy}
        options={[["", t("redundancy.default")], ...redundancyOptions()]}
      />
      <small>{t("volumes.fixed")}</small>
    </ChangeDialog>
  );
}

export function GrowVolume({ name, size }: Volume) {
  const least = Math.ceil(size / GIB);
  const gib = useSignal(String(least));
  return (
    <ChangeDialog
      title={t("volumes.grow")}
      consequence={t("volumes.grow.about")}
      command={sh`bixi volume resize ${name} --size ${Number(gib.value)}G`}
      confirm={t("save")}
      run={() => admin("POST /v1/volumes/resize", { name, size: Number(gib.value) * GIB })}
    >
      <Field label={t("size_gib")} model={gib} type="number" min={least} />
    </ChangeDialog>
  );
}

export function DeleteVolume({ name }: { name: string }) {
  const preview = useQuery(name, () =>
    admin<{ keep_seconds?: number }>("POST /v1/volumes/delete", { name, dry_run: true }),
  ).data;
  const consequence = preview?.keep_seconds ? t("trash.about", preview) : t("irreversible");
  async function remove() {
    await admin("POST /v1/volumes/delete", { name });
    navigate("volumes");
  }
  return (
    <ChangeDialog
      title={t("delete_named", { name })}
      consequence={preview ? consequence : ""}
      command={sh`bixi volume delete ${name} --yes`}
      confirm={t("delete")}
      run={remove}
    >
      <TypedConfirmation name={name} />
    </ChangeDialog>
  );
}

export function RollBack({ name, snapshot }: SnapshotName) {
  async function rollBack() {
    await admin("POST /v1/volumes/rollback", { name, snapshot });
    announce(t("snapshot.restored", { name, snapshot }));
  }
  return (
    <ChangeDialog
      title={t("snapshot.roll_back.title", { snapshot })}
      consequence={t("snapshot.roll_back.about")}
      command={sh`bixi volume rollback ${name}@${snapshot} --yes`}
      confirm={t("snapshot.roll_back")}
      run={rollBack}
    >
      <TypedConfirmation name={name} />
    </ChangeDialog>
  );
}

export function CloneSnapshot({ name, snapshot }: SnapshotName) {
  const clone = useSignal(`${name}-copy`);
  async function create() {
    await admin("POST /v1/volumes/clone", { from: name, snapshot, name: clone.value });
    navigate("volumes", clone.value);
  }
  return (
    <ChangeDialog
      title={t("volumes.new")}
      consequence={t("volumes.new.about")}
      command={sh`bixi volume clone ${name}@${snapshot} ${clone.value}`}
      confirm={t("create")}
      run={create}
    >
      <Field label={t("name")} hint={t("name_rule")} model={clone} pattern={VOLUME_PATTERN} />
    </ChangeDialog>
  );
}

export function DeleteSnapshot({ name, snapshot }: SnapshotName) {
  const target = { name: `${name}@${snapshot}` };
  return (
    <ChangeDialog
      title={t("delete_named", target)}
      consequence={t("irreversible")}
      command={sh`bixi volume delete ${target.name} --yes`}
      confirm={t("delete")}
      run={() => admin("POST /v1/volumes/delete", target)}
    />
  );
}
