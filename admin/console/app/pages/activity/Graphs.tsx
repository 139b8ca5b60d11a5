// How busy this server was in the last hours, and how the cluster has filled in the last days.

import type { History, Service } from "../../api/types";
import { Bars } from "../../components/Bars";
import { Section } from "../../components/Heading";
import { useAdmin } from "../../state/query";
import { bytes, count, date, time } from "../../text/format";
import { t } from "../../text/sentences";

const DAY_MS = 86_400_000;

export function Graphs() {
  const history = useAdmin("GET /v1/history", undefined, 30_000).data;
  if (!history) return null;
  const busy = (["s3", "volumes", "files"] as const).filter((service) =>
    history.steps.some((step) => step[service].requests),
  );
  return (
    <Section title={t("graphs")}>
      <div class="columns wide">
        {busy.map((service) => (
          <Throughput key={service} history={history} service={service} />
        ))}
        <Bars
          title={t("graphs.fill")}
          points={history.days.map((day) => ({ atMs: day.at_ms, value: day.stored_bytes }))}
          stepMs={DAY_MS}
          writeValue={bytes}
          writeMoment={date}
        />
      </div>
      <small>{t("graphs.about")}</small>
    </Section>
  );
}

function Throughput({ history, service }: { history: History; service: Service }) {
  return (
    <Bars
      title={t("graphs.requests", { service: t(`service.${service}`) })}
      points={history.steps.map((step) => ({ atMs: step.at_ms, value: step[service].per_second }))}
      stepMs={history.step_ms}
      writeValue={(rate) => (rate && rate < 0.1 ? "< 0.1" : count(rate))}
      writeMoment={time}
    />
  );
}
