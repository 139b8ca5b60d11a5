import { useSignal } from "@preact/signals";
import type { Volume } from "../../api/types";
import { DialogButton } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Filter, matches } from "../../components/Fields";
import { Heading } from "../../components/Heading";
import { Table, type Column } from "../../components/Table";
import { Name } from "../../components/Text";
import { Trash } from "../../components/Trash";
import { useAdmin } from "../../state/query";
import { href } from "../../state/route";
import { bytes, count, past } from "../../text/format";
import { t } from "../../text/sentences";
import { EXPORTS, ExportsLink, ExportsPage } from "../exports/ExportsPage";
import { NewVolume } from "./dialogs";
import { VolumeDetail } from "./VolumeDetail";

export function VolumesPage({ path: [name] }: { path: string[] }) {
  if (name === EXPORTS) return <ExportsPage page="volumes" />;
  return name ? <VolumeDetail name={name} /> : <VolumeList />;
}

function VolumeList() {
  const filter = useSignal("");
  const query = useAdmin("GET /v1/volumes");
  const trash = useAdmin("GET /v1/volumes/trash");
  const columns: Column<Volume>[] = [
    {
      title: t("volume"),
      cell: ({ name, provisioning }) => (
        <>
          <a href={href("volumes", name)}>
            <Name of={name} />
          </a>
          {provisioning?.claim && (
            <small>
              {" "}
              <Name of={provisioning.claim} />
            </small>
          )}
        </>
      ),
    },
    { title: t("used"), kind: "number", cell: (row) => bytes(row.used) },
    { title: t("size"), kind: "number", cell: (row) => bytes(row.size) },
    { title: t("volumes.user"), cell: (row) => <Name of={row.attached_by ?? "–"} /> },
    { title: t("snapshots"), kind: "number optional", cell: (row) => count(row.snapshot_count ?? 0) },
    {
      title: t("volumes.last_snapshot"),
      kind: "number optional",
      cell: (row) => (row.last_snapshot_ms ? past(row.last_snapshot_ms) : "–"),
    },
  ];
  return (
    <>
      <Heading title={t("page.volumes")}>
        <Filter model={filter} />
        <ExportsLink page="volumes" />
        <DialogButton writes look="primary" label={t("volumes.new")}>
          <NewVolume />
        </DialogButton>
      </Heading>
      <Loaded query={query}>
        {({ volumes }) => (
          <Table
            rows={volumes.filter((row) => matches(`${row.name} ${row.provisioning?.claim ?? ""}`, filter))}
            rowKey={(row) => row.name}
            columns={columns}
            empty={volumes.length ? undefined : t("volumes.none")}
          />
        )}
      </Loaded>
      <Trash kind="volume" items={trash.data?.volumes} />
    </>
  );
}
