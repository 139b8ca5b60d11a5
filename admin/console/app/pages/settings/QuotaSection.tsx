import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { BucketUsage } from "../../api/types";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { Field } from "../../components/Fields";
import { Section } from "../../components/Heading";
import { may } from "../../state/connection";
import { useAdmin } from "../../state/query";
import { GIB } from "../../text/format";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

export function QuotaSection({ bucket }: { bucket: string }) {
  const usage = useAdmin("GET /v1/usage").data?.buckets.find((row) => row.bucket === bucket && !row.in_trash);
  if (!usage) return null;
  const values = { ...usage, versions: usage.objects + usage.old_versions };
  const tools = may("POST /v1/quota") && (
    <DialogButton label={t("access.change")}>
      <SetQuota {...usage} />
    </DialogButton>
  );
  return (
    <Section title={t("quota")} tools={tools}>
      <p>
        {usage.quota_bytes ? t("files.usage_limited", values) : t("files.usage", values)}{" "}
        {usage.quota_objects > 0 && t("quota.objects_used", values)}
      </p>
    </Section>
  );
}

function SetQuota({ bucket, quota_bytes, quota_objects }: BucketUsage) {
  const gib = useSignal(String(quota_bytes / GIB));
  const count = useSignal(String(quota_objects));
  const bytes = Math.ceil(Number(gib.value) * GIB);
  const objects = Number(count.value);
  return (
    <ChangeDialog
      title={t("quota")}
      consequence={t("files.limit.about")}
      command={sh`bixi quota set --bucket ${bucket} --bytes ${bytes % GIB ? bytes : `${bytes / GIB}G`} --objects ${objects}`}
      confirm={t("save")}
      run={() => admin("POST /v1/quota", { bucket, bytes, objects })}
    >
      <Field label={t("size_gib")} hint={t("files.limit.hint")} model={gib} type="number" min={0} step="any" />
      <Field label={t("quota.objects")} hint={t("files.limit.hint")} model={count} type="number" min={0} />
    </ChangeDialog>
  );
}
