import type { ComponentChildren } from "preact";
import { Name } from "../../components/Text";
import { href } from "../../state/route";
import { t } from "../../text/sentences";

export interface Folder {
  bucket: string;
  prefix: string;
}

/** The way to a folder, or with `last` to something in it. */
export function Breadcrumbs({ bucket, prefix, last }: Folder & { last?: ComponentChildren }) {
  const folders = prefix.match(/[^/]*\//g) ?? [];
  return (
    <>
      <a href={href("objects")}>{t("page.objects")}</a>
      {[bucket, ...folders.map((folder) => folder.slice(0, -1) || "/")].map((name, depth) => (
        <span class="crumb">
          {depth === folders.length && !last ? (
            <Name of={name} />
          ) : (
            <a href={href("objects", bucket, folders.slice(0, depth).join(""))}>
              <Name of={name} />
            </a>
          )}
        </span>
      ))}
      {last && <span class="crumb">{last}</span>}
    </>
  );
}
