// Redundancies, which are written `copies:N` or `ec:K+M`.

import { t } from "./sentences";

const USUAL = ["copies:1", "copies:2", "copies:3", "ec:2+1", "ec:2+2", "ec:4+2", "ec:6+3", "ec:8+3"];

/** How many disks it needs, how many of them may be lost, and the raw bytes for each stored byte. */
export function shapeOf(policy: string) {
  const [first = 1, parity] = policy.match(/\d+/g)?.map(Number) ?? [];
  const disks = first + (parity ?? 0);
  const losses = parity ?? first - 1;
  return { disks, losses, cost: disks / (disks - losses) };
}

/** The usual redundancies and the present one, as choices. */
export function redundancyOptions(...present: string[]): [string, string][] {
  return [...new Set([...USUAL, ...present])].map((policy) => [
    policy,
    t("redundancy.option", { policy, ...shapeOf(policy) }),
  ]);
}
