import type { Level, Sentence } from "../api/types";
import { printable } from "../text/format";
import { say, t } from "../text/sentences";

/** A short first clause, such as "Yes," or "A little slower:". */
const OPENING = /^(.{2,3}[,，](?!\d)|[\w ]{2,24}[.:](?= )|.{2,8}?[。：])/;

/** A name that a user chose. It cannot change the direction of the text around it. */
export function Name({ of }: { of: string }) {
  return (
    <bdi class="name" dir="ltr" translate={false}>
      {printable(of)}
    </bdi>
  );
}

/** A sentence whose commands stand in backticks. */
export function Prose({ of }: { of: Sentence | string }) {
  const pieces = (typeof of === "string" ? of : say(of)).split("`");
  return <>{pieces.map((piece, index) => (index % 2 ? <code>{piece}</code> : piece))}</>;
}

/** An answer in large type. Its opening has the colour of its level. */
export function Verdict({ level, text }: { level: Level; text: string }) {
  const opening = OPENING.exec(text)?.[0] ?? "";
  return (
    <p class="verdict">
      <span class={level}>{opening}</span>
      <Prose of={text.slice(opening.length)} />
    </p>
  );
}

/** Each level has a shape as well as a colour. */
export function Mark({ level }: { level: Level }) {
  return (
    <svg class={`mark ${level}`} viewBox="0 0 16 16" role="img" aria-label={t(`level.${level}`)}>
      {level === "trouble" ? <path d="M3 3 13 13M13 3 3 13" /> : <circle cx="8" cy="8" r="6" />}
      {level === "care" && <path d="M8 2a6 6 0 0 1 0 12z" />}
    </svg>
  );
}
