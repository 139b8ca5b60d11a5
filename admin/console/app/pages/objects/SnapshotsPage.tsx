import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { BucketSnapshots } from "../../api/types";
import { ActionButton } from "../../components/Action";
import { Command } from "../../components/Command";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { Facts } from "../../components/Facts";
import { Loaded } from "../../components/Failure";
import { Field, Switch } from "../../components/Fields";
import { Heading } from "../../components/Heading";
import { periodArgument, PeriodChoice, periodName } from "../../components/PeriodChoice";
import { Table } from "../../components/Table";
import { Name } from "../../components/Text";
import { announce } from "../../components/Toast";
import { may } from "../../state/connection";
import { useAdmin } from "../../state/query";
import { bytes, count, past } from "../../text/format";
import { BUCKET_PATTERN, nextSnapshotName } from "../../text/names";
import { t } from "../../text/sentences";
import { flags, sh } from "../../text/shell";
import { Breadcrumbs } from "./Breadcrumbs";

const KEPT_AT_FIRST = 24;

export function SnapshotsPage({ bucket }: { bucket: string }) {
  const query = useAdmin("POST /v1/buckets/snapshots", { bucket }, 2000);
  const next = nextSnapshotName(query.data?.snapshots ?? []);
  async function take() {
    await admin("POST /v1/buckets/snapshots/take", { bucket, name: next });
    announce(t("snapshot.taken", { name: next }));
  }
  return (
    <>
      <Heading title={<Breadcrumbs bucket={bucket} prefix="" last={t("snapshots")} />}>
        {query.data && (
          <>
            <DialogButton label={t("backups.schedule")}>
              <Schedule {...query.data} />
            </DialogButton>
            <ActionButton writes look="primary" label={t("snapshot.take")} run={take} />
          </>
        )}
      </Heading>
      {may("POST /v1/buckets/snapshots") ? (
        <Loaded query={query}>{(found) => <Snapshots {...found} />}</Loaded>
      ) : (
        <p class="empty">{t("not_allowed")}</p>
      )}
      <Command label={t("snapshot.take")} line={sh`bixi bucket snapshot ${bucket}@${next}`} />
    </>
  );
}

function Snapshots({ bucket, snapshots, every_ms, held_bytes, clones }: BucketSnapshots) {
  const actions = ({ name }: { name: string }) => (
    <>
      <DialogButton writes look="quiet" label={t("snapshot.to_bucket")}>
        <Clone bucket={bucket} snapshot={name} />
      </DialogButton>
      <DialogButton look="quiet" label={t("delete")}>
        <ChangeDialog
          title={t("delete_named", { name: `${bucket}@${name}` })}
          consequence={t("irreversible")}
          command={sh`bixi bucket delete ${bucket}@${name}`}
          confirm={t("delete")}
          run={() => admin("POST /v1/buckets/snapshots/delete", { bucket, name })}
        />
      </DialogButton>
    </>
  );
  return (
    <>
      <Facts
        of={[
          [t("backups.schedule"), periodName(every_ms)],
          [t("snapshot.held"), bytes(held_bytes)],
        ]}
      />
      {clones.map((clone) => (
        <p key={clone.name} class="banner">
          {t("snapshot.filling", clone)}
        </p>
      ))}
      <Table
        rows={snapshots.toReversed()}
        rowKey={(row) => row.name}
        empty={t("snapshot.none")}
        columns={[
          { title: t("name"), cell: (row) => <Name of={row.name} /> },
          { title: t("snapshot.time"), cell: (row) => past(row.created_ms) },
          { title: t("objects.count"), kind: "number optional", cell: (row) => count(row.objects) },
          { title: t("size"), kind: "number optional", cell: (row) => bytes(row.bytes) },
          { cell: actions },
        ]}
      />
    </>
  );
}

function Clone({ bucket, snapshot }: { bucket: string; snapshot: string }) {
  const name = useSignal(`${bucket}-copy`);
  const withoutLocks = useSignal(false);
  async function create() {
    await admin("POST /v1/buckets/clone", { bucket, snapshot, name: name.value, without_locks: withoutLocks.value });
    announce(t("snapshot.cloning", { name: name.value }));
  }
  return (
    <ChangeDialog
      title={t("snapshot.to_bucket")}
      consequence={t("snapshot.to_bucket.about")}
      command={
        sh`bixi bucket clone ${bucket}@${snapshot} ${name.value}` + flags({ "without-locks": withoutLocks.value })
      }
      confirm={t("create")}
      run={create}
    >
      <Field label={t("name")} hint={t("bucket_rule")} model={name} pattern={BUCKET_PATTERN} />
      <Switch label={t("snapshot.without_locks")} model={withoutLocks} />
    </ChangeDialog>
  );
}

function Schedule({ bucket, ...stored }: BucketSnapshots) {
  const period = useSignal(String(stored.every_ms));
  const keep = useSignal(String(stored.keep || KEPT_AT_FIRST));
  const every_ms = Number(period.value);
  return (
    <ChangeDialog
      title={t("snapshots")}
      consequence={t("snapshot.schedule.about")}
      command={sh`bixi bucket snapshots ${bucket} --every ${periodArgument(every_ms)} --keep ${keep.value}`}
      confirm={t("save")}
      run={() => admin("POST /v1/buckets/snapshots/schedule", { bucket, every_ms, keep: Number(keep.value) })}
    >
      <PeriodChoice model={period} storedMs={stored.every_ms} />
      <Field label={t("snapshot.keep")} model={keep} type="number" min={1} max={1023} />
    </ChangeDialog>
  );
}
