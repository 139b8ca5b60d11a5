import type { Space } from "../../api/types";
import { Table } from "../../components/Table";
import { bytes } from "../../text/format";
import { t } from "../../text/sentences";

const PARTS = [
  "live",
  "redundancy",
  "dead",
  "open",
  "snapshot",
  "trash",
  "overhead",
  "metadata",
  "reserve",
  "other",
  "free",
  "total",
] as const;

/** The raw bytes of the disks, by what they hold. */
export function SpaceTable({ space }: { space: Space }) {
  return (
    <details>
      <summary>{t("space.title")}</summary>
      <Table
        rows={[...PARTS]}
        rowKey={String}
        columns={[
          { title: t("space.part"), cell: (part) => t(`space.${part}`) },
          { title: t("space.raw"), kind: "number", cell: (part) => bytes(space[`${part}_bytes`]) },
        ]}
      />
    </details>
  );
}
