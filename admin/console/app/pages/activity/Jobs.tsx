import type { Job } from "../../api/types";
import { Loaded } from "../../components/Failure";
import { Section } from "../../components/Heading";
import { JobBar } from "../../components/JobBar";
import { Table, type Column } from "../../components/Table";
import { Name } from "../../components/Text";
import { useAdmin } from "../../state/query";
import { hasSentence, t } from "../../text/sentences";

const POLL_MS = 3000;

/** The long jobs of all features that have not ended. */
export function Jobs() {
  const query = useAdmin("GET /v1/jobs", undefined, POLL_MS);
  const columns: Column<Job>[] = [
    { title: t("backups.job"), cell: ({ type }) => (hasSentence(`jobs.type.${type}`) ? t(`jobs.type.${type}`) : "–") },
    { title: t("jobs.name"), cell: (job) => <Name of={job.name} /> },
    { title: t("jobs.other"), kind: "optional", cell: (job) => <Name of={job.other ?? "–"} /> },
    { title: t("backups.state"), cell: (job) => (job.waiting ? t("backups.waits") : <JobBar {...job.progress} />) },
  ];
  return (
    <Loaded query={query}>
      {({ jobs }) => (
        <>
          {jobs.length > 0 && (
            <Section title={t("jobs")}>
              <Table rows={jobs} rowKey={(job) => jobs.indexOf(job)} columns={columns} />
            </Section>
          )}
        </>
      )}
    </Loaded>
  );
}
