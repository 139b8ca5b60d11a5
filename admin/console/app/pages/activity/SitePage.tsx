import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { DrillOutcome, Site } from "../../api/types";
import { Command } from "../../components/Command";
import { ChangeDialog, DialogButton, InfoDialog } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Field } from "../../components/Fields";
import { Section, Subheading } from "../../components/Heading";
import { Table } from "../../components/Table";
import { Name, Prose } from "../../components/Text";
import { useAdmin } from "../../state/query";
import { t } from "../../text/sentences";
import { flags, sh } from "../../text/shell";

/** The pair of sites, and the drill of a standby. */
export function SitePage() {
  const query = useAdmin("GET /v1/site", undefined, 2000);
  return (
    <>
      <Subheading page="activity" title={t("site")} />
      <Loaded query={query}>
        {(site) =>
          site.peer || site.datasets.length ? (
            <>
              {site.summary.map((sentence) => (
                <p>
                  <Prose of={sentence} />
                </p>
              ))}
              <Drill {...site} />
            </>
          ) : (
            <p class="empty">
              <Prose of={t("site.none")} />
            </p>
          )
        }
      </Loaded>
    </>
  );
}

function Drill({ drill, datasets }: Site) {
  const isStandby = datasets.some(({ role }) => role === "standby");
  const stop = (
    <DialogButton label={t("drill.stop")}>
      <ChangeDialog
        title={t("drill.stop")}
        consequence={t("drill.stop.about")}
        command="bixi site drill stop"
        confirm={t("drill.stop")}
        run={() => admin("POST /v1/site/drill/stop", {})}
      />
    </DialogButton>
  );
  const start = (
    <DialogButton writes look="primary" label={t("drill.start")}>
      <StartDrill />
    </DialogButton>
  );
  return (
    <Section title={t("drill")} tools={drill ? stop : isStandby && start}>
      <p class="soft">
        {t("drill.about")} {!isStandby && t("drill.elsewhere")}
      </p>
      {drill && <p>{t("drill.running", drill)}</p>}
      {drill?.s3_address && <Command label={t("drill.address")} line={drill.s3_address} />}
    </Section>
  );
}

function StartDrill() {
  const names = useSignal("");
  const address = useSignal("");
  const datasets = names.value.split(/[\s,]+/).filter(Boolean);
  async function start() {
    const begun = await admin<{ datasets: DrillOutcome[] }>("POST /v1/site/drill/start", {
      datasets,
      s3_address: address.value || undefined,
    });
    return (
      <InfoDialog title={t("drill")}>
        <Table
          rows={begun.datasets}
          rowKey={(row) => row.id}
          empty={t("identity.none")}
          columns={[
            { title: t("dataset"), cell: (row) => <Name of={row.name} /> },
            {
              title: t("jobs.type.clone"),
              cell: (row) => (
                <span class={row.obstacle ? "trouble" : undefined}>
                  <Name of={row.obstacle ?? row.clone_name ?? "–"} />
                </span>
              ),
            },
          ]}
        />
      </InfoDialog>
    );
  }
  return (
    <ChangeDialog
      title={t("drill.start")}
      consequence={t("drill.start.about")}
      command={
        "bixi site drill start" + datasets.map((name) => sh` ${name}`).join("") + flags({ "s3-addr": address.value })
      }
      confirm={t("disk.drain.begin")}
      run={start}
    >
      <Field label={t("drill.datasets")} hint={t("drill.datasets.hint")} model={names} required={false} />
      <Field label={t("drill.address")} hint={t("drill.address.hint")} model={address} required={false} />
    </ChangeDialog>
  );
}
