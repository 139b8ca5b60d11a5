import { useSignal } from "@preact/signals";
import { listObjects, objectUrl, type ObjectName, type StoredObject } from "../../api/s3";
import { ChangeButton, useAction } from "../../components/Action";
import { DialogButton } from "../../components/Dialog";
import { Failure, Loaded } from "../../components/Failure";
import { Filter } from "../../components/Fields";
import { Heading } from "../../components/Heading";
import { Pager } from "../../components/Pager";
import { Table, type Column } from "../../components/Table";
import { Name } from "../../components/Text";
import { useQuery } from "../../state/query";
import { href } from "../../state/route";
import { bytes, past } from "../../text/format";
import { t } from "../../text/sentences";
import { chooseFiles, useDrop, type ChosenFile } from "../../upload/choose";
import { enqueue } from "../../upload/queue";
import { DeleteObject, ShareObject } from "./objectDialogs";

interface Folder {
  bucket: string;
  prefix: string;
}

export function BucketBrowser({ bucket, prefix }: Folder) {
  const filter = useSignal("");
  const { error, start } = useAction();
  const store = (files: Promise<ChosenFile[]>) => start(async () => enqueue(bucket, prefix, await files));
  useDrop(store);
  return (
    <>
      <Heading title={<Breadcrumbs bucket={bucket} prefix={prefix} />}>
        <Filter model={filter} label={t("objects.begins_with")} />
        <ChangeButton writes look="primary" label={t("upload")} onClick={() => store(chooseFiles())} />
      </Heading>
      <Failure action={t("upload")} error={error} />
      <ObjectTable key={filter.value} bucket={bucket} prefix={prefix} beginning={filter.value} />
      <small>{t("objects.drop")}</small>
    </>
  );
}

function Breadcrumbs({ bucket, prefix }: Folder) {
  const folders = prefix.match(/[^/]*\//g) ?? [];
  return (
    <>
      <a href={href("objects")}>{t("page.objects")}</a>
      {[bucket, ...folders.map((folder) => folder.slice(0, -1) || "/")].map((name, depth) => (
        <span class="crumb">
          {depth === folders.length ? (
            <Name of={name} />
          ) : (
            <a href={href("objects", bucket, folders.slice(0, depth).join(""))}>
              <Name of={name} />
            </a>
          )}
        </span>
      ))}
    </>
  );
}

/** Holds one page at a time, however many objects there are. */
function ObjectTable({ bucket, prefix, beginning }: Folder & { beginning: string }) {
  const trail = useSignal<string[]>([]);
  const cursor = trail.value.at(-1);
  const query = useQuery([cursor], () => listObjects(bucket, prefix + beginning, cursor));
  const name = ({ key }: ObjectName) => <Name of={key.slice(prefix.length) || "./"} />;
  const columns: Column<StoredObject | ObjectName>[] = [
    {
      title: t("name"),
      cell: (row) => ("bytes" in row ? name(row) : <a href={href("objects", bucket, row.key)}>{name(row)}</a>),
    },
    { title: t("size"), kind: "number", cell: (row) => "bytes" in row && bytes(row.bytes) },
    { title: t("objects.changed"), kind: "number optional", cell: (row) => "bytes" in row && past(row.changedMs) },
    { cell: (row) => "bytes" in row && <ObjectActions object={row} /> },
  ];
  return (
    <Loaded query={query}>
      {({ folders, objects, next }) => (
        <>
          <Table
            rows={[...folders.map((key) => ({ bucket, key })), ...objects]}
            rowKey={(row) => row.key}
            columns={columns}
            empty={beginning ? undefined : t("objects.empty")}
          />
          <Pager trail={trail} next={next} />
        </>
      )}
    </Loaded>
  );
}

function ObjectActions({ object }: { object: ObjectName }) {
  return (
    <>
      <a class="quiet" href={objectUrl(object)} download="">
        {t("objects.download")}
      </a>
      <DialogButton look="quiet" label={t("share")}>
        <ShareObject object={object} />
      </DialogButton>
      <DialogButton look="quiet" label={t("delete")}>
        <DeleteObject object={object} />
      </DialogButton>
    </>
  );
}
