import type { Encryption, EncryptionState, Level, NodeEncryption } from "../../api/types";
import { Loaded } from "../../components/Failure";
import { Heading } from "../../components/Heading";
import { Table } from "../../components/Table";
import { Mark, Name } from "../../components/Text";
import { useAdmin } from "../../state/query";
import { t } from "../../text/sentences";
import { Findings, FindingsSummary } from "../overview/Findings";
import { Question } from "../overview/Question";

const LEVELS: Record<EncryptionState, Level> = {
  plain: "note",
  unknown: "unknown",
  declared: "whole",
  encrypted: "whole",
};
const WEAKEST_FIRST = Object.keys(LEVELS);

/** What is encrypted, and who holds the keys. */
export function EncryptionPage() {
  const query = useAdmin("GET /v1/encryption");
  return (
    <>
      <Heading title={t("page.encryption")} />
      <Loaded query={query}>
        {(found) => (
          <div class="encryption stack">
            <FindingsSummary findings={found.findings} />
            <Question text={t("encryption.disks")} answer={found.answers.disks} figure={<Directories {...found} />} />
            <Question text={t("encryption.root_key")} answer={found.answers.root_key} figure={<Keys {...found} />} />
            <Question text={t("encryption.ports")} answer={found.answers.ports} figure={<Ports {...found} />} />
            <Question text={t("encryption.hosts")} answer={found.answers.hosts} />
            <Question text={t("encryption.secrets")} answer={found.answers.secrets} />
            <Findings findings={found.findings} machines={[]} />
          </div>
        )}
      </Loaded>
    </>
  );
}

function Directories({ nodes, backups }: Encryption) {
  const rows = [...nodes, { name: "–", directories: backups }]
    .flatMap(({ name, directories }) => directories.map((directory) => ({ name, ...directory })))
    .sort((one, other) => WEAKEST_FIRST.indexOf(one.state) - WEAKEST_FIRST.indexOf(other.state));
  return (
    <Table
      rows={rows}
      rowKey={(row) => `${row.name} ${row.used_for} ${row.path}`}
      columns={[
        { title: t("encryption.machine"), cell: (row) => <Name of={row.name} /> },
        { title: t("encryption.directory"), cell: (row) => <Name of={row.path} /> },
        { title: t("encryption.used_for"), kind: "optional", cell: (row) => t(`encryption.use.${row.used_for}`) },
        {
          title: t("encryption.state"),
          cell: (row) => (
            <span class="state">
              <Mark level={LEVELS[row.state]} />
              {t(`encryption.state.${row.state}`)}
            </span>
          ),
        },
      ]}
    />
  );
}

function Keys({ nodes }: Encryption) {
  const rows = nodes.flatMap(({ name, root_key }) => (root_key ? [{ machine: name, ...root_key }] : []));
  if (!rows.length) return null;
  return (
    <Table
      rows={rows}
      rowKey={(row) => row.machine}
      columns={[
        { title: t("encryption.machine"), cell: (row) => <Name of={row.machine} /> },
        { title: t("encryption.holder"), cell: (row) => t(`encryption.holder.${row.holder}`) },
        {
          title: t("encryption.key_name"),
          cell: (row) =>
            row.name ? <Name of={row.name} /> : <span class="trouble">{t("encryption.key_lacking")}</span>,
        },
      ]}
    />
  );
}

function Ports({ nodes }: Encryption) {
  const rows = nodes.filter(({ ports }) => ports.length);
  if (!rows.length) return null;
  const column = (tls: string) => ({
    title: t(`encryption.tls.${tls}`),
    cell: ({ ports }: NodeEncryption) => (
      <Name of={ports.flatMap((port) => (port.tls === tls ? [port.service] : [])).join(", ") || "–"} />
    ),
  });
  return (
    <Table
      rows={rows}
      rowKey={(row) => row.name}
      columns={[
        { title: t("encryption.machine"), cell: (row) => <Name of={row.name} /> },
        ...["required", "optional", "off"].map(column),
      ]}
    />
  );
}
