import type { BucketReplication } from "../../api/types";
import { Command } from "../../components/Command";
import { Section } from "../../components/Heading";
import { JobBar } from "../../components/JobBar";
import { Table, type Column } from "../../components/Table";
import { Name } from "../../components/Text";
import { count } from "../../text/format";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

export function Replication({ buckets }: { buckets: BucketReplication[] }) {
  const columns: Column<BucketReplication>[] = [
    { title: t("replication.bucket"), cell: (row) => <Name of={row.bucket} /> },
    { title: t("replication.remote"), kind: "optional", cell: (row) => <Name of={row.remote} /> },
    { title: t("backups.state"), cell: (row) => <StreamState {...row} /> },
    { title: t("replication.failed"), kind: "number", cell: (row) => count(row.failed_count) },
  ];
  const failing = buckets.find((row) => row.failed_count > 0);
  return (
    <Section title={t("replication")}>
      <Table rows={buckets} rowKey={(row) => `${row.remote}/${row.bucket}`} columns={columns} />
      {failing && <Command line={sh`bixi remote failed ${failing.remote} ${failing.bucket}`} />}
    </Section>
  );
}

function StreamState({ state, problem, lag_ms, done_bytes, total_bytes }: BucketReplication) {
  if (state === "in_trash") return <>{t("replication.in_trash")}</>;
  if (state === "standby") return <>{t("replication.standby")}</>;
  if (problem) return <Name of={problem} />;
  if (total_bytes) return <JobBar done_bytes={done_bytes} total_bytes={total_bytes} />;
  return <>{state === "idle" ? t("replication.idle") : t("replication.sending", { lag: lag_ms / 1000 })}</>;
}
