// The machines as pages may show them.
//
// Invariant: a machine or disk is shown as working only if the latest answer says that its machine answers, and as
// down only once it has had its time to answer.

import type { Disk, Machine } from "../../api/types";
import { silentSince } from "../../state/connection";
import { useAdmin, type Query } from "../../state/query";
import { isDown, isPending } from "./disk";

const POLL_MS = 2000;

export function useMachines(): Query<Machine[]> {
  const { data, error } = useAdmin("GET /v1/machines", undefined, POLL_MS);
  const isOutdated = Boolean(error ?? silentSince.value);
  const truthful = (machine: Machine): Machine => {
    if (isOff(machine)) return { ...machine, level: "trouble", disks: withState(machine.disks, "silent") };
    const disks = machine.disks.map((disk): Disk => (isPending(disk) ? { ...disk, state: "other" } : disk));
    if (!isOutdated) return { ...machine, disks };
    const sentence = { code: "answer.unknown", text: "" };
    const if_it_fails = { level: "unknown" as const, sentence, details: [] };
    return { ...machine, level: "unknown", if_it_fails, disks: withState(disks, "other") };
  };
  return { data: data?.machines.map(truthful), error };
}

function isOff({ answering, awaited }: Machine): boolean {
  return !answering && !awaited;
}

function withState(disks: Disk[], state: Disk["state"]): Disk[] {
  return disks.map((disk) => (isDown(disk) ? disk : { ...disk, state }));
}
