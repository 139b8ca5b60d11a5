import { admin } from "../api/admin";
import type { Trashed } from "../api/types";
import { time } from "../text/format";
import { t } from "../text/sentences";
import { sh } from "../text/shell";
import { ActionButton } from "./Action";
import { ChangeDialog, DialogButton } from "./Dialog";
import { TypedConfirmation } from "./Fields";
import { Section } from "./Heading";
import { Table } from "./Table";
import { Name } from "./Text";

const ROUTES = { bucket: "POST /v1/trash", volume: "POST /v1/volumes" };

/** Deleted buckets or volumes that can still be brought back. */
export function Trash({ kind, items = [] }: { kind: keyof typeof ROUTES; items?: Trashed[] }) {
  if (!items.length) return null;
  const actions = ({ id, name }: Trashed) => (
    <>
      <ActionButton look="quiet" label={t("bring_back")} run={() => admin(`${ROUTES[kind]}/restore`, { [kind]: id })} />
      <DialogButton look="quiet" label={t("trash.purge")}>
        <ChangeDialog
          title={t("delete_named", { name })}
          consequence={t("irreversible")}
          command={sh`bixi ${kind} purge ${id} --yes`}
          confirm={t("delete")}
          run={() => admin(`${ROUTES[kind]}/purge`, { [kind]: id })}
        >
          <TypedConfirmation name={name} />
        </ChangeDialog>
      </DialogButton>
    </>
  );
  return (
    <Section title={t("trash.title")}>
      <Table
        rows={items}
        rowKey={({ id }) => id}
        columns={[
          { title: t("name"), cell: ({ name }) => <Name of={name} /> },
          { title: t("trash.until"), cell: (item) => time(item.kept_until_ms) },
          { cell: actions },
        ]}
      />
    </Section>
  );
}
