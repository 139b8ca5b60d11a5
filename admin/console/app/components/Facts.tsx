import type { ComponentChildren } from "preact";

export type Fact = [label: ComponentChildren, value: ComponentChildren];

/** Labels with their values beside them. */
export function Facts({ of }: { of: Fact[] }) {
  return (
    <dl class="facts">
      {of.map(([label, value]) => (
        <>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </>
      ))}
    </dl>
  );
}
