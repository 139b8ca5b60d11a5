// The catalog of sentences, which the server shares with the command line. The console's own begin with `ui.`.

import { signal } from "@preact/signals";
import type { Sentence } from "../api/types";
import { language } from "../state/preferences";
import { format } from "./format";

const catalog = signal<Record<string, string>>({});

/** Only the reader's language is loaded. The choice is kept at once, since the page may be left before it arrives. */
export async function loadSentences(wanted = language.value) {
  language.value = wanted;
  const loaded = (await (await fetch(`/console/sentences.${wanted}.json`)).json()) as Record<string, string>;
  if (language.value === wanted) catalog.value = loaded;
}

/** A sentence of the server in the reader's language. One that the catalog lacks stays English. */
export function say({ code, values = {}, text }: Sentence): string {
  const fill = (_: string, name: string, kind = "text") =>
    kind === "sentence" ? say(values[name] as Sentence) : format(kind, values[name]);
  return catalog.value[code]?.replace(/\{(\w+)(?::([^}]+))?\}/g, fill) ?? text;
}

/** One of the console's own sentences. */
export function t(key: string, values?: Record<string, unknown>): string {
  return say({ code: `ui.${key}`, values, text: key });
}

export function hasSentence(key: string): boolean {
  return `ui.${key}` in catalog.value;
}
