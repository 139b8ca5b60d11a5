import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import { keepsVersions, s3, type ObjectName } from "../../api/s3";
import { Command } from "../../components/Command";
import { ChangeDialog, InfoDialog } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Choice, Field } from "../../components/Fields";
import { Name, Prose } from "../../components/Text";
import { s3Url } from "../../state/connection";
import { useQuery } from "../../state/query";
import { navigate } from "../../state/route";
import { awsS3 } from "../../text/aws";
import { duration } from "../../text/format";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";
import type { Folder } from "./Breadcrumbs";

const LIFETIMES_S = [3600, 86_400, 604_800];

export function ShareObject({ object: { bucket, key } }: { object: ObjectName }) {
  const lifetime = useSignal("86400");
  const wanted = { endpoint: s3Url(), bucket, key, seconds: Number(lifetime.value) };
  const link = useQuery(wanted, () => admin<{ url: string; expires_ms: number }>("POST /console/link", wanted));
  const isLocal = /^(127\.|localhost$|\[::1\]$)/.test(new URL(wanted.endpoint).hostname);
  return (
    <InfoDialog title={t("share.title")}>
      <Name of={key} />
      <Choice
        label={t("share.lifetime")}
        model={lifetime}
        options={LIFETIMES_S.map((seconds) => [String(seconds), duration(seconds)])}
      />
      <Loaded query={link}>
        {(made) => (
          <>
            <p>{t("share.about", made)}</p>
            <Command line={made.url} />
          </>
        )}
      </Loaded>
      {isLocal && (
        <p class="care">
          <Prose of={t("share.local")} />
        </p>
      )}
      <Command
        label={t("as_command")}
        line={sh`aws --endpoint-url ${wanted.endpoint} s3 presign ${`s3://${bucket}/${key}`} --expires-in ${wanted.seconds}`}
      />
    </InfoDialog>
  );
}

/** In S3 a folder is an empty object whose key ends with a slash. */
export function NewFolder({ bucket, prefix }: Folder) {
  const name = useSignal("");
  const folder = { bucket, key: `${prefix}${name.value || "NAME"}/` };
  async function create() {
    await s3("PUT", folder);
    navigate("objects", bucket, folder.key);
  }
  return (
    <ChangeDialog
      title={t("folder.new")}
      consequence={t("folder.new.about")}
      command={awsS3("put-object", folder)}
      confirm={t("create")}
      run={create}
    >
      <Field label={t("name")} hint={t("folder.rule")} model={name} pattern="[^\/]+" />
    </ChangeDialog>
  );
}

export function useDeletionConsequence(bucket: string): string {
  return useQuery(bucket, () => keepsVersions(bucket)).data ? t("objects.delete_versioned") : t("irreversible");
}

export function DeleteObject({ object }: { object: ObjectName }) {
  return (
    <ChangeDialog
      title={t("objects.delete")}
      consequence={useDeletionConsequence(object.bucket)}
      command={sh`bixi object rm ${`s3://${object.bucket}/${object.key}`}`}
      confirm={t("delete")}
      run={() => s3("DELETE", object)}
    >
      <Name of={object.key} />
    </ChangeDialog>
  );
}
