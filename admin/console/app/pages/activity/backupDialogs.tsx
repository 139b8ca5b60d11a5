import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import { ApiError } from "../../api/http";
import type { KeepRules, RemoteBackups } from "../../api/types";
import { ChangeDialog } from "../../components/Dialog";
import { Field, SecretField } from "../../components/Fields";
import { periodArgument, PeriodChoice } from "../../components/PeriodChoice";
import { t } from "../../text/sentences";
import { flags, sh } from "../../text/shell";

const DAY_MS = 86_400_000;
const KEPT_AT_FIRST: KeepRules = { days: 7, weeks: 4, months: 12 };

/** The rules and patterns of a plan that the form lacks stay as they are. */
export function SetPlan({ remote: { name: remote }, plan }: RemoteBackups) {
  const stored = plan?.keep ?? KEPT_AT_FIRST;
  const period = useSignal(String(plan?.every_ms ?? DAY_MS));
  const days = useSignal(String(stored.days ?? 0));
  const weeks = useSignal(String(stored.weeks ?? 0));
  const months = useSignal(String(stored.months ?? 0));
  const passphrase = useSignal("");
  const repeated = useSignal("");
  const every_ms = Number(period.value);
  const keep = { ...stored, days: Number(days.value), weeks: Number(weeks.value), months: Number(months.value) };
  async function save() {
    if (passphrase.value !== repeated.value) throw new ApiError("PassphrasesDiffer");
    await admin("POST /v1/backups/plan", { remote, every_ms, keep, passphrase: passphrase.value || undefined });
  }
  return (
    <ChangeDialog
      title={plan ? t("backups.change") : t("backups.begin")}
      consequence={plan ? t("backups.change.about") : t("backups.begin.about")}
      command={sh`bixi backup set ${remote} --every ${periodArgument(every_ms)} --keep ${keepArgument(keep)}`}
      confirm={t("save")}
      run={save}
    >
      <PeriodChoice model={period} storedMs={plan?.every_ms} />
      <div class="columns">
        <Field label={t("backups.keep_days")} model={days} type="number" min={0} />
        <Field label={t("backups.keep_weeks")} model={weeks} type="number" min={0} />
        <Field label={t("backups.keep_months")} model={months} type="number" min={0} />
      </div>
      {!plan && (
        <div class="columns">
          <SecretField label={t("backups.passphrase")} model={passphrase} />
          <SecretField label={t("backups.passphrase_again")} model={repeated} />
        </div>
      )}
    </ChangeDialog>
  );
}

export function StopBackups({ remote }: { remote: string }) {
  return (
    <ChangeDialog
      title={t("backups.stop")}
      consequence={t("backups.stop.about")}
      command={sh`bixi backup stop ${remote}`}
      confirm={t("backups.stop")}
      run={() => admin("POST /v1/backups/stop", { remote })}
    />
  );
}

export function RestoreBackup({ remote: { name: remote }, plan }: RemoteBackups) {
  const name = useSignal("");
  const newName = useSignal("");
  const passphrase = useSignal("");
  const restore = () =>
    admin("POST /v1/backups/restore", {
      remote,
      datasets: [name.value],
      new_name: newName.value || undefined,
      passphrase: passphrase.value || undefined,
    });
  return (
    <ChangeDialog
      title={t("backups.restore")}
      consequence={t("backups.restore.about")}
      command={sh`bixi backup restore ${remote} ${name.value || "NAME"}` + flags({ as: newName.value })}
      confirm={t("disk.drain.begin")}
      run={restore}
    >
      <Field label={t("dataset")} model={name} />
      <Field label={t("backups.new_name")} model={newName} required={false} />
      {!plan && <SecretField label={t("backups.passphrase")} model={passphrase} />}
    </ChangeDialog>
  );
}

function keepArgument(keep: KeepRules): string {
  const rules = Object.entries(keep).filter(([, count]) => count);
  return rules.map(([unit, count]) => `${count}${unit === "last" ? "" : unit[0]}`).join(",") || "1";
}
