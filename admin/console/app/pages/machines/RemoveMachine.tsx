// A machine leaves in two steps: its data moves away, and then the cluster forgets it.
//
// Invariant: the console never gives up a machine that answers, or one without which data cannot be read.

import { admin } from "../../api/admin";
import { ApiError } from "../../api/http";
import type { RemovalImpact } from "../../api/types";
import { Command } from "../../components/Command";
import { ChangeDialog, InfoDialog } from "../../components/Dialog";
import { Failure, Loaded, Placeholder } from "../../components/Failure";
import { TypedConfirmation } from "../../components/Fields";
import { Verdict } from "../../components/Text";
import { useAdmin } from "../../state/query";
import { shapeOf } from "../../text/redundancy";
import { t } from "../../text/sentences";
import { flags, sh } from "../../text/shell";
import { takesData } from "./disk";
import { useMachines } from "./useMachines";

/** With fewer machines, the metadata loses its majority with one of them. */
const MACHINES_MIN = 3;

export function DrainMachine({ node, isLeaving }: { node: string; isLeaving?: boolean }) {
  async function drain() {
    await admin("POST /v1/disks/drain", { node, draining: true });
    return isLeaving && <RemoveMachine node={node} />;
  }
  return (
    <ChangeDialog
      title={t("disk.drain")}
      consequence={t("disk.drain.about", { names: [node] })}
      command={sh`bixi node drain ${node}`}
      confirm={t("disk.drain.begin")}
      run={drain}
    >
      {isLeaving && <p>{t("machines.remove.drain_first", { name: node })}</p>}
      <TooFewLeft node={node} />
    </ChangeDialog>
  );
}

/** Follows the machine's state, and shows the step that is due. */
export function RemoveMachine({ node }: { node: string }) {
  const { data, error } = useMachines();
  const machine = data?.find(({ name }) => name === node);
  const title = t("identity.remove", { name: node });
  if (!machine || machine.awaited)
    return <InfoDialog title={title}>{error ? <Failure error={error} /> : <Placeholder />}</InfoDialog>;
  if (!machine.answering) return <Removal key="lost" node={node} lost />;
  if (machine.disks.some(takesData)) return <DrainMachine node={node} isLeaving />;
  if (machine.disks.every(({ state }) => state === "drained" || state === "lost"))
    return <Removal node={node} lost={false} />;
  return (
    <InfoDialog title={title}>
      <p>{t("machines.remove.wait", { name: node })}</p>
      <progress aria-label={t("activity.under_way")} />
      <TooFewLeft node={node} />
    </InfoDialog>
  );
}

function Removal({ node, lost }: { node: string; lost: boolean }) {
  const leaving = { nodes: [node], disks: [] };
  const impact = useAdmin("POST /v1/safe-to-remove", leaving);
  async function remove() {
    const { chunks_lost } = await admin<RemovalImpact>("POST /v1/safe-to-remove", leaving);
    if (lost && chunks_lost) throw new ApiError("WouldLoseData");
    await admin("POST /v1/nodes/remove", { node, lost });
    return (
      <InfoDialog title={t("machines.removed", { name: node })}>
        <p>{t("machines.removed.about")}</p>
        <Command line="bixi cluster rotate-certificates --authority" />
      </InfoDialog>
    );
  }
  return (
    <ChangeDialog
      title={t("identity.remove", { name: node })}
      consequence={lost ? t("machines.remove.lost") : t("machines.remove.about")}
      command={sh`bixi cluster remove ${node}` + flags({ lost, yes: lost })}
      confirm={t("disk.remove")}
      run={remove}
    >
      <Loaded query={impact}>
        {({ safe, reason }) =>
          safe ? (
            <Verdict level="whole" text={t("what_if.safe")} />
          ) : (
            <p class="trouble">
              {t("machines.remove.unsafe")} <span lang="en">{reason}</span>
            </p>
          )
        }
      </Loaded>
      <TooFewLeft node={node} />
      <TypedConfirmation name={node} />
    </ChangeDialog>
  );
}

/** The warning of `bixi node drain`. */
function TooFewLeft({ node }: { node: string }) {
  const policy = useAdmin("GET /v1/status").data?.redundancy;
  const count = useMachines().data?.filter(({ name, disks }) => name !== node && disks.some(takesData)).length;
  if (!policy || count === undefined) return null;
  const { disks, losses } = shapeOf(policy);
  const isFragile = count < MACHINES_MIN || Math.ceil(disks / count) > losses;
  return isFragile ? <p class="care">{t("machines.too_few", { count })}</p> : null;
}
