import type { Disk } from "../../api/types";

export function isDown({ state }: Disk): boolean {
  return state === "silent" || state === "failed" || state === "lost";
}

export function isPending({ state, starting, awaited }: Disk): boolean {
  return state === "silent" && (starting || awaited);
}

export function shareUsed({ total_bytes, available_bytes }: Disk): number {
  return total_bytes ? Math.max(0, 1 - available_bytes / total_bytes) : 0;
}

export function takesData({ draining, state }: Disk): boolean {
  return !draining && state !== "lost";
}
