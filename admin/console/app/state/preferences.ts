// The reader's choices, which the browser keeps.

import { effect, signal } from "@preact/signals";

export const language = preference("language", ["en", "zh"], navigator.language.startsWith("zh") ? "zh" : "en");
export const theme = preference("theme", ["system", "light", "dark"], "system");
export const shortcuts = preference("shortcuts", ["on", "off"], "on");

effect(() => {
  document.documentElement.lang = language.value === "zh" ? "zh-CN" : "en";
  document.documentElement.dataset.theme = theme.value;
});

function preference<T extends string>(name: string, choices: T[], fallback: T) {
  const choice = signal(choices.find((one) => one === localStorage.getItem(name)) ?? fallback);
  choice.subscribe((value) => (value === fallback ? localStorage.removeItem(name) : localStorage.setItem(name, value)));
  return choice;
}
