import { useSignal } from "@preact/signals";
import { copyFlags } from "../../api/copy";
import { keepsVersions, objectUrl, type ObjectName } from "../../api/s3";
import { deleteVersion, listVersions, restoreVersion, versionHeaders } from "../../api/versions";
import type { Version, VersionCursor } from "../../api/versions";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Pager } from "../../components/Pager";
import { Table, type Column } from "../../components/Table";
import { Name } from "../../components/Text";
import { useQuery } from "../../state/query";
import { href } from "../../state/route";
import { awsS3 } from "../../text/aws";
import { bytes, past } from "../../text/format";
import { t } from "../../text/sentences";
import type { Folder } from "./Breadcrumbs";

/** The versions in a folder whose names have this beginning; with `isOneObject`, those of exactly this name. */
export function VersionTable(props: Folder & { beginning: string; isOneObject?: boolean }) {
  const { bucket, prefix, beginning, isOneObject } = props;
  const trail = useSignal<VersionCursor[]>([]);
  const cursor = trail.value.at(-1);
  const query = useQuery([cursor], () => listVersions(bucket, prefix + beginning, cursor));
  const isMeant = (key?: string) => !isOneObject || key === prefix + beginning;
  const isVersion = (row: ObjectName): row is Version => "versionId" in row;
  const columns: Column<ObjectName>[] = [
    {
      title: t("name"),
      cell: (row) => (
        <a href={href("objects", bucket, row.key, isVersion(row) ? "object" : "versions")}>
          <Name of={row.key.slice(prefix.length) || "./"} />
        </a>
      ),
    },
    { title: t("versions.version"), cell: (row) => isVersion(row) && <VersionName {...row} /> },
    { title: t("size"), kind: "number", cell: (row) => isVersion(row) && !row.isMarker && bytes(row.bytes) },
    { title: t("objects.changed"), kind: "number optional", cell: (row) => isVersion(row) && past(row.changedMs) },
    { cell: (row) => isVersion(row) && <VersionActions {...row} /> },
  ];
  return (
    <Loaded query={query}>
      {({ folders, versions, next }) => (
        <>
          <Table
            rows={[...folders.map((key) => ({ bucket, key })), ...versions].filter(({ key }) => isMeant(key))}
            rowKey={(row) => JSON.stringify(row)}
            columns={columns.slice(isOneObject ? 1 : 0)}
            empty={beginning ? undefined : t("objects.empty")}
          />
          <Pager trail={trail} next={isMeant(next?.["key-marker"]) ? next : null} />
        </>
      )}
    </Loaded>
  );
}

function VersionName({ isMarker, isLatest, versionId }: Version) {
  return (
    <>
      {t(`versions.${isMarker ? "deleted" : isLatest ? "current" : "old"}`)}
      <small class="optional">
        <Name of={versionId} />
      </small>
    </>
  );
}

function VersionActions(version: Version) {
  const { isMarker, isLatest, versionId, key } = version;
  // Removing the latest marker is what brings a deleted object back.
  const undeletes = isMarker && isLatest;
  const removal = undeletes ? t("bring_back") : t("trash.purge");
  const whatFollows = undeletes ? "versions.undelete" : isLatest ? "versions.delete_current" : "irreversible";
  return (
    <>
      {!isMarker && (
        <a class="quiet" href={`${objectUrl(version)}?versionId=${encodeURIComponent(versionId)}`} download="">
          {t("objects.download")}
        </a>
      )}
      {!isMarker && !isLatest && (
        <DialogButton writes look="quiet" label={t("bring_back")}>
          <RestoreVersion {...version} />
        </DialogButton>
      )}
      <DialogButton look="quiet" label={removal}>
        <ChangeDialog
          title={removal}
          consequence={t(whatFollows)}
          command={awsS3("delete-object", version, { "version-id": versionId })}
          confirm={removal}
          run={() => deleteVersion(version)}
        >
          <Name of={key} />
        </ChangeDialog>
      </DialogButton>
    </>
  );
}

function RestoreVersion(version: Version) {
  const { bucket, key, versionId } = version;
  const isVersioned = useQuery(bucket, () => keepsVersions(bucket)).data;
  const source = useQuery(version, () => versionHeaders(version)).data;
  const flags = {
    "copy-source": `${bucket}/${key}?versionId=${versionId}`,
    ...(source && copyFlags(source)),
  };
  return (
    <ChangeDialog
      title={t("bring_back")}
      consequence={isVersioned ? t("versions.restore") : t("versions.restore_suspended")}
      command={awsS3("copy-object", version, flags)}
      confirm={t("bring_back")}
      run={() => restoreVersion(version)}
    >
      <p>
        <Name of={key} /> · {past(version.changedMs)} · {bytes(version.bytes)}
      </p>
    </ChangeDialog>
  );
}
