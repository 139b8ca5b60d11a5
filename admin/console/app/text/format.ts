// How values are written. lib/i18n/src/format.rs has the same rules; lib/i18n/examples.json holds both to them.

import { language } from "../state/preferences";

export const GIB = 2 ** 30;
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
const SECOND = [1, "second", "秒"] as const;
const TIME_UNITS = [
  [86_400, "day", "天"],
  [3600, "hour", "小时"],
  [60, "minute", "分钟"],
] as const;
const NUMERIC: Record<string, (value: number) => string> = {
  count,
  bytes,
  percent,
  latency,
  duration,
  time,
  date,
  month,
};

/** Writes a value as a placeholder's kind asks. */
export function format(kind: string, value: unknown): string {
  if (kind.startsWith("plural:")) {
    const [one = "", other = ""] = kind.slice("plural:".length).split("|");
    return (Array.isArray(value) ? value.length : value) === 1 ? one : other;
  }
  if (Array.isArray(value)) return list(value.map(String));
  return NUMERIC[kind]?.(Number(value)) ?? printable(String(value));
}

/** Replaces the characters that break lines or change the direction of text. */
export function printable(text: string): string {
  return text.replace(/[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, "\ufffd");
}

export function count(value: number): string {
  return (value < 10 ? Math.round(value * 10) / 10 : Math.round(value)).toLocaleString("en");
}

export function bytes(value: number): string {
  const power = Math.floor(Math.log2(Math.max(value, 1)) / 10);
  return `${count(value / 1024 ** power)} ${BYTE_UNITS[power]}`;
}

export function percent(share: number): string {
  return `${Math.floor(share * 100 + 1e-9)}%`;
}

export function latency(us: number | null): string {
  if (us === null) return "–";
  return us < 1e6 ? `${count(Math.max(us / 1e3, 0.1))} ${pick("ms", "毫秒")}` : `${count(us / 1e6)} ${pick("s", "秒")}`;
}

export function duration(seconds: number): string {
  const [size, english, chinese] = TIME_UNITS.find((unit) => seconds >= 2 * unit[0]) ?? SECOND;
  const amount = Math.round(seconds / size);
  return `${count(amount)} ${pick(amount === 1 ? english : `${english}s`, chinese)}`;
}

export function time(unixMs: number): string {
  const moment = new Date(unixMs);
  const clock = moment.toTimeString().slice(0, 5);
  const isToday = moment.toDateString() === new Date().toDateString();
  return isToday ? clock : `${calendar(unixMs, { day: "numeric" })} ${clock}`;
}

export function date(unixMs: number): string {
  return calendar(unixMs, { day: "numeric", year: "numeric" });
}

export function month(unixMs: number): string {
  return calendar(unixMs, { year: "numeric" });
}

/** A past moment: its time within this year, else its date. */
export function past(unixMs: number): string {
  return new Date(unixMs).getFullYear() === new Date().getFullYear() ? time(unixMs) : date(unixMs);
}

export function list(texts: string[]): string {
  const items = texts.map(printable);
  const last = items.pop() ?? "";
  return items.length ? items.join(pick(", ", "、")) + pick(" and ", " 和 ") + last : last;
}

function calendar(unixMs: number, fields: Intl.DateTimeFormatOptions): string {
  return new Date(unixMs).toLocaleDateString(pick("en-GB", "zh-CN"), { month: "long", ...fields });
}

function pick(english: string, chinese: string): string {
  return language.value === "zh" ? chinese : english;
}
