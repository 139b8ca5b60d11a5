import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import { keepsVersions, s3, type ObjectName } from "../../api/s3";
import { Command } from "../../components/Command";
import { ChangeDialog, InfoDialog } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Choice } from "../../components/Fields";
import { Name, Prose } from "../../components/Text";
import { s3Url } from "../../state/connection";
import { useQuery } from "../../state/query";
import { duration } from "../../text/format";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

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

export function DeleteObject({ object }: { object: ObjectName }) {
  const isVersioned = useQuery(object.bucket, () => keepsVersions(object.bucket)).data;
  return (
    <ChangeDialog
      title={t("objects.delete")}
      consequence={isVersioned ? t("objects.delete_versioned") : t("irreversible")}
      command={sh`bixi object rm ${`s3://${object.bucket}/${object.key}`}`}
      confirm={t("delete")}
      run={() => s3("DELETE", object)}
    >
      <Name of={object.key} />
    </ChangeDialog>
  );
}
