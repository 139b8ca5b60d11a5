// The machines and disks about which the user asks "what if".

import type { Disk, Machine } from "../../api/types";

export interface Selection {
  nodes: string[];
  disks: number[];
}

export const NOTHING: Selection = { nodes: [], disks: [] };

export function toggleMachine({ nodes, disks }: Selection, machine: Machine): Selection {
  return {
    nodes: toggle(nodes, machine.name),
    disks: disks.filter((id) => !machine.disks.some(({ disk }) => disk === id)),
  };
}

export function toggleDisk({ nodes, disks }: Selection, disk: Disk): Selection {
  return { nodes: nodes.filter((name) => name !== disk.node), disks: toggle(disks, disk.disk) };
}

function toggle<T>(items: T[], item: T): T[] {
  return items.includes(item) ? items.filter((other) => other !== item) : [...items, item];
}
