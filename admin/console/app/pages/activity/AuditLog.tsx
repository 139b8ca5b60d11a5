import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { AuditRecord } from "../../api/types";
import { ActionButton } from "../../components/Action";
import { Command } from "../../components/Command";
import { dialog, InfoDialog } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Section } from "../../components/Heading";
import { Pager } from "../../components/Pager";
import { Table, type Column } from "../../components/Table";
import { Name, Prose, Verdict } from "../../components/Text";
import { useAdmin } from "../../state/query";
import { past } from "../../text/format";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

/** The changes and the denied requests in this server's audit log. */
export function AuditLog() {
  const trail = useSignal<number[]>([]);
  const query = useAdmin("POST /v1/audit", { cursor: trail.value.at(-1), limit: 25, changes_only: true }, 15_000);
  const columns: Column<AuditRecord>[] = [
    { title: t("audit.when"), cell: (row) => <span class="soft">{past(Date.parse(row.time))}</span> },
    {
      title: t("audit.who"),
      cell: (row) => (
        <>
          {row.person && (
            <p>
              <Name of={row.person} />
            </p>
          )}
          <Name of={row.account + row.principal.replace(/^[^/]*/, "") || "–"} />
          <small>{row.source}</small>
        </>
      ),
    },
    {
      title: t("audit.what"),
      cell: (row) => (
        <>
          <Name of={row.action} /> {row.details.dry_run?.includes("true") && t("audit.dry_run")}
          <small>
            <Name of={row.resource} />
          </small>
        </>
      ),
    },
    {
      title: t("audit.result"),
      cell: (row) =>
        row.error ? (
          <span class="trouble">
            <Name of={row.error} />
          </span>
        ) : (
          t("audit.done")
        ),
    },
  ];
  return (
    <Section
      title={t("audit.title")}
      tools={query.data?.enabled && <ActionButton label={t("audit.verify")} run={verify} />}
    >
      <Loaded query={query}>
        {({ enabled, records, next_cursor }) =>
          enabled ? (
            <>
              <Table rows={records} rowKey={(row) => row.sequence} columns={columns} empty={t("audit.only_reads")} />
              <Pager trail={trail} next={next_cursor} />
            </>
          ) : (
            <p class="empty">
              <Prose of={t("audit.off")} />
            </p>
          )
        }
      </Loaded>
    </Section>
  );
}

async function verify() {
  const { records, anchor, problems } = await admin<{ records: number; anchor: string; problems: string[] }>(
    "POST /v1/audit/verify",
    {},
  );
  dialog.value = (
    <InfoDialog title={t("audit.verify")}>
      {problems.length ? (
        <>
          <Verdict level="trouble" text={t("audit.damaged")} />
          <Command line={problems.join("\n")} />
        </>
      ) : (
        <>
          <Verdict level="whole" text={t("audit.intact", { records })} />
          <Command label={t("audit.anchor")} line={sh`bixi audit verify --anchor ${anchor}`} />
        </>
      )}
    </InfoDialog>
  );
}
