import { useSignal } from "@preact/signals";
import type { Disk } from "../../api/types";
import { DialogButton } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Filter, matches } from "../../components/Fields";
import { Heading, Section } from "../../components/Heading";
import { Table, type Column } from "../../components/Table";
import { Name } from "../../components/Text";
import { bytes, latency, percent } from "../../text/format";
import { t } from "../../text/sentences";
import { AddDisk, AddMachine } from "./AddHardware";
import { isDown, shareUsed } from "./disk";
import { MachineActions } from "./MachineActions";
import { Rack } from "./Rack";
import { Redundancy } from "./Redundancy";
import { NOTHING } from "./selection";
import { useMachines } from "./useMachines";
import { WhatIf } from "./WhatIf";

export function MachinesPage({ path: [name] }: { path: string[] }) {
  const filter = useSignal("");
  const selection = useSignal(name ? { ...NOTHING, nodes: [name] } : NOTHING);
  const query = useMachines();
  const shown = query.data?.filter((machine) => matches(machine.name, filter)) ?? [];
  return (
    <>
      <Heading title={t("machines.title")}>
        <Filter model={filter} />
        {query.data && (
          <DialogButton label={t("machines.add_disk")}>
            <AddDisk machines={query.data} />
          </DialogButton>
        )}
        <DialogButton label={t("machines.add")}>
          <AddMachine />
        </DialogButton>
      </Heading>
      <Loaded query={query}>
        {(machines) => (
          <>
            <Rack machines={shown} selection={selection} />
            <p class="soft">
              {t("machines.metadata", { names: machines.filter((one) => one.holds_metadata).map((one) => one.name) })}
            </p>
            <WhatIf machines={machines} selection={selection} />
            <Section title={t("page.machines")}>
              <MachineActions machines={shown} isAlone={machines.length === 1} />
            </Section>
            <Redundancy machines={machines} />
            <Section title={t("machines.disks")}>
              <DiskTable disks={shown.flatMap((machine) => machine.disks)} />
            </Section>
          </>
        )}
      </Loaded>
    </>
  );
}

function DiskTable({ disks }: { disks: Disk[] }) {
  const columns: Column<Disk>[] = [
    { title: t("disk"), cell: (row) => row.disk },
    {
      title: t("disk.where"),
      cell: (row) => (
        <>
          <Name of={row.node} /> {row.bay && t("disk.bay", { ...row })}
          <small>
            <Name of={row.path} />
          </small>
        </>
      ),
    },
    {
      title: t("disk.state"),
      cell: (row) => <span class={isDown(row) ? "trouble" : undefined}>{t(`disk.state.${row.state}`)}</span>,
    },
    { title: t("used"), kind: "number", cell: (row) => (isDown(row) ? "–" : percent(shareUsed(row))) },
    { title: t("size"), kind: "number optional", cell: (row) => bytes(row.total_bytes) },
    { title: t("disk.p99"), kind: "number optional", cell: (row) => latency(row.read_p99_us) },
    {
      title: t("disk.serial"),
      kind: "optional",
      cell: (row) => (
        <>
          <Name of={row.serial ?? "–"} />
          <small>
            <Name of={row.model ?? ""} />
          </small>
        </>
      ),
    },
  ];
  return (
    <Table
      rows={disks.toSorted((a, b) => Number(isDown(b)) - Number(isDown(a)))}
      rowKey={(row) => row.disk}
      columns={columns}
    />
  );
}
