import type { ComponentChildren } from "preact";
import { href } from "../state/route";
import { t } from "../text/sentences";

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

/** The title of a page below one of the menu. */
export function Subheading({ page, title, children }: HeadingProps & { page: string }) {
  return (
    <Heading
      title={
        <>
          <a href={href(page)}>{t(`page.${page}`)}</a>
          <span class="crumb">{title}</span>
        </>
      }
    >
      {children}
    </Heading>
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
