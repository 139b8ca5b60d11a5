import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Machine } from "../../api/types";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { Choice, TypedConfirmation } from "../../components/Fields";
import { Section } from "../../components/Heading";
import { Prose } from "../../components/Text";
import { useAdmin } from "../../state/query";
import { redundancyOptions, shapeOf } from "../../text/redundancy";
import { t } from "../../text/sentences";
import { flags, sh } from "../../text/shell";
import { takesData } from "./disk";

export function Redundancy({ machines }: { machines: Machine[] }) {
  const policy = useAdmin("GET /v1/status").data?.redundancy;
  if (!policy) return null;
  const inUse = machines.flatMap(({ disks }) => disks).filter(takesData);
  const tools = (
    <DialogButton label={t("access.change")}>
      <SetRedundancy present={policy} diskCount={inUse.length} />
    </DialogButton>
  );
  return (
    <Section title={t("redundancy")} tools={tools}>
      <p>
        <Prose of={t("redundancy.now", { policy, ...shapeOf(policy) })} />
      </p>
    </Section>
  );
}

function SetRedundancy({ present, diskCount }: { present: string; diskCount: number }) {
  const policy = useSignal(present);
  const isWeaker = shapeOf(policy.value).losses < shapeOf(present).losses;
  const options = redundancyOptions(present).filter(([one]) => one === present || shapeOf(one).disks <= diskCount);
  return (
    <ChangeDialog
      title={t("redundancy")}
      consequence={t("redundancy.about")}
      command={sh`bixi cluster set-redundancy ${policy.value}` + flags({ yes: isWeaker })}
      confirm={t("save")}
      run={() => admin("POST /v1/cluster/redundancy", { policy: policy.value })}
    >
      <Choice label={t("redundancy.new")} model={policy} options={options} />
      <small>
        <Prose of={t("redundancy.hint")} />
      </small>
      {isWeaker && (
        <>
          <p class="care">{t("redundancy.weaker")}</p>
          <TypedConfirmation name={policy.value} />
        </>
      )}
    </ChangeDialog>
  );
}
