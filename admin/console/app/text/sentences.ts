// The catalog of sentences, which the server shares with the command line. The console's own begin with `ui.`.

import type { Sentence } from "../api/types";
import { language } from "../state/preferences";
import { format } from "./format";

const catalog: Record<string, { en: string; zh: string }> = {};

export async function loadSentences() {
  Object.assign(catalog, await (await fetch("/console/sentences.json")).json());
}

/** A sentence of the server in the reader's language. One that the catalog lacks stays English. */
export function say({ code, values = {}, text }: Sentence): string {
  const fill = (_: string, name: string, kind = "text") =>
    kind === "sentence" ? say(values[name] as Sentence) : format(kind, values[name]);
  return catalog[code]?.[language.value].replace(/\{(\w+)(?::([^}]+))?\}/g, fill) ?? text;
}

/** One of the console's own sentences. */
export function t(key: string, values?: Record<string, unknown>): string {
  return say({ code: `ui.${key}`, values, text: key });
}

export function hasSentence(key: string): boolean {
  return `ui.${key}` in catalog;
}
