import type { Tier } from "../../api/types";
import { Section } from "../../components/Heading";
import { JobBar } from "../../components/JobBar";
import { Table, type Column } from "../../components/Table";
import { Name } from "../../components/Text";
import { bytes } from "../../text/format";
import { t } from "../../text/sentences";

export function Tiers({ tiers }: { tiers: Tier[] }) {
  const columns: Column<Tier>[] = [
    { title: t("replication.remote"), cell: (row) => <Name of={row.remote} /> },
    { title: t("backups.state"), cell: (row) => <TierState {...row} /> },
    { title: t("tiers.stored"), kind: "number", cell: (row) => bytes(row.stored_bytes) },
    { title: t("tiers.to_move"), kind: "number optional", cell: (row) => bytes(row.to_move_bytes) },
    { title: t("tiers.to_fetch"), kind: "number optional", cell: (row) => bytes(row.to_fetch_bytes) },
  ];
  return (
    <Section title={t("tiers")}>
      <Table rows={tiers} rowKey={(row) => row.remote} columns={columns} />
    </Section>
  );
}

function TierState({ problem, searching, stored_bytes, to_move_bytes, to_fetch_bytes, fetched_bytes }: Tier) {
  if (problem) return <Name of={problem} />;
  if (!searching && !to_move_bytes && !to_fetch_bytes) return <>{t("replication.idle")}</>;
  const done = to_move_bytes ? stored_bytes : fetched_bytes;
  const waiting = to_move_bytes || to_fetch_bytes;
  return <JobBar done_bytes={done} total_bytes={waiting ? done + waiting : null} />;
}
