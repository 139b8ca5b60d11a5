// Command lines that are safe to paste, whatever the names in them contain.

import { printable } from "./format";

/** A template tag that quotes each value as one word. */
export function sh(parts: TemplateStringsArray, ...values: (string | number)[]): string {
  return String.raw({ raw: parts }, ...values.map((value) => quote(String(value))));
}

/** Joins commands so that each runs only if the one before succeeded. */
export function chain(...commands: (string | false | undefined)[]): string {
  return commands.filter(Boolean).join(" &&\n");
}

/** The flags that are set, each with a space before it. */
export function flags(values: Record<string, string | boolean>): string {
  const given = Object.entries(values).filter(([, value]) => value);
  return given.map(([flag, value]) => (typeof value === "string" ? sh` --${flag} ${value}` : ` --${flag}`)).join("");
}

function quote(word: string): string {
  if (/^[\w@%+:,./-]+$/.test(word)) return word;
  if (printable(word) === word) return `'${word.replaceAll("'", "'\\''")}'`;
  // A terminal would act on control characters, so they are spelled out byte by byte.
  const spell = (text: string) =>
    [...new TextEncoder().encode(text)].map((byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
  return `$'${word.replace(/[^\w ./:-]+/g, spell)}'`;
}
