import type { ComponentChildren } from "preact";

interface HeadingProps {
  title: ComponentChildren;
  children?: ComponentChildren;
}

/** A page's title, with its tools beside it. */
export function Heading({ title, children }: HeadingProps) {
  return (
    <div class="heading row spread">
      <h1>{title}</h1>
      <div class="row">{children}</div>
    </div>
  );
}

export function Section({ title, tools, children }: HeadingProps & { tools?: ComponentChildren }) {
  return (
    <section class="section stack">
      <div class="row spread">
        <h2>{title}</h2>
        {tools && <div class="row">{tools}</div>}
      </div>
      {children}
    </section>
  );
}
