import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { RemoteBackups } from "../../api/types";
import { ChangeDialog, InfoDialog } from "../../components/Dialog";
import { CertificatesField, Choice, Field, MoreFields, SecretField, Switch } from "../../components/Fields";
import { Prose } from "../../components/Text";
import { t } from "../../text/sentences";
import { flags, sh } from "../../text/shell";

type Remote = RemoteBackups["remote"];

export function AddRemote() {
  const name = useSignal("");
  const url = useSignal("");
  const accessKey = useSignal("");
  const secretKey = useSignal("");
  const region = useSignal("");
  const certificates = useSignal("");
  const isVirtualHosted = useSignal(false);
  const isOnlyRead = useSignal(false);
  async function add() {
    const { probe } = await admin<{ probe?: { has_backups: boolean; versioning: boolean | null } }>(
      "POST /v1/remotes",
      {
        name: name.value,
        url: url.value.trim(),
        virtual_hosted: isVirtualHosted.value,
        read_only: isOnlyRead.value,
        settings: {
          access_key: accessKey.value.trim(),
          secret_key: secretKey.value.trim(),
          region: region.value || undefined,
          ca_pem: certificates.value || undefined,
        },
      },
    );
    return (
      <InfoDialog title={t("remote.added", { name: name.value })}>
        {probe?.has_backups && <p class="care">{t("remote.has_backups")}</p>}
        {!isOnlyRead.value && <p>{probe?.versioning ? t("remote.versioned") : t("remote.unversioned")}</p>}
      </InfoDialog>
    );
  }
  const options = flags({
    "access-key": accessKey.value || "KEY",
    region: region.value,
    "remote-ca-file": certificates.value && "FILE",
    "virtual-hosted": isVirtualHosted.value,
    "read-only": isOnlyRead.value,
  });
  return (
    <ChangeDialog
      title={t("remote.add")}
      consequence={t("remote.add.about")}
      command={sh`bixi remote add ${name.value || "NAME"} ${url.value || "URL"}` + options}
      confirm={t("add")}
      run={add}
    >
      <Field label={t("name")} hint={t("remote.name.hint")} model={name} pattern="[a-z0-9][a-z0-9.\-]*" />
      <Field label={t("address")} hint={t("remote.url.hint")} model={url} type="url" />
      <div class="columns">
        <Field label={t("access_key")} model={accessKey} />
        <SecretField label={t("secret_key")} model={secretKey} />
      </div>
      <MoreFields>
        <Field label={t("remote.region")} model={region} placeholder="us-east-1" required={false} />
        <CertificatesField model={certificates} />
        <Switch label={t("remote.virtual_hosted")} model={isVirtualHosted} />
        <Switch label={t("remote.read_only")} model={isOnlyRead} />
      </MoreFields>
    </ChangeDialog>
  );
}

export function RemoveRemote({ name }: Remote) {
  return (
    <ChangeDialog
      title={t("identity.remove", { name })}
      consequence={t("remote.remove.about")}
      command={sh`bixi remote remove ${name}`}
      confirm={t("disk.remove")}
      run={() => admin("POST /v1/remotes/remove", { name })}
    />
  );
}

/** Moves one of `classes` to the remote. */
export function SendColdData({ remote, classes }: { remote: string; classes: string[] }) {
  const name = useSignal(classes.find((one) => one === "GLACIER_IR") ?? classes[0] ?? "");
  return (
    <ChangeDialog
      title={t("cold.send")}
      consequence={t("cold.send.about")}
      command={sh`bixi class set ${name.value} --remote ${remote}`}
      confirm={t("save")}
      run={() => admin("POST /v1/classes", { name: name.value, remote })}
    >
      <Choice label={t("cold.class")} model={name} options={classes.map((one) => [one, one])} />
      <small>
        <Prose of={t("cold.class.hint")} />
      </small>
    </ChangeDialog>
  );
}

export function FetchColdData({ name }: { name: string }) {
  return (
    <ChangeDialog
      title={t("bring_back")}
      consequence={t("cold.fetch.about")}
      command={sh`bixi class set ${name} --local`}
      confirm={t("bring_back")}
      run={() => admin("POST /v1/classes", { name, local: true })}
    />
  );
}
