import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Tree } from "../../api/types";
import { Command } from "../../components/Command";
import { ChangeDialog, InfoDialog } from "../../components/Dialog";
import { Choice, Field } from "../../components/Fields";
import { announce } from "../../components/Toast";
import { navigate } from "../../state/route";
import { GIB, past, printable } from "../../text/format";
import { BUCKET_PATTERN } from "../../text/names";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

export function NewTree() {
  const name = useSignal("");
  async function create() {
    await admin("POST /v1/trees", { bucket: name.value });
    navigate("files");
  }
  return (
    <ChangeDialog
      title={t("files.new")}
      consequence={t("files.new.about")}
      command={sh`bixi bucket create ${name.value || "NAME"} --kind tree`}
      confirm={t("create")}
      run={create}
    >
      <Field label={t("name")} hint={t("bucket_rule")} model={name} pattern={BUCKET_PATTERN} />
    </ChangeDialog>
  );
}

export function SetLimit({ bucket, quota_bytes }: Tree) {
  const gib = useSignal(String(quota_bytes / GIB));
  const bytes = Math.ceil(Number(gib.value) * GIB);
  return (
    <ChangeDialog
      title={t("files.limit")}
      consequence={t("files.limit.about")}
      command={sh`bixi fs quota ${bucket} --bytes ${bytes % GIB ? bytes : `${bytes / GIB}G`}`}
      confirm={t("save")}
      run={() => admin("POST /v1/trees/quota", { bucket, bytes })}
    >
      <Field label={t("size_gib")} hint={t("files.limit.hint")} model={gib} type="number" min={0} step="any" />
    </ChangeDialog>
  );
}

export function RestoreFiles({ bucket, snapshots }: Tree) {
  const typed = useSignal("");
  const snapshot = useSignal(snapshots.at(-1)?.name ?? "");
  const path = typed.value.replace(/^\/+|\/+$/g, "");
  async function restore() {
    await admin("POST /v1/trees/restore", { bucket, snapshot: snapshot.value, path });
    announce(t("snapshot.restored", { name: path, snapshot: snapshot.value }));
  }
  if (!snapshots.length) {
    return (
      <InfoDialog title={t("files.restore")}>
        <p>{t("files.no_snapshot")}</p>
        <Command line={sh`bixi fs snapshots ${bucket} --every 1h --keep 24`} />
      </InfoDialog>
    );
  }
  return (
    <ChangeDialog
      title={t("files.restore")}
      consequence={t("files.restore.about")}
      command={sh`bixi fs restore ${`${bucket}/${path || "PATH"}`} --from=${snapshot.value}`}
      confirm={t("bring_back")}
      run={restore}
    >
      <Field label={t("files.path")} hint={t("files.path.hint", { bucket })} model={typed} />
      <Choice
        label={t("files.from")}
        model={snapshot}
        options={snapshots
          .toReversed()
          .map(({ name, created_ms }) => [name, `${printable(name)} · ${past(created_ms)}`])}
      />
    </ChangeDialog>
  );
}
