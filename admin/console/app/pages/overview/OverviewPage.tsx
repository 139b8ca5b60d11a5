import type { Overview, Service } from "../../api/types";
import { Heading, Section } from "../../components/Heading";
import { Table } from "../../components/Table";
import { overview } from "../../state/connection";
import { useAdmin } from "../../state/query";
import { href } from "../../state/route";
import { count, latency } from "../../text/format";
import { t } from "../../text/sentences";
import { EventList } from "../activity/EventList";
import { AddDisksButton } from "../machines/AddHardware";
import { Rack } from "../machines/Rack";
import { useMachines } from "../machines/useMachines";
import { Findings, FindingsSummary } from "./Findings";
import { FirstSteps } from "./FirstSteps";
import { LatencyChart } from "./LatencyChart";
import { Question } from "./Question";
import { RoomChart } from "./RoomChart";
import { SpaceTable } from "./SpaceTable";

export function OverviewPage() {
  const now = overview.value;
  const machines = useMachines().data;
  const history = useAdmin("GET /v1/history", undefined, 30_000).data;
  const events = useAdmin("POST /v1/events", { limit: 4 }).data?.events ?? [];
  const isEmpty = now && !now.used && !now.stale_since_ms;
  return (
    <>
      <Heading title={isEmpty ? t("first.title") : t("page.overview")}>
        {now && <small>{t("overview.as_of", { ...now.safety, at: now.stale_since_ms ?? now.now_ms })}</small>}
      </Heading>
      {now && <FindingsSummary findings={now.findings} />}
      {isEmpty && <FirstSteps />}
      <Question text={t("overview.safe")} answer={now?.safe} figure={machines && <Rack machines={machines} />}>
        {machines?.flatMap((machine) => machine.disks).length === 1 && <AddDisksButton />}
      </Question>
      <Question
        text={t("overview.fast")}
        answer={now?.fast}
        figure={now && history && <LatencyChart history={history} nowMs={now.now_ms} />}
      >
        {now && <RateTable rates={now.rates} />}
      </Question>
      <Question
        text={t("overview.full")}
        answer={now?.full}
        figure={now?.used && history && <RoomChart history={history} now={now} />}
      >
        {now?.space && <SpaceTable space={now.space} />}
      </Question>
      {now?.site && <Question text={t("overview.site")} answer={now.site} />}
      {now && <Findings findings={now.findings} machines={machines ?? []} />}
      {events.length > 0 && (
        <Section title={t("overview.recent")} tools={<a href={href("activity")}>{t("overview.all_activity")}</a>}>
          <EventList events={events} />
        </Section>
      )}
    </>
  );
}

/** The services that had requests in the last minute. */
function RateTable({ rates }: Pick<Overview, "rates">) {
  const busy = (["s3", "volumes", "files"] as Service[]).filter((service) => rates[service].requests > 0);
  if (!busy.length) return null;
  return (
    <Table
      rows={busy}
      rowKey={String}
      columns={[
        { title: t("rate.minute"), cell: (service) => t(`service.${service}`) },
        {
          title: t("rate.per_second"),
          kind: "number",
          cell: (service) => (rates[service].per_second < 0.1 ? "< 0.1" : count(rates[service].per_second)),
        },
        { title: t("rate.p50"), kind: "number", cell: (service) => latency(rates[service].p50_us) },
        { title: t("rate.p99"), kind: "number", cell: (service) => latency(rates[service].p99_us) },
      ]}
    />
  );
}
