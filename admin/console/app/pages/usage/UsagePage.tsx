// What an account has stored and transferred over time. The operator sees all accounts, and can open each.

import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Consumption, UsageLine } from "../../api/types";
import { Bars } from "../../components/Bars";
import { Command } from "../../components/Command";
import { Loaded } from "../../components/Failure";
import { Choice } from "../../components/Fields";
import { Heading } from "../../components/Heading";
import { Table, type Column } from "../../components/Table";
import { Name } from "../../components/Text";
import { may, session } from "../../state/connection";
import { useQuery } from "../../state/query";
import { href } from "../../state/route";
import { bytes, count, GIB, time } from "../../text/format";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

const HOUR_MS = 3_600_000;
const AMOUNTS: [name: keyof Consumption, write: (value: number) => string][] = [
  ["byte_hours", (value) => (value && value < GIB / 10 ? "< 0.1" : count(value / GIB))],
  ["requests", count],
  ["bytes_in", bytes],
  ["bytes_out", bytes],
];

export function UsagePage({ path: [named] }: { path: string[] }) {
  const account = named ?? (may("POST /v1/quota") ? undefined : session.value?.account);
  const days = useSignal("2");
  const period_hours = days.value === "2" ? 1 : 24;
  async function load() {
    const fromMs = Date.now() - Number(days.value) * 24 * HOUR_MS;
    return {
      periods: await report(fromMs, { account, period_hours }, (line) => String(line.time_ms)),
      subjects: await report(fromMs, { account, by_resource: Boolean(account) }, subjectOf),
    };
  }
  const query = useQuery([account, days.value], load, period_hours * 60_000);
  const columns: Column<UsageLine>[] = [
    { title: account ? t("name") : t("accounts.account"), cell: (line) => <Subject {...line} /> },
    ...AMOUNTS.map(([name, write]): Column<UsageLine> => ({
      title: t(`usage.${name}`),
      kind: name.startsWith("bytes") ? "number optional" : "number",
      cell: (line) => write(line[name]),
    })),
  ];
  const command = sh`bixi usage report --from ${`${days.value}d`} --output csv`;
  return (
    <>
      <Heading
        title={
          named ? (
            <>
              <a href={href("usage")}>{t("page.usage")}</a>
              <span class="crumb">
                <Name of={named} />
              </span>
            </>
          ) : (
            t("page.usage")
          )
        }
      >
        <Choice
          label={t("usage.period")}
          model={days}
          options={[
            ["2", t("usage.hours")],
            ["31", t("usage.days")],
          ]}
        />
      </Heading>
      <Loaded query={query}>
        {({ periods, subjects }) => (
          <>
            <div class="columns wide">
              {AMOUNTS.map(([name, write]) => (
                <Bars
                  key={name}
                  title={t(`usage.${name}`)}
                  points={periods.map((line) => ({ atMs: line.time_ms ?? 0, value: line[name] }))}
                  stepMs={period_hours * HOUR_MS}
                  writeValue={write}
                  writeMoment={time}
                />
              ))}
            </div>
            <Table rows={subjects} rowKey={subjectOf} columns={columns} empty={t("usage.none")} />
            <small>{t("usage.about")}</small>
            <Command
              label={t("as_command")}
              line={account ? command + sh` --account ${account} --by resource` : command}
            />
          </>
        )}
      </Loaded>
    </>
  );
}

function Subject({ account, kind, resource }: UsageLine) {
  if (!kind)
    return (
      <a href={href("usage", account)}>
        <Name of={account} />
      </a>
    );
  return resource ? (
    <>
      <Name of={resource} /> <small>{t(kind)}</small>
    </>
  ) : (
    <>{t("usage.other")}</>
  );
}

function subjectOf({ account, kind, resource }: UsageLine): string {
  return [account, kind, resource].join("/");
}

/** Adds up the lines of all pages that have the same key, and sorts them by it. */
async function report(
  fromMs: number | null,
  request: object,
  keyOf: (line: UsageLine) => string,
): Promise<UsageLine[]> {
  const sums = new Map<string, UsageLine>();
  while (fromMs !== null) {
    const page: { lines: UsageLine[]; next_ms: number | null } = await admin("POST /v1/usage/report", {
      ...request,
      from_ms: fromMs,
    });
    for (const line of page.lines) {
      for (const [name] of AMOUNTS) line[name] += sums.get(keyOf(line))?.[name] ?? 0;
      sums.set(keyOf(line), line);
    }
    fromMs = page.next_ms;
  }
  return [...sums.values()].sort((one, other) => keyOf(one).localeCompare(keyOf(other)));
}
